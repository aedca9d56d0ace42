//! `mainstay control-plane rescue`: makes this host's node of the system cluster the installation's
//! database, after that cluster has lost too many hosts to serve. The *system cluster* holds
//! Mainstay's own database while high availability is on.
//!
//! The node may lack the last changes. So its copy is treated like a backup of Mainstay itself: it
//! is compared with the storages, its operations fail, and it gets a higher rank (*claim*) than the
//! control plane of the other hosts, which steps down if they return.

use super::{new_machine, storages::open_storages};
use crate::server::{
    control_plane_config::ControlPlaneConfig, data_dir, lease_timing::LeaseTiming,
    move_database::NewFile, now,
};
use mainstay_agent::recovery;
use mainstay_cli::{
    args::Common,
    exit::{Failure, Outcome},
    output::{self, Show, note},
    session::{ask_yes_no, is_interactive},
};
use mainstay_control::requests::{
    hosts::{become_first::become_first, high_availability::database},
    restores::{
        disaster::{Options, coverage, prepare},
        reconcile::{self, Origin},
    },
};
use mainstay_drivers::{storage::StorageLocation, wait::Wait};
use mainstay_model::{ClusterId, Error, ErrorCode, Result, Secret, Time};
use mainstay_rpc::{
    AgentClient,
    verbs::{DetachNodeLocally, GetLocalStatus},
};
use mainstay_storages::ReadOnly;
use mainstay_store::{
    self as store, Store,
    lease::{self, Lease},
};
use serde::Serialize;
use std::{path::Path, time::Duration};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const START_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Serialize)]
struct Rescued {
    host: String,
    /// Changes of Mainstay's database after this time are lost.
    data_as_of: Option<Time>,
    /// The names of the hosts that do not answer.
    silent_hosts: Vec<String>,
    warnings: Vec<String>,
}

pub(crate) async fn run(common: &Common) -> Outcome<()> {
    if common.server.is_some() {
        return Err(Failure::usage("run this on a host that is left, without --server"));
    }
    let dir = data_dir::resolve(&common.data_dir.clone().unwrap_or_else(data_dir::default_path))?;
    let (control_plane, cluster, url) = read_config(&dir)?;
    let unconfirmed = "nothing was changed; to confirm, repeat the command with --yes";
    if !common.yes && !common.dry_run && !is_interactive() {
        return Err(Failure::usage(unconfirmed));
    }
    let unreachable = "Mainstay does not answer on this machine; start it with `mainstay up`, or \
                       run this as the user that runs it";
    let agent = AgentClient::local(data_dir::socket(&dir, "agent.sock")?)?
        .with_unreachable_message(unreachable);
    agent.call(&GetLocalStatus {}).await?;
    let failover_ms = LeaseTiming::read(&control_plane, &dir).slow_failover;
    require_database_down(&url, Duration::from_millis(failover_ms)).await?;
    note(format!(
        "host {} takes the control plane, with its own copy of Mainstay's database. The last \
         changes may be missing, running operations fail, and high availability is turned off. If \
         the other hosts return, their Mainstay finds that it was replaced",
        control_plane.own.name
    ));
    if common.dry_run {
        return Ok(());
    }
    if !common.yes && !ask_yes_no("Are the other hosts lost?").await? {
        return Err(Failure::usage(unconfirmed));
    }
    let rescued = rescue(&agent, control_plane, cluster, &dir).await?;
    wait_until_leading(&dir).await?;
    output::show(&rescued, common.output.unwrap_or_default())
}

/// Returns this host's configuration, the system cluster, and the URL of its endpoint.
fn read_config(dir: &Path) -> Result<(ControlPlaneConfig, ClusterId, Secret)> {
    let with_cluster = |config: ControlPlaneConfig| {
        let (cluster, url) = config.shared.cluster.clone().zip(config.shared.url.clone())?;
        Some((config, cluster, url))
    };
    let why = "this host has no copy of Mainstay's database, or high availability is off; run this \
               on a standby, or recover from backups with `mainstay recover --all`";
    let config = ControlPlaneConfig::read(dir)?.and_then(with_cluster);
    config.ok_or_else(|| Error::conflict(ErrorCode::NotAllowed, why))
}

