//! Clusters, their nodes and their alerts in responses.

use crate::{
    Actor, App,
    plan::clusters::windows::Span,
    plan::{
        backups::{
            offsite::{self, Offsite},
            recoverability::{Recoverability, RecoveryState},
        },
        clusters::version_notes,
        hosts::placement::shared_host_warning,
        nodes::{
            leader::{FailoverForecast, Takeover},
            primary_failure, shards,
        },
    },
    requests::{
        backups::pitr,
        clusters::{ClusterView, NodeView, settings},
        text_fields::{optional_text, text_list},
    },
    services,
};
use mainstay_api_types as dto;
use mainstay_model::{
    ActionKind, Message, NodeId, allow_list,
    build::{plain_version, split_version},
    cluster::{Cluster, CopyConfig, PreviousVersion, SocketAddress},
    cluster_copy::VerificationState,
    fleet::Host,
    node::{NodeRole, NodeStatus},
    open_enum::OpenEnum,
    shard::Shard,
};

/// The host of a node whose machine is not ready yet.
const UNKNOWN: &str = "unknown";

/// Returns all hosts, so that a view can name the host of each node. The list is empty if it cannot
/// be read, as clusters are shown even then.
pub async fn all_hosts(app: &App) -> Vec<Host> {
    services::hosts::all(app).await.unwrap_or_default()
}

/// Converts a cluster. `remedies` stays empty for the caller to fill. A deleted cluster shows no
/// shards, and an attached one, which Mainstay only backs up, no nodes. The read-only endpoint is
/// shown only if there is a replica.
pub fn cluster(view: ClusterView, hosts: &[Host]) -> dto::Cluster {
    let has_replica = view.nodes.len() > 1;
    let endpoint = |a: &SocketAddress| dto::Endpoint {
        host: a.host.clone(),
        port: a.port,
        local: a.is_local(),
        url: view.url_form.with(a),
    };
    let pooling = pooling(&view, endpoint);
    let extra = extra_endpoint(&view);
    let failover = primary_failover(&view);
    let access = access(&view.cluster);
    let shards = view
        .cluster
        .setup
        .shards
        .iter()
        .filter(|_| view.cluster.deleted_at.is_none())
        .map(|definition| shard(&view, definition))
        .collect();
    let (warnings, warning_messages) = text_list(warnings(&view, hosts));
    let (notes, note_messages) = text_list(notes(&view));
    let maintenance_window = maintenance_window(&view.cluster, view.next_window);
    let last_maintenance = last_maintenance(&view.cluster);
    let point_in_time = (view.log.config.is_some() || !view.log.spans.is_empty())
        .then(|| pitr::point_in_time(view.log));
    let pending_upgrade = view.cluster.pending_upgrade().map(|pending| dto::PendingUpgrade {
        from: plain_version(&pending.from).into(),
        can_finalize: pending.is_rolled_out,
        can_undo: pending.can_return,
    });
    let (status_reason, status_reason_actions, status_reason_times) =
        optional_text(view.status_reason);
    dto::Cluster {
        id: view.cluster.id.to_string(),
        name: view.cluster.name.to_string(),
        project: view.project,
        engine: view.cluster.engine.clone(),
        version: plain_version(&view.cluster.version).into(),
        build: split_version(&view.cluster.version).1.map(Into::into),
        mode: view.cluster.mode.into(),
        mode_label: view.cluster.mode.label(view.votes).into(),
        shards,
        survives_host_loss: view.host_failover.as_ref().is_some_and(|outlook| outlook.is_ready),
        plan: view.cluster.setup.plan.as_ref().map(|plan| plan.name.clone()),
        size: view.cluster.setup.plan,
        maintenance: view.cluster.setup.maintenance.map(|m| dto::Maintenance {
            size: m.size,
            begins_at: view.maintenance_at,
            problem: m.problem,
        }),
        maintenance_window,
        last_maintenance,
        pending_updates: view.pending_updates,
        end_of_life: view.end_of_life,
        copy_of: view.cluster.setup.copy.as_ref().map(|copy| copy.source.to_string()),
        copy: view.cluster.setup.copy.map(cluster_copy),
        status: view.status.into(),
        status_reason,
        status_reason_actions,
        status_reason_times,
        status_alert_kinds: view.status_alert_kinds.into_iter().map(OpenEnum::Known).collect(),
        protected: view.cluster.protected,
        auto_failover: view.cluster.auto_failover,
        failover,
        host_failover: view.host_failover.map(host_failover),
        pooling,
        endpoints: dto::Endpoints {
            read_write: endpoint(&view.shared_address.apply_to(&view.cluster.read_write)),
            read_only: view
                .cluster
                .read_only
                .as_ref()
                .filter(|_| has_replica)
                .map(|a| endpoint(&view.shared_address.apply_to(a))),
            nodes: view
                .nodes
                .iter()
                .filter_map(|n| view.cluster.setup.node_endpoints.get(&n.node.name))
                .map(endpoint)
                .collect(),
            extra,
        },
        attached: view.cluster.setup.attached,
        nodes: view
            .nodes
            .into_iter()
            .filter(|_| !view.cluster.setup.attached)
            .map(|n| node(n, hosts))
            .collect(),
        allow_list: view.cluster.allow_list,
        access: access.into(),
        require_tls: view.cluster.setup.require_tls,
        created_at: view.cluster.created_at,
        deleted_at: view.cluster.deleted_at,
        in_recycle_bin: view.cluster.bin.is_some(),
        deleted_until: view.cluster.bin.and_then(|b| b.until),
        recoverability: recoverability(view.recoverability, view.recovery_state),
        offsite: offsite_restore_point(&view.offsite),
        storages: view.storages,
        point_in_time,
        previous_version: view.cluster.setup.previous_version.map(previous_version),
        pending_upgrade,
        warnings,
        warning_messages,
        notes,
        note_messages,
        alerts: view.alerts.into_iter().map(alert).collect(),
        remedies: vec![],
    }
}

