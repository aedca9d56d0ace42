//! The current state of a cluster and its nodes, from its rows and from probes.

use crate::{
    App,
    plan::{
        backups::{
            histories::precedes_restore,
            offsite::Offsite,
            recoverability::{
                self, CopyLocation, LatestRestoreTests, RECENT_DAYS, Recoverability, RecoveryState,
            },
        },
        clusters::{
            status, updates,
            urls::{UrlForm, UrlForms},
            version_notes, windows,
        },
        monitoring::{engine_warnings, node_limits},
        nodes::leader::FailoverForecast,
        storages::location,
    },
    requests::backups::pitr,
    services::{
        backups::{cluster_storages, offsite::RecoveryScope},
        clusters::{self, topology},
        monitoring::probe,
        nodes::{leaders, shards},
    },
};
use futures::{StreamExt, TryStreamExt};
use mainstay_model::{
    Action, ActionKind, ClusterId, Message, ProjectId, Result,
    alert::{Alert, AlertKind},
    cluster::{Cluster, ClusterStatus, DesiredState},
    maintenance::PendingUpdate,
    node::{Node, NodeObservation, NodeRole, NodeStatus},
    node_limit::NodeLimit,
};
use mainstay_operations::ExecutionStatus;
use mainstay_rpc::verbs::AgentDescription;
use mainstay_store::{self as store, Page, Paging, overviews::Overview, storages::StorageRow};

/// A cluster as it looks now.
#[derive(Debug, Clone)]
pub struct ClusterView {
    pub cluster: Cluster,
    /// The name of its project.
    pub project: String,
    pub status: ClusterStatus,
    pub status_reason: Option<Message>,
    /// The kinds of the alerts that together say all that `status_reason` says, once they are
    /// raised. Empty if no alerts do.
    pub status_alert_kinds: Vec<AlertKind>,
    /// Whether it runs with no fault but the warnings of its engine, which block no work.
    pub is_operational: bool,
    pub nodes: Vec<NodeView>,
    /// The form of its connection URLs.
    pub url_form: UrlForm,
    /// The title and the URL form of its engine's extra endpoint, even if that is off.
    pub extra_endpoint: Option<(String, UrlForm)>,
    pub shared_address: mainstay_model::fleet::SharedAddress,
    /// How well it could be restored, judged by its backups and restore tests.
    pub recoverability: Recoverability,
    pub recovery_state: RecoveryState,
    /// The names of the storages that its backups and its WAL archive use by default.
    pub storages: Vec<String>,
    /// What could be restored from off-site storages alone.
    pub offsite: Offsite,
    /// The times to which the cluster can be restored.
    pub log: pitr::View,
    /// Why backups that have expired are not deleted.
    pub retention_warnings: Vec<Message>,
    /// The active alerts, newest first.
    pub alerts: Vec<Alert>,
    /// What the owner should know about its version and the data of a copy.
    pub notes: Vec<Message>,
    /// What failover would do if a host were lost. `None` on one machine.
    pub host_failover: Option<FailoverForecast>,
    /// Whether the nodes of its engine vote.
    pub votes: bool,
    /// Set only if the cluster has pooling.
    pub pooler_problem: Option<String>,
    /// When the window of its planned restart or resize begins.
    pub maintenance_at: Option<mainstay_model::Time>,
    /// Its next maintenance window.
    pub next_window: Option<windows::Span>,
    pub pending_updates: Vec<PendingUpdate>,
    /// The day of the last fixes for its version, if that is known.
    pub end_of_life: Option<String>,
}

#[derive(Debug, Clone)]
pub struct NodeView {
    pub node: Node,
    pub role: NodeRole,
    pub shard: Option<u32>,
    pub status: NodeStatus,
    pub status_reason: Option<Message>,
    /// Whether the endpoint leads to it.
    pub receives_clients: bool,
    pub observed: NodeObservation,
    /// The limits that its driver reported lately, and that of its disk.
    pub limits: Vec<NodeLimit>,
    /// Its size plan, unless it shares the machine.
    pub size: Option<mainstay_model::size_plan::SizePlan>,
}

/// Probes the nodes now, and returns the cluster's view.
pub async fn show(app: &App, cluster: &Cluster) -> Result<ClusterView> {
    if cluster.deleted_at.is_none() && cluster.desired_state != DesiredState::Deleted {
        let topology = topology::load(app, &cluster.id).await?;
        probe::probe_cluster(app, &topology).await?;
    }
    let mut cluster_view = view_from_last_probes(app, cluster.clone()).await?;
    cluster_view.notes.extend(clusters::gateways::tls_warnings(app, cluster).await?);
    Ok(cluster_view)
}