/// Fails if the database answers within the time that its failover may take.
async fn require_database_down(url: &Secret, failover: Duration) -> Result<()> {
    note(format!("waiting {} s for Mainstay's database", failover.as_secs()));
    let lease = Lease::at(url.reveal())?;
    let mut wait = Wait::new(failover, POLL_INTERVAL);
    while !matches!(tokio::time::timeout(CALL_TIMEOUT, lease.read()).await, Ok(Ok(_))) {
        if !wait.tick().await {
            return Ok(());
        }
    }
    let why = "Mainstay's database answers, so a host leads or takes over within a minute; nothing \
               was changed";
    Err(Error::conflict(ErrorCode::NotAllowed, why))
}

/// Copies this host's node to a SQLite file, and makes this host the first one. It can be repeated
/// until the configuration is saved, which makes this host's Mainstay restart.
async fn rescue(
    agent: &AgentClient,
    control_plane: ControlPlaneConfig,
    cluster: ClusterId,
    dir: &Path,
) -> Result<Rescued> {
    let other_ways =
        "run this on another host, or recover from backups with `mainstay recover --all`";
    let unreadable = |e: Error| e.context("cannot read Mainstay's database").with_hint(other_ways);
    let node = agent.call(&DetachNodeLocally { cluster }).await.map_err(unreadable)?;
    let url = database::url(&node.user, &node.password, node.address, node.database.as_deref());
    note(format!("copying Mainstay's database from {}", node.name));
    let file = NewFile::create(dir, control_plane.sealer()?).await?;
    let source = Store::open_read_only(url.reveal(), control_plane.sealer()?).await;
    let source = source.map_err(unreadable)?;
    database::copy_node_to_file(&source, &file.store).await?;
    source.close().await;
    let own = &control_plane.own;
    let public_key = mainstay_gateway::Identity::of(dir).public_key()?;
    become_first(&file.store, &own.host, (&own.name, &public_key), now()).await?;
    let data_as_of = lease::last_report(&mut *file.store.read().await?).await?;
    let mut others = store::hosts::all(&mut *file.store.read().await?).await?;
    // This leaves out the first host, which is now this one.
    others.retain(|host| host.member.is_some());
    note("comparing it with the storages");
    let (warnings, silent_hosts) =
        tokio::join!(compare_with_storages(&file.store, dir), new_machine::silent_hosts(others));
    let rescued = Rescued {
        host: own.name.clone(),
        data_as_of,
        silent_hosts: silent_hosts.into_iter().map(|host| host.name).collect(),
        warnings: warnings?,
    };
    file.publish().await?;
    control_plane.with_database_in_file(dir)?.save(dir)?;
    Ok(rescued)
}

/// Adds the backups and the WAL that the database lacks, and returns warnings.
async fn compare_with_storages(database: &Store, dir: &Path) -> Result<Vec<String>> {
    let opened = open_storages(ReadOnly::default())?;
    let local = data_dir::local_storage(dir);
    let place = StorageLocation::Local { path: local.clone() };
    let origin = Origin { storage: None, place: &place, secret: None, local: &local };
    prepare::record_lost_storage_root(database).await?;
    let describe = recovery::describe_backup;
    reconcile::reconcile_database(database, &opened.storages, &origin, describe, now()).await?;
    let mut warnings = prepare::retire_lost_storages(database, &local, now()).await?;
    for missing in coverage::load(database, &Options::default()).await?.missing {
        let advice = missing.advice();
        warnings.push(format!("cluster {} is newer than this copy; {advice}", missing.label()));
    }
    Ok(warnings)
}

/// Waits until the server has recorded its address, which it does when its API listens.
async fn wait_until_leading(dir: &Path) -> Result<()> {
    let mut wait = Wait::new(START_TIMEOUT, POLL_INTERVAL);
    while !dir.join("server.json").exists() {
        if !wait.tick().await {
            let why = "the database is rescued, but Mainstay does not lead yet; see its log";
            return Err(Error::timed_out(why));
        }
    }
    Ok(())
}

impl Show for Rescued {
    fn to_text(&self) -> String {
        let as_of =
            self.data_as_of.map(|at| format!(", with its data of {}", output::local_time(at)));
        let mut lines = vec![format!(
            "The control plane runs on host {}{}.",
            self.host,
            as_of.unwrap_or_default()
        )];
        lines.extend(self.warnings.iter().map(|warning| format!("warning: {warning}")));
        lines.push(
            "\nGive up each host that is permanently lost, and then repair the clusters:".into(),
        );
        let remove = |host| format!("  mainstay host remove {host} --gone");
        lines.extend(self.silent_hosts.iter().map(remove));
        lines.push("  mainstay cluster repair CLUSTER".into());
        lines.push("With three hosts again, run `mainstay control-plane ha on`.".into());
        lines.join("\n")
    }
}