fn primary_failover(view: &ClusterView) -> dto::PrimaryFailover {
    let replicas: Vec<_> = view
        .nodes
        .iter()
        .filter(|node| node.role == NodeRole::Replica)
        .map(|node| primary_failure::Replica { shard: node.shard, status: node.status })
        .collect();
    let forecast = primary_failure::forecast(&view.cluster, &replicas);
    dto::PrimaryFailover { configurable: forecast.is_configurable, sentence: forecast.sentence }
}

/// Returns who can connect to the cluster.
fn access(cluster: &Cluster) -> &'static str {
    if !allow_list::is_open_at(&cluster.allow_list, &cluster.read_write.host) {
        "allow_list"
    } else if cluster.read_write.is_local() {
        "local"
    } else {
        "open"
    }
}

fn cluster_copy(copy: CopyConfig) -> dto::ClusterCopy {
    let (verification, verification_detail) = match copy.verification.map(|found| found.state) {
        None => (None, None),
        Some(VerificationState::Pending) => (Some("pending"), None),
        Some(VerificationState::Interrupted { reason }) => (Some("pending"), Some(reason)),
        Some(VerificationState::Damaged { damage }) => (Some("damaged"), Some(damage)),
    };
    dto::ClusterCopy {
        masked: copy.script.is_some(),
        latest: copy.latest,
        refresh: copy.refresh.map(|timing| timing.to_string()),
        next_refresh_at: copy.next_at,
        expires_at: copy.expires_at,
        token: copy.token,
        verification: verification.map(String::from),
        verification_detail,
    }
}

fn pooling(
    view: &ClusterView,
    endpoint: impl Fn(&SocketAddress) -> dto::Endpoint,
) -> Option<dto::Pooling> {
    let config =
        view.cluster.setup.pooling.as_ref().filter(|_| view.cluster.deleted_at.is_none())?;
    let endpoint = endpoint(&view.shared_address.apply_to(&config.route.listen));
    Some(dto::Pooling {
        mode: config.mode.into(),
        size: config.size,
        endpoint,
        problem: view.pooler_problem.clone(),
    })
}

fn extra_endpoint(view: &ClusterView) -> Option<dto::ExtraEndpoint> {
    let (title, form) =
        view.extra_endpoint.as_ref().filter(|_| view.cluster.deleted_at.is_none())?;
    let endpoint = view.cluster.extra_endpoint().map(|address| {
        let address = view.shared_address.apply_to(&address);
        dto::Endpoint {
            url: form.with(&address),
            local: address.is_local(),
            host: address.host,
            port: address.port,
        }
    });
    Some(dto::ExtraEndpoint { title: title.clone(), endpoint })
}

pub(crate) fn maintenance_window(
    cluster: &Cluster,
    next: Option<Span>,
) -> Option<dto::MaintenanceWindow> {
    let setting =
        cluster.setup.maintenance_window.as_ref().filter(|_| cluster.deleted_at.is_none())?;
    Some(dto::MaintenanceWindow {
        window: setting.window.to_string(),
        time_zone: setting.window.begins.time_zone.clone(),
        auto_upgrade: setting.auto_upgrade,
        weekly_restart: setting.weekly_restart,
        next_begins_at: next.map(|span| span.begins),
        next_ends_at: next.map(|span| span.ends),
    })
}

pub(crate) fn last_maintenance(cluster: &Cluster) -> Option<dto::LastMaintenance> {
    let last = cluster.setup.maintenance_log.as_ref()?.last.as_ref()?;
    Some(dto::LastMaintenance {
        at: last.at,
        result: last.result.into(),
        sentence: last.sentence.clone(),
    })
}

