//! Looks after the *system cluster*, which holds Mainstay's own database and which no user sees:
//! makes its hosts standbys, rebuilds its nodes, warns if it could not fail over, and deletes it
//! when it is no longer used.

use crate::{
    Actor, App,
    ops::{
        clusters::delete::cluster::{self as delete, DeleteCluster},
        nodes::resync_node::{self, ResyncNode},
    },
    plan::{
        clusters::topology::Topology,
        hosts::high_availability::Repair,
        monitoring::alert_delays::{Delays, PendingAlerts},
    },
    requests::{
        hosts::high_availability::{database, status},
        submit::submit_with_lock,
    },
    services::{
        clusters::topology,
        hosts::{
            self, placement,
            system_cluster::{self, Phase, SystemCluster},
        },
        monitoring::alerts,
        people::projects,
    },
};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, OptionalExtension, Result, Time,
    alert::{AlertCondition, AlertKind},
    fleet::HighAvailabilityState,
};
use mainstay_operations::{ExecutionStatus, LockMode, Operation};
use mainstay_store::{self as store, lease};

/// How long a new cluster may take until it can fail over.
const READY_TIMEOUT_SECONDS: f64 = 180.0;
/// The pause between two operations on the cluster, as the first may have failed.
const RETRY_SECONDS: i64 = 30;
/// A reboot and the rebuild of the host's node raise no alert.
const ALERT_DELAYS: Delays = Delays { raise: 300.0, pause: 10.0, clear: 0.0 };
/// The command that has drained the leading host gets its last answers in this time.
const HANDOVER_DELAY_SECONDS: i64 = 5;
const ALERT_OBJECT: &str = "control_plane";

#[derive(Default)]
pub(crate) struct State {
    pending: PendingAlerts,
    next_operation_at: Option<Time>,
    /// Since when the leading host is drained, and has no nodes.
    drained_at: Option<Time>,
}

impl State {
    fn may_submit(&self, app: &App) -> bool {
        self.next_operation_at.is_none_or(|at| at <= app.now())
    }
}

pub(crate) async fn all(app: &App, state: &mut State) -> Result<()> {
    let Some(record) = system_cluster::load(app).await? else { return Ok(()) };
    settle_alert(app, &mut state.pending).await?;
    let topology = topology::load(app, &record.cluster).await.optional()?;
    let topology = topology.filter(|topology| topology.cluster.deleted_at.is_none());
    match (record.phase, topology) {
        (Phase::Preparing, topology) => watch_creation(app, &record, topology.as_ref()).await,
        (Phase::InUse, Some(topology)) => {
            appoint_standbys(app, &topology).await?;
            leave_drained_host(app, &topology, state).await?;
            repair_nodes(app, &record, &topology, state).await
        }
        (Phase::Leaving, _) => hand_back(app, &record).await,
        (Phase::CleaningUp, Some(topology)) => delete_cluster(app, &topology, state).await,
        (Phase::CleaningUp, None) => {
            let mut tx = app.store.begin_write().await?;
            system_cluster::forget(&mut tx).await?;
            store::commit(tx).await
        }
        (Phase::InUse, None) => Err(Error::internal("the system cluster has no row")),
    }
}

async fn settle_alert(app: &App, pending: &mut PendingAlerts) -> Result<()> {
    let kind = AlertKind::ControlPlaneAtRisk;
    let view = status::show(app).await?;
    let active_alerts = app.active_alerts().await?;
    let open = active_alerts.iter().find(|alert| alert.condition.kind == kind);
    let is_at_risk = view.state == HighAvailabilityState::On && !view.is_ready;
    let raised_at = open.map(|alert| alert.raised_at);
    let key = (kind, ALERT_OBJECT);
    let since = pending.alerting_since(key, Some(is_at_risk), ALERT_DELAYS, raised_at, app.now());
    let project = projects::resolve(app, projects::DEFAULT).await?.id;
    let object = (ALERT_OBJECT, ALERT_OBJECT, "Mainstay");
    let condition = AlertCondition::for_object(&project, kind, object, view.sentence);
    let condition = since.filter(|_| is_at_risk).map(|_| condition);
    alerts::settle(app, &[kind], condition.as_slice()).await
}

/// Gives the cluster up if it could not be created, or does not become able to fail over.
async fn watch_creation(
    app: &App,
    record: &SystemCluster,
    topology: Option<&Topology>,
) -> Result<()> {
    let creation = app.runner.get(&record.creation).await?;
    let is_overdue = |at: Time| app.now().seconds_since(at) > READY_TIMEOUT_SECONDS;
    let failure = match (creation.status, topology) {
        (ExecutionStatus::Failed | ExecutionStatus::Stuck, _) => creation.error,
        (_, Some(topology)) if creation.finished_at.is_some_and(is_overdue) => {
            let nodes = status::node_facts(app, record, topology).await?;
            let risk = status::find_risk(app, topology, &nodes).await?;
            risk.map(|why| Error::failed(ErrorCode::SystemCluster, why))
        }
        _ => None,
    };
    match failure {
        Some(failure) => database::record_failure(app, &failure).await,
        None => Ok(()),
    }
}