pub async fn list(
    app: &App,
    project: &ProjectId,
    deleted: bool,
    paging: &Paging,
) -> Result<Page<ClusterView>> {
    let page =
        store::clusters::list(&mut *app.store.read().await?, project, deleted, paging).await?;
    let context = ProjectContext::load(app, project).await?;
    let ids: Vec<&ClusterId> = page.items.iter().map(|cluster| &cluster.id).collect();
    let overviews =
        store::overviews::read(&mut *app.store.read().await?, &ids, RECENT_DAYS).await?;
    let mut views = vec![];
    for (cluster, overview) in page.items.into_iter().zip(overviews) {
        views.push(Box::pin(view_with(app, cluster, overview, &context)));
    }
    // Four views are built at a time, because each makes several short queries that spend most of
    // their time waiting for a thread.
    let items = futures::stream::iter(views).buffered(4).try_collect().await?;
    Ok(Page { items, next: page.next })
}

/// The data that all clusters of a project have in common, read once for a whole list.
struct ProjectContext {
    project: String,
    copy_locations: Vec<CopyLocation>,
    storages: Vec<StorageRow>,
    recovery_scope: RecoveryScope,
    /// `None` if the first host does not answer.
    description: Option<AgentDescription>,
    leaders: std::sync::Arc<leaders::StoredFailover>,
    has_machines: bool,
}

impl ProjectContext {
    async fn load(app: &App, project: &ProjectId) -> Result<ProjectContext> {
        let leaders = leaders::load_state(app).await?;
        let recovery_scope = RecoveryScope::load(app, project).await?;
        let mut conn = app.store.read().await?;
        let storages = store::storages::list(&mut conn, project).await?;
        Ok(ProjectContext {
            project: store::projects::get(&mut conn, project).await?.name.to_string(),
            copy_locations: storages.iter().cloned().map(copy_location).collect(),
            storages,
            recovery_scope,
            description: app.first_host_description().await.ok(),
            leaders,
            has_machines: !store::machines::all(&mut conn).await?.is_empty(),
        })
    }
}

fn copy_location(row: StorageRow) -> CopyLocation {
    let is_here = !location::is_offsite(&row);
    CopyLocation { storage: row.id, kind: row.kind, is_here, region: row.region }
}

/// Returns the cluster's view without probing the nodes again.
pub async fn view_from_last_probes(app: &App, cluster: Cluster) -> Result<ClusterView> {
    let context = ProjectContext::load(app, &cluster.project).await?;
    let mut overviews =
        store::overviews::read(&mut *app.store.read().await?, &[&cluster.id], RECENT_DAYS).await?;
    view_with(app, cluster, overviews.pop().unwrap_or_default(), &context).await
}