fn offsite_restore_point(offsite: &Offsite) -> dto::OffsiteRestorePoint {
    dto::OffsiteRestorePoint {
        to: offsite.as_ref().ok().map(|point| point.at),
        storage: offsite.as_ref().ok().map(|point| point.storage.clone()),
        obstacle: offsite.as_ref().err().map(|obstacle| obstacle.code().into()),
        sentence: offsite::describe_restore_point(offsite),
    }
}

fn recoverability(summary: Recoverability, state: RecoveryState) -> dto::Recoverability {
    dto::Recoverability {
        state: state.code().into(),
        to: summary.to,
        backup: summary.backup.map(|id| id.to_string()),
        copies_verified: summary.copies_verified,
        copies: summary.copies,
        last_drill_at: summary.last_drill_at,
        last_drill_seconds: summary.last_drill_seconds,
        contents: summary.contents,
        sentence: summary.sentence,
        three_two_one: summary.three_two_one,
    }
}

fn host_failover(outlook: FailoverForecast) -> dto::HostFailover {
    let nodes = outlook
        .nodes
        .into_iter()
        .map(|(name, can_take_over, reason)| dto::FailoverCandidate {
            name,
            can_take_over,
            reason: reason.text,
            reason_actions: reason.actions,
        })
        .collect();
    let timeline = outlook.takeover.map(timeline);
    dto::HostFailover {
        ready: outlook.is_ready,
        replication: outlook.replication.into(),
        replication_in_force: outlook.in_force.map(Into::into),
        sentence: outlook.sentence.text,
        actions: outlook.sentence.actions,
        nodes,
        timeline,
    }
}

fn timeline(takeover: Takeover) -> dto::FailoverTimeline {
    let steps = takeover
        .steps()
        .map(|(title, seconds)| dto::FailoverStep { title: title.into(), seconds })
        .into();
    dto::FailoverTimeline {
        under_way: takeover.at.is_none(),
        at: takeover.at,
        from: takeover.from,
        to: takeover.to,
        steps,
        lost: takeover.lost,
    }
}

fn previous_version(old: PreviousVersion) -> dto::PreviousVersion {
    dto::PreviousVersion {
        version: plain_version(&old.release.version).into(),
        data_as_of: old.since,
        kept_until: old.until,
    }
}

pub fn alert(stored: mainstay_model::alert::Alert) -> dto::Alert {
    let condition = stored.condition;
    let Message { text: sentence, actions, times } = condition.message().with_times();
    let is_critical = mainstay_model::alert::AlertKind::CRITICAL.contains(&condition.kind);
    dto::Alert {
        id: stored.id.to_string(),
        kind: OpenEnum::Known(condition.kind),
        severity: Some(if is_critical { "critical" } else { "warning" }.into()),
        state: if stored.cleared_at.is_some() { "cleared".into() } else { "open".into() },
        object_kind: condition.object_kind,
        object: condition.object,
        object_name: condition.object_name,
        cluster: condition.cluster_name,
        sentence,
        actions,
        times,
        raised_at: stored.raised_at,
        acknowledged_at: stored.acknowledged_at,
        acknowledged_by: stored.acknowledged_by,
        cleared_at: stored.cleared_at,
        remedies: vec![],
        manual_path: Some(mainstay_model::manual::alert_path(condition.kind)),
    }
}

/// Returns the warnings, except those that most clusters share, which `GET /doctor` groups.
fn notes(view: &ClusterView) -> Vec<Message> {
    let unscheduled = version_notes::unscheduled(&view.cluster);
    own_warnings(view).into_iter().filter(|warning| unscheduled.as_ref() != Some(warning)).collect()
}

/// Returns the messages that both `notes` and `warnings` start from. A deleted cluster has only
/// those about retention.
fn own_warnings(view: &ClusterView) -> Vec<Message> {
    let mut messages = view.retention_warnings.clone();
    if view.cluster.deleted_at.is_some() {
        return messages;
    }
    let waiting = view
        .nodes
        .iter()
        .find(|n| n.role == NodeRole::Primary)
        .map(|n| &n.observed.pending_settings);
    messages.extend(settings::notes(&view.cluster, waiting.map_or(&[][..], |w| &w[..])));
    messages.extend(view.notes.iter().cloned());
    messages
}

