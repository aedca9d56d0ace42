//! The size of a cluster's nodes, and restarts and resizes that wait for a maintenance window.

use crate::{
    Actor, App,
    ops::clusters::{configure, resize, start_stop::restart::RestartCluster},
    plan::{
        self,
        clusters::{
            resize::{SizeRequest, describe_size},
            sizes,
        },
    },
    requests::{
        call::{Call, Plan, Preview},
        clusters::{maintenance_window::read_window, settings},
        submit::{guard_stop, submit},
    },
    services::{
        clusters::{
            plans, require_running,
            topology::{self, Topology},
        },
        hosts::{self, engines},
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    Error, ErrorCode, HostId, OperationId, Result, Role,
    cluster::{Cluster, NodeSize, PlannedMaintenance},
    engine::{EngineConfig, RecommendedSetting},
    size_plan::SizePlan,
};
use mainstay_operations::Operation;
use mainstay_rpc::verbs::{CheckSize, MeasureNodes};
use mainstay_store as store;
use std::collections::BTreeMap;

pub struct PlannedResize {
    size: SizePlan,
    /// `name=value` of the settings that change, for people.
    changes: String,
    needs_restart: bool,
    /// Whether the cluster has only one node, so that a restart disconnects its clients.
    is_single: bool,
    warnings: Vec<String>,
    state: resize::State,
}

impl PlannedResize {
    fn preview(&self, cluster: &Cluster) -> Preview {
        let summary =
            format!("the nodes of {} will get {}", cluster.name, describe_size(&self.size));
        let changes = (!self.changes.is_empty())
            .then(|| format!("settings will follow the size: {}", self.changes));
        let restarts = match self.needs_restart {
            true if self.is_single => {
                "the only node will restart; clients will be disconnected until it is back"
            }
            true => {
                "the nodes will restart one by one; where a replica can take over, clients will wait only for its promotion"
            }
            false => "no node will restart",
        };
        Preview::of::<resize::Resize>(summary)
            .hiding(&resize::Resize.hidden_steps(&self.state))
            .also_all(changes)
            .also(restarts)
            .warn(self.warnings.clone())
    }
}

pub async fn resize_cluster(call: Call, id: String, request: dto::NodeSize) -> Result<Plan> {
    let cluster = call.unchanged_cluster(&id).await?;
    let size = choose_size(&call.app, &cluster, request).await?;
    let planned = plan(&call.app, &cluster, size).await?;
    let replaced = has_scheduled_resize(&cluster)
        .then_some("this cancels the resize that waits for its maintenance window");
    let preview = planned.preview(&cluster).warn(replaced).locking(cluster.id.as_str());
    Ok(Plan::start(preview, async move { resize(&call.app, &call.actor, &cluster, planned).await }))
}

/// Schedules a resize for a window, or a restart if there is no size. It replaces what was planned
/// before.
pub async fn plan_maintenance(
    call: Call,
    id: String,
    request: dto::PlanMaintenance,
) -> Result<Plan> {
    let app = &call.app;
    let cluster = call.unchanged_cluster(&id).await?;
    require_admin_for_resize(&call, &cluster, request.size.is_some())?;
    let window = read_window(&request.window, request.time_zone.as_deref())?;
    require_running(&cluster)?;
    let (preview, size) = match request.size {
        Some(size) => {
            let planned = plan(app, &cluster, choose_size(app, &cluster, size).await?).await?;
            (planned.preview(&cluster), Some(planned.size))
        }
        None => {
            let summary =
                format!("the nodes of {} will restart, one after the other", cluster.name);
            (Preview::of::<RestartCluster>(summary), None)
        }
    };
    let is_replacing = cluster.setup.maintenance.is_some();
    let preview = preview
        .also(format!("it will wait for {}, for {} minutes", window.begins, window.minutes))
        .warn(is_replacing.then_some("this replaces the restart or resize that is planned now"))
        .on_cluster(cluster.id.as_str());
    let requested_by = call.actor.name.clone();
    let maintenance = PlannedMaintenance { window, size, requested_by, problem: None };
    Ok(Plan::new(
        preview,
        async move { set_maintenance(&call.app, &cluster, Some(maintenance)).await },
    ))
}

pub async fn cancel_maintenance(call: Call, id: String) -> Result<()> {
    let cluster = call.cluster(&id).await?;
    require_admin_for_resize(&call, &cluster, false)?;
    if cluster.setup.maintenance.is_none() {
        let why = format!("cluster {} has no planned restart or resize", cluster.name);
        return Err(Error::conflict(ErrorCode::NothingPlanned, why));
    }
    set_maintenance(&call.app, &cluster, None).await
}

fn has_scheduled_resize(cluster: &Cluster) -> bool {
    cluster.setup.maintenance.as_ref().is_some_and(|maintenance| maintenance.size.is_some())
}

/// Requires the role admin if the request plans a resize (`is_resize`), or if it replaces or
/// cancels a planned one. An operator may plan and cancel restarts only.
fn require_admin_for_resize(call: &Call, cluster: &Cluster, is_resize: bool) -> Result<()> {
    if is_resize || has_scheduled_resize(cluster) { call.require(Role::Admin) } else { Ok(()) }
}

/// Returns the size plan that the request asks for, based on the offered plans and the cluster's
/// current one.
pub async fn choose_size(app: &App, cluster: &Cluster, request: dto::NodeSize) -> Result<SizePlan> {
    require_running(cluster)?;
    let dto::NodeSize { plan, cpus, memory_bytes, storage_bytes } = request;
    let request = SizeRequest { plan, cpus, memory_bytes, storage_bytes };
    request.choose(plans::offered(app).await?.plans, cluster.setup.plan.as_ref())
}

/// Plans a resize. Fails unless the hosts have room for the size, and the size has room for the
/// data.
pub async fn plan(app: &App, cluster: &Cluster, size: SizePlan) -> Result<PlannedResize> {
    require_running(cluster)?;
    let topology = topology::load(app, &cluster.id).await?;
    let node_hosts: Vec<Option<HostId>> =
        topology.nodes.iter().map(|node| node.host.clone()).collect();
    // A node that was added with its own size loses that size.
    let nodes_with_own_size =
        topology.nodes.iter().filter(|node| cluster.setup.node_sizes.contains_key(&node.id));
    let mut warnings: Vec<_> = nodes_with_own_size
        .map(|node| format!("{} has a size of its own now, and gets the new one too", node.name))
        .collect();
    // Check the hosts of the nodes. A shared size reserves nothing, so it fits everywhere.
    for host in hosts::all(app)
        .await?
        .iter()
        .filter(|host| !size.shared && node_hosts.contains(&host.id_unless_first()))
    {
        let resources = app
            .agent
            .on(host.id_unless_first().as_ref())
            .call(&MeasureNodes { nodes: vec![], with_traffic: false })
            .await?
            .host;
        let Some(resources) = resources else { continue };
        if let Some(why) = sizes::describe_shortage(&size, &resources) {
            let sentence = format!(
                "host {} is too small: a node of this size {why}; choose a smaller size",
                host.name
            );
            return Err(Error::invalid("plan", sentence).with_code(ErrorCode::MachineTooSmall));
        }
        warnings.extend(sizes::total_memory_warning(
            &size,
            node_hosts.iter().filter(|other| **other == host.id_unless_first()).count() as u32,
            &resources,
        ));
    }
    // Adapt the settings that depend on the size, and the reasons that are shown for them.
    let mut settings = cluster.settings.clone();
    let mut reasons = cluster.setup.reasons.clone();
    for (name, recommended) in setting_changes(app, cluster, &size, &node_hosts).await? {
        settings.remove(&name);
        reasons.remove(&name);
        if let Some(RecommendedSetting { value, reason, .. }) = recommended {
            settings.insert(name.clone(), value);
            reasons.insert(name, reason);
        }
    }
    require_data_fits(app, &topology, &size, &settings).await?;
    let parameters = engines::get(app, &cluster.engine).await?.parameters;
    let differs = |name: &String| {
        topology
            .nodes
            .iter()
            .any(|node| cluster.settings_of(&node.id).get(name) != settings.get(name))
    };
    let needs_restart = parameters.iter().any(|p| p.needs_restart && differs(&p.name))
        || !settings::pending_restart(app, cluster).is_empty();
    let tuning = |settings: &BTreeMap<String, String>| EngineConfig {
        settings: settings.clone(),
        server_defaults: false,
    };
    let changes = tuning(&settings).describe_changes_from(&tuning(&cluster.settings));
    let state = resize::State {
        cluster: cluster.id.clone(),
        size: Some(size.clone()).filter(|size| !size.shared),
        configure: configure::State {
            settings,
            reasons: Some(reasons),
            ..configure::State::of(cluster)
        },
        configured_before: configure::State {
            reasons: Some(cluster.setup.reasons.clone()),
            ..configure::State::of(cluster)
        },
        size_before: cluster.setup.plan.clone(),
        node_sizes_before: cluster.setup.node_sizes.clone(),
        maintenance_before: None,
        primary_before: None,
        restart_needed: false,
        expects_restart: needs_restart,
    };
    Ok(PlannedResize {
        size,
        changes,
        needs_restart,
        is_single: node_hosts.len() == 1,
        warnings,
        state,
    })
}

/// Returns the settings that change with the size; `None` resets one.
async fn setting_changes(
    app: &App,
    cluster: &Cluster,
    size: &SizePlan,
    node_hosts: &[Option<HostId>],
) -> Result<BTreeMap<String, Option<RecommendedSetting>>> {
    let engine = cluster.engine.as_str();
    let version = cluster.version.as_str();
    let old = settings::recommend_for_hosts(
        app,
        (engine, version, cluster.setup.plan.as_ref()),
        node_hosts,
        settings::Nodes::Existing,
    )
    .await?;
    let new = settings::recommend_for_hosts(
        app,
        (engine, version, Some(size).filter(|size| !size.shared)),
        node_hosts,
        settings::Nodes::Existing,
    )
    .await?;
    Ok(plan::clusters::resize::setting_changes(cluster, &old, &new))
}

/// Asks the primary's agent whether the current data fits this size with these settings. A shared
/// size has no limits, and always fits.
async fn require_data_fits(
    app: &App,
    topology: &Topology,
    size: &SizePlan,
    settings: &BTreeMap<String, String>,
) -> Result<()> {
    let plan = mainstay_drivers::engine::NodePlan {
        settings: settings.clone(),
        ..topology.primary_plan()?
    };
    if size.shared {
        Ok(())
    } else {
        app.agent.call(&CheckSize { plan, size: size.clone() }).await.map(drop)
    }
}

pub async fn resize(
    app: &App,
    by: &Actor,
    cluster: &Cluster,
    planned: PlannedResize,
) -> Result<OperationId> {
    if planned.needs_restart {
        guard_stop(app, by, cluster).await?;
    }
    submit::<resize::Resize>(app, by, cluster, &planned.state).await
}

/// Returns the source cluster with the size plan `plan` and the settings for it, as a copy inherits
/// them. Settings that depend on the size follow the plan, also if a user chose them. Fails if the
/// data is known not to fit.
pub(crate) async fn source_with_plan(app: &App, source: &Cluster, plan: &str) -> Result<Cluster> {
    let size = plans::choose(app, Some(plan)).await?;
    let engine = source.engine.as_str();
    let old = settings::recommend_for_hosts(
        app,
        (engine, source.version.as_str(), source.setup.plan.as_ref()),
        &[None],
        settings::Nodes::Existing,
    )
    .await?;
    let new = settings::recommend_for_hosts(
        app,
        (engine, source.version.as_str(), size.as_ref()),
        &[None],
        settings::Nodes::New,
    )
    .await?;
    let mut sized = source.clone();
    // No recommendation means that the engine's default fits.
    sized.settings.retain(|name, _| {
        let becomes_default =
            old.iter().any(|r| r.name == *name) && !new.iter().any(|r| r.name == *name);
        source.is_set_by_user(name) && !becomes_default
    });
    sized.setup.reasons.clear();
    for RecommendedSetting { name, value, reason, .. } in new {
        let depends_on_size = !old.iter().any(|other| other.name == name && other.value == value);
        // A setting has a reason if Mainstay chose its value, and not a user.
        if depends_on_size || source.setup.reasons.contains_key(&name) {
            sized.settings.insert(name.clone(), value);
            sized.setup.reasons.insert(name, reason);
        }
    }
    if let Some(size) = size.as_ref().filter(|_| require_running(source).is_ok()) {
        // A source that does not answer can still be copied from its backup.
        let checked =
            require_data_fits(app, &topology::load(app, &source.id).await?, size, &sized.settings)
                .await;
        if let Some(too_small) = checked.err().filter(|e| e.code == ErrorCode::DoesNotFit) {
            return Err(too_small);
        }
    }
    sized.setup.plan = size;
    Ok(sized)
}

/// Returns the size of an added node, or `None` if it is like the others.
pub async fn size_for_new_node(
    app: &App,
    cluster: &Cluster,
    request: dto::NodeSize,
) -> Result<Option<NodeSize>> {
    if request == dto::NodeSize::default() {
        return Ok(None);
    }
    plan_node_size(app, cluster, choose_size(app, cluster, request).await?).await.map(Some)
}

/// Returns the size of one additional node, with the settings in which it differs from the cluster.
/// Settings that all nodes must share are left out. Fails if the data does not fit.
pub(crate) async fn plan_node_size(
    app: &App,
    cluster: &Cluster,
    size: SizePlan,
) -> Result<NodeSize> {
    let topology = topology::load(app, &cluster.id).await?;
    let shared = engines::properties(app, &cluster.engine)
        .await?
        .map(|facts| facts.shared_settings)
        .unwrap_or_default();
    let changes = setting_changes(app, cluster, &size, &[topology.primary()?.host.clone()])
        .await?
        .into_iter()
        .filter(|(name, _)| !shared.contains(name));
    let own = NodeSize {
        plan: size,
        settings: changes.map(|(name, recommended)| (name, recommended.map(|r| r.value))).collect(),
    };
    // A made-up node gives the complete settings that the new node would have.
    let mut with_node = cluster.clone();
    let node = mainstay_model::NodeId::new();
    with_node.setup.node_sizes.insert(node.clone(), own.clone());
    require_data_fits(app, &topology, &own.plan, &with_node.settings_of(&node)).await.map(|()| own)
}

pub async fn set_maintenance(
    app: &App,
    cluster: &Cluster,
    maintenance: Option<PlannedMaintenance>,
) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    resize::change(&mut tx, &cluster.id, |setup| setup.maintenance = maintenance).await?;
    store::commit(tx).await
}
