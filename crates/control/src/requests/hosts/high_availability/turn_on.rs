//! Checks what high availability needs, and creates the system cluster.

use crate::{
    Actor, App,
    ops::{
        clusters::create_cluster::{self, CreateCluster},
        submit,
    },
    plan::{hosts::high_availability::NODES, nodes::leader::etcd_members, storages::location},
    requests::{clusters::maintenance_window, hosts::coordination},
    services::{
        backups::{cluster_storages, self_backup},
        clusters::{self, Deployment},
        hosts::{
            self, engines, found_builds, placement,
            system_cluster::{self, Phase, SystemCluster},
        },
    },
};
use mainstay_api_types::SetMaintenanceWindow;
use mainstay_model::{
    ActionKind, ClusterName, Error, ErrorCode, Message, Name, OptionalExtension, ProjectId, Result,
    cluster::{Cluster, ClusterMode},
    fleet::Host,
    project::Project,
};
use mainstay_operations::LockMode;
use mainstay_rpc::verbs::CheckStorageReach;
use mainstay_store::{self as store, StoreKind, storages::StorageRow};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const CLUSTER_NAME: &str = "mainstay-db";
/// Text sorts by bytes, as in SQLite.
const LOCALE: &str = "C";
const ETCD_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Begins to turn high availability on, and returns warnings.
pub async fn run(
    app: &App,
    by: &Actor,
    window: Option<&SetMaintenanceWindow>,
) -> Result<Vec<Message>> {
    if window.is_some_and(maintenance_window::turns_off) {
        let why = "Mainstay's own PostgreSQL and etcd need a window, such as sun 03:00-05:00";
        return Err(Error::invalid("window", why));
    }
    match system_cluster::load(app).await? {
        None => create(app, by, window).await?,
        Some(SystemCluster { phase: Phase::Preparing | Phase::InUse, cluster, .. }) => {
            if let Some(change) = window {
                maintenance_window::set(app, &app.cluster(&cluster).await?, change).await?;
            }
        }
        Some(_) => {
            let show = ActionKind::ShowHighAvailability.action();
            let why = format!("high availability is still being turned off; see {show}");
            return Err(Error::conflict(ErrorCode::SystemCluster, why).with_action(show));
        }
    }
    Ok(Vec::from_iter(local_backups_warning(app).await?))
}

pub(super) fn require_database_in_file(app: &App) -> Result<()> {
    let why = "Mainstay's database is in the PostgreSQL server that --store-file has named, and \
               stays there";
    match app.store.kind() {
        StoreKind::Sqlite => Ok(()),
        StoreKind::Postgres => Err(Error::conflict(ErrorCode::NotSupported, why)),
    }
}

async fn create(app: &App, by: &Actor, window: Option<&SetMaintenanceWindow>) -> Result<()> {
    require_database_in_file(app)?;
    let all_hosts = hosts::all(app).await?;
    if all_hosts.len() < NODES {
        let add = ActionKind::AddHost.action();
        let why = format!(
            "high availability needs three hosts, and this installation has {}; add one with {add}",
            all_hosts.len()
        );
        return Err(Error::conflict(ErrorCode::NoHost, why).with_action(add));
    }
    require_own_address(&all_hosts[0])?;
    wait_for_etcd(app).await?;
    let storages = offsite_storages(app).await?;
    let project = system_project(app)?;
    let (mut cluster, port) = new_cluster(app, &project).await?;
    if let Some(change) = window {
        let window = maintenance_window::for_new_cluster(app, &cluster.engine, change).await?;
        cluster.setup.maintenance_window = window.map(Box::new);
    }
    let chosen = choose_hosts(app, &cluster, &all_hosts, &storages).await?;
    let keys = chosen.iter().map(|host| host.id_unless_first()).collect();
    let nodes = clusters::new_node_records_on(app, &mut cluster, None, NODES as u32, keys);
    let accounts = clusters::new_accounts(app, &cluster).await?;
    let state = create_cluster::State {
        cluster: cluster.id.clone(),
        default_port: port,
        placing: Default::default(),
        with_read_only: false,
        first_backup: Default::default(),
    };
    let subject = Some(submit::subject(&cluster));
    let submission =
        submit::submission::<CreateCluster>(&state, subject, LockMode::Exclusive, &by.name)?;
    let mut tx = app.store.begin_write().await?;
    // Checked in the write transaction, so that the system cluster is never created twice.
    if system_cluster::read(&mut tx).await?.is_some() {
        return Ok(());
    }
    if store::projects::get(&mut tx, &project.id).await.optional()?.is_none() {
        store::projects::insert(&mut tx, &project).await?;
    }
    clusters::insert_rows(app, &mut tx, &cluster, &nodes, &accounts).await?;
    let creation = app.runner.submit_in(&mut tx, submission).await?;
    let home = all_hosts[0].id.clone();
    let record = SystemCluster { cluster: cluster.id, phase: Phase::Preparing, home, creation };
    record.save(&mut tx).await?;
    system_cluster::set_failure(&mut tx, None).await?;
    store::commit(tx).await?;
    app.runner.wake();
    Ok(())
}