/// Returns all warnings, including those about shared hosts and an open allow list.
fn warnings(view: &ClusterView, hosts: &[Host]) -> Vec<Message> {
    let mut messages = own_warnings(view);
    if view.cluster.deleted_at.is_some() {
        return messages;
    }
    let host_names: Vec<&str> = view.nodes.iter().map(|n| host_name(&n.node, hosts)).collect();
    let are_hosts_known = !host_names.contains(&UNKNOWN);
    let is_on_one_host = host_names.iter().all(|host| *host == host_names[0]);
    // Nodes of different shards are meant to share hosts.
    if are_hosts_known && (!view.cluster.is_sharded() || is_on_one_host) {
        messages.extend(shared_host_warning(&host_names).map(Message::from));
    }
    if view.cluster.is_open_to_all() {
        let allow = ActionKind::ChangeAllowList.on(&view.cluster.name).short();
        let warning =
            format!("any IP address can connect to the endpoint; restrict access with {allow}");
        messages.push(Message::new(warning, [allow]));
    }
    messages
}

pub fn host_name<'a>(node: &mainstay_model::node::Node, hosts: &'a [Host]) -> &'a str {
    hosts.iter().find(|host| host.id_unless_first() == node.host).map_or(UNKNOWN, |host| &host.name)
}

pub fn node(view: NodeView, hosts: &[Host]) -> dto::Node {
    let (status_reason, status_reason_actions, status_reason_times) =
        optional_text(view.status_reason);
    dto::Node {
        host: host_name(&view.node, hosts).into(),
        size: view.size,
        id: view.node.id.to_string(),
        name: view.node.name,
        role: view.role.into(),
        shard: view.shard,
        receives_clients: view.receives_clients,
        status: node_status(view.status).into(),
        verifying: view.status == NodeStatus::Verifying,
        status_reason,
        status_reason_actions,
        status_reason_times,
        address: view.node.address.host,
        port: view.node.address.port,
        lag_bytes: view.observed.lag_bytes,
        lag: view.observed.lag_bytes.map(|bytes| view.observed.lag_unit().convert_bytes(bytes)),
        lag_unit: view.observed.lag_unit().into(),
        lag_seconds: view.observed.lag_seconds,
        position: view.observed.position.map(|p| p.text),
        connections: view.observed.connections,
        limits: view.limits,
        created_at: view.node.created_at,
        observed_at: view.observed.at,
    }
}

/// Unverified data is not `running`, so that a client that knows only this field waits for it.
fn node_status(status: NodeStatus) -> dto::NodeStatus {
    match status {
        NodeStatus::Creating => dto::NodeStatus::Creating,
        NodeStatus::Seeding | NodeStatus::Verifying => dto::NodeStatus::Seeding,
        NodeStatus::Running => dto::NodeStatus::Running,
        NodeStatus::Lagging => dto::NodeStatus::Lagging,
        NodeStatus::Ahead => dto::NodeStatus::Ahead,
        NodeStatus::Stopped => dto::NodeStatus::Stopped,
        NodeStatus::Fenced => dto::NodeStatus::Fenced,
        NodeStatus::Failed => dto::NodeStatus::Failed,
        NodeStatus::Unknown => dto::NodeStatus::Unknown,
    }
}

/// Converts a shard. Its figures come from the last observation of its primary.
fn shard(view: &ClusterView, shard: &Shard) -> dto::Shard {
    let name =
        |id: &NodeId| view.nodes.iter().find(|n| n.node.id == *id).map(|n| n.node.name.clone());
    let observations: Vec<_> = view
        .nodes
        .iter()
        .filter(|n| n.node.id == shard.primary)
        .map(|n| (&n.node, n.observed.clone()))
        .collect();
    let state = shards::primary_state(shard, &observations);
    dto::Shard {
        number: shard.number,
        primary: name(&shard.primary).unwrap_or_default(),
        nodes: shard.nodes.iter().filter_map(name).collect(),
        slots: state.map(|state| state.slots.to_string()),
        slot_count: state.map(|state| state.slots.len() as u32),
        keys: state.map(|state| state.keys),
        memory_bytes: state.map(|state| state.memory_bytes),
        memory_limit_bytes: state.and_then(|state| state.memory_limit_bytes),
    }
}

/// Removes the reasons, notes, warnings and alerts of a cluster for a limited token. Other callers
/// get the cluster unchanged.
pub fn redact_cluster(actor: &Actor, mut cluster: dto::Cluster) -> dto::Cluster {
    if actor.copy_scope.is_none() {
        return cluster;
    }
    cluster.allow_list.iter_mut().for_each(|entry| entry.note.clear());
    for node in &mut cluster.nodes {
        (node.status_reason, node.status_reason_actions, node.status_reason_times) =
            Default::default();
    }
    dto::Cluster {
        status_reason: None,
        status_reason_actions: vec![],
        status_reason_times: vec![],
        status_alert_kinds: vec![],
        last_maintenance: None,
        host_failover: None,
        warnings: vec![],
        warning_messages: vec![],
        notes: vec![],
        note_messages: vec![],
        alerts: vec![],
        ..cluster
    }
}