/// Like [`view_from_last_probes`], with the rows already read.
async fn view_with(
    app: &App,
    cluster: Cluster,
    mut overview: Overview,
    context: &ProjectContext,
) -> Result<ClusterView> {
    let offsite =
        context.recovery_scope.restore_point(app, &cluster, overview.last_good.as_ref()).await?;
    // The newest good backup may be of data that has since been replaced, as by a restore.
    // `last_good_backup` prefers a backup of the current data.
    if overview.has_lineage || overview.last_good.as_ref().is_some_and(precedes_restore) {
        overview.last_good = app.last_good_backup(&cluster.id).await?;
    }
    // A recovered cluster without a backup of its own can still be restored from that of its
    // source.
    if let Some(source) =
        cluster.setup.recovered_from.as_ref().filter(|_| overview.last_good.is_none())
    {
        overview.last_good = app.last_good_backup(source).await?;
    }
    let drills =
        LatestRestoreTests { newest: overview.newest_drill, passed: overview.passed_drill };
    let cluster = shards::with_probed_primaries(app, cluster);
    let nodes: Vec<NodeView> =
        overview.nodes.into_iter().map(|n| node_view(app, &cluster, n)).collect();
    let ((nodes_status, nodes_reason), alert_kind) = status_of(app, &cluster, &nodes).await?;
    let is_operational = nodes_status == ClusterStatus::Running;
    let observed = || nodes.iter().map(|n| &n.observed);
    // The engine's warnings decide the status only if the nodes report nothing else.
    let (status, status_reason, status_alert_kinds) = if is_operational && nodes_reason.is_none() {
        let (status, reason) = engine_warnings::status(observed(), app.now());
        (status, reason.map(Message::from), engine_warnings::alert_kinds(observed(), app.now()))
    } else {
        (nodes_status, nodes_reason, Vec::from_iter(alert_kind))
    };
    let reported_actions: Vec<Action> = observed().flat_map(NodeObservation::all_actions).collect();
    let status_reason = status_reason.map(|reason| reason.with_quoted(&reported_actions));
    let properties = context
        .description
        .as_ref()
        .and_then(|description| description.engine_properties.get(&cluster.engine));
    let log = if overview.has_archive || cluster.pitr.is_some() {
        pitr::view(app, &cluster).await?
    } else {
        pitr::View::default()
    };
    let restorable_until = log.window().map(|w| w.to);
    let recoverability = recoverability::recoverability(
        overview.last_good.as_ref(),
        &overview.recent_storages,
        &drills,
        &context.copy_locations,
        restorable_until,
    );
    let alert_kinds: Vec<AlertKind> =
        overview.alerts.iter().map(|alert| alert.condition.kind).collect();
    let recovery_state = recoverability.state(&cluster, status, &alert_kinds, app.now());
    let mut notes = owner_notes(app, &cluster, &nodes, context, overview.has_enabled_schedule);
    if let Ok(Some(lost)) = clusters::lost_endpoint::find(app, &cluster, &context.project).await {
        notes.insert(0, lost.warning().into());
    }
    let pending = |description| {
        clusters::updates::pending(app, description, &cluster, nodes.iter().map(|n| &n.node))
    };
    let pending = context.description.as_ref().map(pending).unwrap_or_default();
    notes.extend(pending.faults(&cluster).into_iter().map(|(message, _)| message));
    let test = [ActionKind::TestRestore.on(&cluster.name)];
    let stored_warnings = overview.retention.warnings.into_iter();
    let retention_warnings = stored_warnings.map(|text| Message::quoting(text, &test)).collect();
    Ok(ClusterView {
        storages: cluster_storages::select(&cluster, &context.storages)
            .iter()
            .map(|row| row.name.to_string())
            .collect(),
        offsite,
        url_form: UrlForms::new(&cluster, properties, None).usual,
        extra_endpoint: properties
            .and_then(|properties| properties.extra_endpoint.as_ref())
            .map(|extra| (extra.title.clone(), UrlForms::of_extra_endpoint(&cluster, extra).usual)),
        maintenance_at: version_notes::maintenance_at(&cluster, app.now()),
        next_window: windows::upcoming(&cluster, app.now()),
        pending_updates: pending.describe(&cluster, app.now()),
        end_of_life: pending.end_of_life.map(updates::format_day),
        shared_address: if cluster.setup.attached {
            Default::default()
        } else {
            app.options.shared_address.clone()
        },
        pooler_problem: crate::services::clusters::pooling::problem(app, &cluster.id),
        host_failover: leaders::forecast_failover(
            app,
            &context.leaders,
            &cluster,
            nodes.iter().map(|n| &n.node).collect(),
        )
        .await?,
        cluster,
        project: context.project.clone(),
        status,
        status_reason,
        status_alert_kinds,
        is_operational,
        nodes,
        votes: properties.is_some_and(|properties| properties.needs_quorum),
        recoverability,
        recovery_state,
        log,
        retention_warnings,
        alerts: overview.alerts,
        notes,
    })
}

/// Collects the notes for [`ClusterView::notes`]. `is_scheduled` says whether the cluster has an
/// enabled backup schedule.
fn owner_notes(
    app: &App,
    cluster: &Cluster,
    nodes: &[NodeView],
    context: &ProjectContext,
    is_scheduled: bool,
) -> Vec<Message> {
    let engine = context
        .description
        .iter()
        .flat_map(|description| &description.engines)
        .find(|engine| engine.name == cluster.engine);
    let installed = engine.map_or(&[][..], |engine| engine.versions.as_slice());
    let mut notes = version_notes::notes(cluster, installed, app.now());
    notes.extend(version_notes::unscheduled(cluster).filter(|_| !is_scheduled));
    if context.has_machines && cluster.allow_list.is_empty() && cluster.is_open_to_all() {
        let allow = ActionKind::ChangeAllowList.on(&cluster.name).short();
        let closed = format!(
            "on rented machines, the provider's firewall lets no client in until the cluster \
             has an allow-list; see {allow}"
        );
        notes.push(Message::new(closed, [allow]));
    }
    notes.extend(app.limit_problems.get(&cluster.id).flatten().map(Message::from));
    let certificates = clusters::certificates::problem(app, nodes.iter().map(|n| &n.node));
    notes.extend(certificates.map(Message::from));
    notes
}