/// etcd starts some seconds after the third host has joined.
async fn wait_for_etcd(app: &App) -> Result<()> {
    let deadline = Instant::now() + ETCD_TIMEOUT;
    loop {
        let etcd = coordination::show(app).await?;
        if etcd.is_available {
            return Ok(());
        }
        if !etcd.has_hosts || Instant::now() >= deadline {
            let why = format!("high availability needs failover between hosts: {}", etcd.sentence);
            return Err(Error::conflict(ErrorCode::NoEtcd, why).with_actions(etcd.sentence.actions));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The project's name is random, so that it takes none that a user wants.
fn system_project(app: &App) -> Result<Project> {
    let name = Name::parse(&format!("system-{:08x}", rand::random::<u32>()))?;
    Ok(Project { id: ProjectId::SYSTEM, name, created_at: app.now() })
}

/// Returns the cluster's row without nodes, and the engine's default port.
async fn new_cluster(app: &App, project: &Project) -> Result<(Cluster, u16)> {
    let mode = ClusterMode::PrimaryReplica;
    let may_install = false;
    let (engine, version) =
        engines::choose(app, store::CLUSTER_ENGINE, None, mode, may_install).await?;
    let deployment = Deployment {
        name: ClusterName::parse(CLUSTER_NAME)?,
        engine: engine.name,
        version: found_builds::resolve_version(app, &version).await?,
        mode,
        replicas: NODES as u32 - 1,
        shards: None,
        port: engine.default_port,
        plan: None,
        hosts: vec![],
        warnings: vec![],
    };
    let mut cluster = clusters::new_cluster_record(app, project, &deployment);
    cluster
        .settings
        .extend(store::CLUSTER_SETTINGS.map(|(name, value)| (name.into(), value.into())));
    cluster.setup.locale = Some(LOCALE.into());
    Ok((cluster, deployment.port))
}

/// Returns the off-site storages that get Mainstay's own backups. Fails if there is none.
async fn offsite_storages(app: &App) -> Result<Vec<StorageRow>> {
    let mut storages = self_backup::all_storages(app).await?;
    storages.retain(|row| location::is_offsite(row) && location::accepts_new_backups(row));
    if storages.is_empty() {
        let add = ActionKind::AddStorage.action();
        let why = format!(
            "high availability needs a storage that all hosts reach, so that backups go on without \
             this host; add S3, SFTP or Borg to the project default with {add}"
        );
        return Err(Error::conflict(ErrorCode::StorageUnreachable, why).with_action(add));
    }
    Ok(storages)
}

/// Chooses three hosts: the first one if possible, and others in different regions.
async fn choose_hosts<'a>(
    app: &App,
    cluster: &Cluster,
    all_hosts: &'a [Host],
    storages: &[StorageRow],
) -> Result<Vec<&'a Host>> {
    let mut suitable = vec![];
    let mut refusals = vec![];
    for host in all_hosts {
        match require_suitable(app, cluster, host, storages).await {
            Ok(()) => suitable.push(host),
            Err(e) => refusals.push(e.message),
        }
    }
    let ids = etcd_members(&suitable, &[all_hosts[0].id.clone()]);
    if ids.is_empty() {
        let why = format!("high availability needs three hosts, but {}", refusals.join("; "));
        return Err(Error::conflict(ErrorCode::NoHost, why));
    }
    Ok(ids.iter().filter_map(|id| all_hosts.iter().find(|host| host.id == *id)).collect())
}

fn require_own_address(host: &Host) -> Result<()> {
    let why = format!("host {} is behind NAT, so it cannot be or have a standby", host.name);
    host.listen_address.map_or(Ok(()), |_| Err(Error::conflict(ErrorCode::NotSupported, why)))
}

/// Fails unless the host can have a node of the cluster, be a standby, and use one of the storages.
async fn require_suitable(
    app: &App,
    cluster: &Cluster,
    host: &Host,
    storages: &[StorageRow],
) -> Result<()> {
    let name = &host.name;
    require_own_address(host)?;
    placement::require_suitable_host(app, cluster, host).await?;
    let key = host.id_unless_first();
    let mut failures = vec![];
    for row in storages {
        let place = location::location_of(row)?;
        let directory = place.directory().map(Into::into);
        let verb = CheckStorageReach { server: location::address(&place), directory };
        match app.agent.on(key.as_ref()).call(&verb).await {
            Ok(_) => return Ok(()),
            Err(e) if e.code == ErrorCode::StorageUnreachable => {
                failures.push(format!("storage {} ({e})", row.name));
            }
            Err(e) => return Err(e),
        }
    }
    let why = format!("host {name} does not reach {}", failures.join(" or "));
    Err(Error::conflict(ErrorCode::StorageUnreachable, why))
}

/// Names the clusters that use a storage in a directory of this host.
async fn local_backups_warning(app: &App) -> Result<Option<Message>> {
    let mut names = vec![];
    for cluster in app.live_clusters().await?.iter().filter(|cluster| !cluster.is_system()) {
        let storages = cluster_storages::load_rows(&mut *app.store.read().await?, cluster).await?;
        if !storages.iter().all(location::is_offsite) {
            names.push(cluster.name.to_string());
        }
    }
    Ok((!names.is_empty()).then(|| {
        let warning = format!(
            "a storage of {} is a directory of this host, and gets no backups while another host \
             leads; give these clusters only storages that all hosts reach, with `mainstay \
             cluster storages CLUSTER STORAGE`",
            names.join(", ")
        );
        Message::from(warning)
    }))
}