/// Makes the hosts of the nodes standbys. It skips a host with a `listen_address`, whose own
/// address is on none of its interfaces.
async fn appoint_standbys(app: &App, topology: &Topology) -> Result<()> {
    for id in topology.nodes.iter().filter_map(|node| node.host.as_ref()) {
        let host = app.host(id).await?;
        if !host.standby && host.listen_address.is_none() {
            hosts::change(app, id, |host| host.standby = true).await?;
        }
    }
    Ok(())
}

async fn repair_nodes(
    app: &App,
    record: &SystemCluster,
    topology: &Topology,
    state: &mut State,
) -> Result<()> {
    let cluster = &topology.cluster;
    let holder = app.runner.lock_holder(cluster.id.as_str()).await?;
    if holder.is_some_and(|holder| holder.status != ExecutionStatus::Stuck) {
        return Ok(());
    }
    let facts = status::node_facts(app, record, topology).await?;
    for (node, facts) in topology.nodes.iter().zip(&facts) {
        let has_free_host = facts.host.is_none() && has_free_host(app, topology).await?;
        match facts.repair(has_free_host) {
            Some(Repair::Fence) => system_cluster::mark_fenced(app, &node.id).await?,
            Some(Repair::Rebuild) if state.may_submit(app) => {
                let failover = cluster.setup.failover_loss.as_ref();
                let rebuild = resync_node::State {
                    rewinds: failover.is_some_and(|failover| failover.fenced.contains(&node.id))
                        && !facts.is_broken,
                    ..resync_node::State::new(&cluster.id, &node.id)
                };
                submit::<ResyncNode>(app, topology, &rebuild, state).await?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Whether a host without a node of the cluster could take one.
async fn has_free_host(app: &App, topology: &Topology) -> Result<bool> {
    for entry in app.agent.joined_hosts() {
        let key = entry.host.id_unless_first();
        let has_node = topology.nodes.iter().any(|node| node.host == key);
        if !has_node && placement::name_if_free(app, &topology.cluster, &key).await?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Asks another standby to lead once the leading host is drained, so that it can be removed.
async fn leave_drained_host(app: &App, topology: &Topology, state: &mut State) -> Result<()> {
    let leader = hosts::first(app).await?;
    if !leader.drained || !topology::nodes_on(app, &leader).await?.is_empty() {
        state.drained_at = None;
        return Ok(());
    }
    if app.now() < state.drained_at.get_or_insert(app.now()).plus_seconds(HANDOVER_DELAY_SECONDS) {
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    for id in topology.nodes.iter().filter_map(|node| node.host.as_ref()) {
        let is_drained = store::hosts::get(&mut tx, id).await?.drained;
        if !is_drained && lease::is_standby_connected(&mut tx, id).await? {
            lease::set_successor(&mut tx, Some(id)).await?;
            break;
        }
    }
    store::commit(tx).await
}

/// Asks the host that has the storage `local` to lead, so that it gets the database's file.
async fn hand_back(app: &App, record: &SystemCluster) -> Result<()> {
    let Some(home) = app.agent.joined_host(&record.home) else { return Ok(()) };
    if !home.host.standby {
        hosts::change(app, &record.home, |host| host.standby = true).await?;
    }
    let mut tx = app.store.begin_write().await?;
    lease::set_successor(&mut tx, Some(&record.home)).await?;
    store::commit(tx).await
}

async fn delete_cluster(app: &App, topology: &Topology, state: &mut State) -> Result<()> {
    let by = Actor::mainstay().name;
    let id = &topology.cluster.id;
    match app.runner.lock_holder(id.as_str()).await? {
        Some(holder) if holder.status != ExecutionStatus::Stuck => Ok(()),
        _ if !state.may_submit(app) => Ok(()),
        Some(stuck) => app.runner.abandon(&stuck.id, &by).await.map(drop),
        None => {
            let deletion = delete::State {
                cluster: id.clone(),
                final_backup: false,
                keep_backups: true,
                bin_days: None,
                wanted_before: None,
                nodes: vec![],
                backup: None,
                stays: Default::default(),
                kept_machines: vec![],
                allows_data_loss: false,
            };
            submit::<DeleteCluster>(app, topology, &deletion, state).await
        }
    }
}

/// Submits an operation on the cluster. One that needs a silent host, or finds the cluster busy,
/// is left to a later round.
async fn submit<O: Operation>(
    app: &App,
    topology: &Topology,
    operation: &O::State,
    state: &mut State,
) -> Result<()> {
    let by = Actor::mainstay();
    match submit_with_lock::<O>(app, &by, &topology.cluster, operation, LockMode::Exclusive).await {
        Err(e) if matches!(e.kind, ErrorKind::Conflict | ErrorKind::Unavailable) => Ok(()),
        submitted => {
            state.next_operation_at = Some(app.now().plus_seconds(RETRY_SECONDS));
            submitted.map(drop)
        }
    }
}