/// The status with its reason, and the kind of the alert that says the same as that reason.
async fn status_of(
    app: &App,
    cluster: &Cluster,
    nodes: &[NodeView],
) -> Result<((ClusterStatus, Option<Message>), Option<AlertKind>)> {
    let rows: Vec<_> = nodes
        .iter()
        .map(|n| {
            (n.node.name.clone(), n.role, n.status, n.status_reason.as_deref().map(String::from))
        })
        .collect();
    let full_disk = app.disks.full_disk_message(nodes.iter().map(|n| &n.node.id));
    let blocked = nodes.iter().find_map(|n| node_limits::refusal(&n.node.name, &n.observed));
    let start_problem = nodes.iter().find_map(|n| n.observed.post_start_problem.clone());
    let collation_change = crate::plan::clusters::collations::describe_changed_collations(
        cluster,
        &nodes.iter().map(|n| (&n.node, &n.observed)).collect::<Vec<_>>(),
    );
    let slow = nodes
        .iter()
        .filter(|n| n.observed.slow)
        .find_map(|n| Some(format!("{} {}", n.node.name, n.observed.detail.as_ref()?)));
    let alert_kind = match (&full_disk, &blocked) {
        (Some(_), _) => Some(AlertKind::DiskFull),
        (None, Some(_)) => nodes.iter().find_map(|n| node_limits::refusal_kind(&n.observed)),
        (None, None) => None,
    };
    // Only the first of these problems is reported.
    let problem = full_disk.or(blocked).or(start_problem).or(slow).map(Message::from);
    let problem = problem
        .map(|why| why.with_quoted(&[ActionKind::ReleaseDiskReserve.action()]))
        .or(collation_change);
    // `status` is the pair of the status and its reason.
    let mut status = status::cluster_status(cluster, &rows);
    if let Some(replica_ahead) = nodes.iter().find(|replica_ahead| {
        nodes.iter().any(|n| n.observed.replicas_ahead.contains(&replica_ahead.node.id))
    }) {
        let hint = mainstay_model::remedy::repair_hint(cluster.name.as_str());
        let reason = format!(
            "the primary is held back, as the replica {} has writes that its files lack; {hint}",
            replica_ahead.node.name
        );
        let reason = Message::new(reason, hint.actions);
        if status.0 == ClusterStatus::Failed {
            status.1 = Some(reason);
        }
    }
    if cluster.is_sharded() {
        let has_running_operation = app
            .runner
            .lock_holder(cluster.id.as_str())
            .await?
            .is_some_and(|holder| holder.status != ExecutionStatus::Stuck);
        let probes: Vec<_> = nodes.iter().map(|n| (&n.node, n.observed.clone())).collect();
        status =
            crate::plan::nodes::shards::status(cluster, &probes, has_running_operation, status);
    }

    // With any other status, the reason has more in it than the problem.
    let is_only_reason = matches!(status.0, ClusterStatus::Running | ClusterStatus::Degraded);
    Ok((status::with_disk(status, problem), alert_kind.filter(|_| is_only_reason)))
}

pub fn node_view(app: &App, cluster: &Cluster, node: Node) -> NodeView {
    let role = cluster.role_of(&node.id);
    let observed = app.observed(&node.id);
    let server_status = status::node_status_in(cluster, &node, &observed, app.now());
    let (status, status_reason) = status::with_verification(&node, role, server_status);
    let status_reason = status_reason.map(|text| Message::quoting(text, &observed.all_actions()));
    let size = cluster.setup.plan_for_node(&node.id).cloned();
    let shard = cluster.shard_of(&node.id).map(|shard| shard.number);
    let receives_clients = cluster.primary_of(&node.id) == Some(&node.id);
    let is_recent = app.now().seconds_since(observed.at) <= status::STALE_SECONDS;
    let limits = observed
        .health
        .all_limits()
        .filter(|_| is_recent)
        .cloned()
        .chain(app.disks.node_limit(&node.id))
        .collect();
    NodeView { size, shard, receives_clients, node, role, status, status_reason, observed, limits }
}
