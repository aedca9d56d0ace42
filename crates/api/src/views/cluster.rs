//! Clusters, their nodes and their alerts in responses.

use super::message::{optional_text, text_list};
use mainstay_api_types as dto;
use mainstay_control::{
    plan::{
        backups::{
            offsite::{self, Offsite},
            pitr::Span,
        },
        clusters::version_notes,
        hosts::placement::shared_hosts,
        nodes::shards,
    },
    requests::{
        backups::pitr,
        clusters::{ClusterView, NodeView, settings},
    },
};
use mainstay_model::{
    ActionKind, Message, NodeId,
    build::{plain_version, split_version},
    cluster::{CopyConfig, PreviousVersion, SocketAddress},
    cluster_copy::VerificationState,
    fleet::Host,
    node::{NodeRole, NodeStatus},
    open_enum::OpenEnum,
    shard::Shard,
};

/// The host of a node whose machine is not ready yet.
const UNKNOWN: &str = "unknown";

pub fn cluster(v: ClusterView, hosts: &[Host]) -> dto::Cluster {
    let has_replica = v.nodes.len() > 1;
    let endpoint = |a: &SocketAddress| dto::Endpoint {
        host: a.host.clone(),
        port: a.port,
        url: v.url_form.with(a),
    };
    let pooling = pooling(&v, endpoint);
    let extra = extra_endpoint(&v);
    let shards = v
        .cluster
        .setup
        .shards
        .iter()
        .filter(|_| v.cluster.deleted_at.is_none())
        .map(|one| shard(&v, one))
        .collect();
    let (warnings, warning_messages) = text_list(warnings(&v, hosts));
    let (notes, note_messages) = text_list(notes(&v));
    let maintenance_window = maintenance_window(&v);
    let last_maintenance = last_maintenance(&v);
    let point_in_time =
        (v.log.keeping.is_some() || !v.log.spans.is_empty()).then(|| point_in_time(v.log));
    let pending_upgrade = v.cluster.pending_upgrade().map(|pending| dto::PendingUpgrade {
        from: plain_version(&pending.from).into(),
        can_finalize: pending.is_rolled_out,
        can_undo: pending.can_return,
    });
    let (status_reason, status_reason_actions, status_reason_times) =
        optional_text(v.status_reason);
    dto::Cluster {
        id: v.cluster.id.to_string(),
        name: v.cluster.name.to_string(),
        project: v.project,
        engine: v.cluster.engine.clone(),
        version: plain_version(&v.cluster.version).into(),
        build: split_version(&v.cluster.version).1.map(Into::into),
        mode: v.cluster.mode.into(),
        mode_label: v.cluster.mode.label(v.votes).into(),
        shards,
        survives_host_loss: v.host_failover.as_ref().is_some_and(|outlook| outlook.is_ready),
        plan: v.cluster.setup.plan.as_ref().map(|plan| plan.name.clone()),
        size: v.cluster.setup.plan,
        maintenance: v.cluster.setup.maintenance.map(|m| dto::Maintenance {
            size: m.size,
            begins_at: v.maintenance_at,
            problem: m.problem,
        }),
        maintenance_window,
        last_maintenance,
        pending_updates: v.pending_updates,
        end_of_life: v.end_of_life,
        copy_of: v.cluster.setup.copy.as_ref().map(|copy| copy.source.to_string()),
        copy: v.cluster.setup.copy.map(cluster_copy),
        status: v.status.into(),
        status_reason,
        status_reason_actions,
        status_reason_times,
        status_alert_kinds: v.status_alert_kinds.into_iter().map(OpenEnum::Known).collect(),
        protected: v.cluster.protected,
        auto_failover: v.cluster.auto_failover,
        host_failover: v.host_failover.map(host_failover),
        pooling,
        endpoints: dto::Endpoints {
            read_write: endpoint(&v.shared_address.apply_to(&v.cluster.read_write)),
            read_only: v
                .cluster
                .read_only
                .as_ref()
                .filter(|_| has_replica)
                .map(|a| endpoint(&v.shared_address.apply_to(a))),
            nodes: v
                .nodes
                .iter()
                .filter_map(|n| v.cluster.setup.node_endpoints.get(&n.node.name))
                .map(endpoint)
                .collect(),
            extra,
        },
        attached: v.cluster.setup.attached,
        nodes: v
            .nodes
            .into_iter()
            .filter(|_| !v.cluster.setup.attached)
            .map(|n| node(n, hosts))
            .collect(),
        allow_list: v.cluster.allow_list,
        require_tls: v.cluster.setup.require_tls,
        created_at: v.cluster.created_at,
        deleted_at: v.cluster.deleted_at,
        in_recycle_bin: v.cluster.bin.is_some(),
        deleted_until: v.cluster.bin.and_then(|b| b.until),
        recoverability: recoverability(v.recoverability),
        offsite: offsite_restore_point(&v.offsite),
        storages: v.storages,
        point_in_time,
        previous_version: v.cluster.setup.previous_version.map(previous_version),
        pending_upgrade,
        warnings,
        warning_messages,
        notes,
        note_messages,
        alerts: v.alerts.into_iter().map(alert).collect(),
        remedies: vec![],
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
    v: &ClusterView,
    endpoint: impl Fn(&SocketAddress) -> dto::Endpoint,
) -> Option<dto::Pooling> {
    let p = v.cluster.setup.pooling.as_ref().filter(|_| v.cluster.deleted_at.is_none())?;
    let endpoint = endpoint(&v.shared_address.apply_to(&p.route.listen));
    Some(dto::Pooling {
        mode: p.mode.into(),
        size: p.size,
        endpoint,
        problem: v.pooler_problem.clone(),
    })
}

fn extra_endpoint(v: &ClusterView) -> Option<dto::ExtraEndpoint> {
    let (title, form) = v.extra_endpoint.as_ref().filter(|_| v.cluster.deleted_at.is_none())?;
    let endpoint = v.cluster.extra_endpoint().map(|address| {
        let address = v.shared_address.apply_to(&address);
        dto::Endpoint { url: form.with(&address), host: address.host, port: address.port }
    });
    Some(dto::ExtraEndpoint { title: title.clone(), endpoint })
}

fn maintenance_window(v: &ClusterView) -> Option<dto::MaintenanceWindow> {
    let wanted =
        v.cluster.setup.maintenance_window.as_ref().filter(|_| v.cluster.deleted_at.is_none())?;
    Some(dto::MaintenanceWindow {
        window: wanted.window.to_string(),
        time_zone: wanted.window.begins.time_zone.clone(),
        auto_upgrade: wanted.auto_upgrade,
        weekly_restart: wanted.weekly_restart,
        next_begins_at: v.next_window.map(|span| span.begins),
        next_ends_at: v.next_window.map(|span| span.ends),
    })
}

fn last_maintenance(v: &ClusterView) -> Option<dto::LastMaintenance> {
    let last = v.cluster.setup.maintenance_log.as_ref()?.last.as_ref()?;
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
        sentence: offsite::sentence(offsite),
    }
}

fn recoverability(
    r: mainstay_control::plan::backups::recoverability::Recoverability,
) -> dto::Recoverability {
    dto::Recoverability {
        to: r.to,
        copies_verified: r.copies_verified,
        copies: r.copies,
        last_drill_at: r.last_drill_at,
        last_drill_seconds: r.last_drill_seconds,
        contents: r.contents,
        sentence: r.sentence,
        three_two_one: r.three_two_one,
    }
}

fn host_failover(
    outlook: mainstay_control::plan::nodes::leader::FailoverForecast,
) -> dto::HostFailover {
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

fn timeline(t: mainstay_control::plan::nodes::leader::Takeover) -> dto::FailoverTimeline {
    let steps =
        t.steps().map(|(title, seconds)| dto::FailoverStep { title: title.into(), seconds }).into();
    dto::FailoverTimeline {
        under_way: t.at.is_none(),
        at: t.at,
        from: t.from,
        to: t.to,
        steps,
        lost: t.lost,
    }
}

fn previous_version(old: PreviousVersion) -> dto::PreviousVersion {
    dto::PreviousVersion {
        version: plain_version(&old.release.version).into(),
        data_as_of: old.since,
        kept_until: old.until,
    }
}

pub fn gap(s: Span) -> dto::Gap {
    dto::Gap { from: s.from, to: s.to }
}

pub fn point_in_time(v: pitr::View) -> dto::PointInTime {
    let window = v.window();
    let gaps = v.gaps();
    let place = |p: pitr::PlaceView| dto::LogStorage {
        storage: p.storage_name,
        to: p.to,
        trouble: p.trouble,
    };
    dto::PointInTime {
        on: v.keeping.is_some(),
        keep_days: v.keeping.map(|k| k.keep_days),
        from: window.map(|w| w.from),
        to: window.map(|w| w.to),
        gaps: gaps.into_iter().map(gap).collect(),
        storages: v.places.into_iter().map(place).collect(),
        waiting: v.waiting,
        trouble: v.trouble,
        breaks: v
            .breaks
            .into_iter()
            .map(|b| dto::LogBreak { at: b.at, sentence: b.sentence })
            .collect(),
    }
}

pub fn alert(a: mainstay_model::alert::Alert) -> dto::Alert {
    let c = a.condition;
    let Message { text: sentence, actions, times } = c.message().with_times();
    dto::Alert {
        id: a.id.to_string(),
        kind: OpenEnum::Known(c.kind),
        state: if a.cleared_at.is_some() { "cleared".into() } else { "open".into() },
        object_kind: c.object_kind,
        object: c.object,
        object_name: c.object_name,
        cluster: c.cluster_name,
        sentence,
        actions,
        times,
        raised_at: a.raised_at,
        acknowledged_at: a.acknowledged_at,
        acknowledged_by: a.acknowledged_by,
        cleared_at: a.cleared_at,
        remedies: vec![],
        manual_path: Some(mainstay_model::manual::alert_path(c.kind)),
    }
}

/// Without the warnings that most clusters share, which `GET /doctor` groups.
fn notes(v: &ClusterView) -> Vec<Message> {
    let unscheduled = version_notes::unscheduled(&v.cluster);
    own_warnings(v).into_iter().filter(|warning| unscheduled.as_ref() != Some(warning)).collect()
}

fn own_warnings(v: &ClusterView) -> Vec<Message> {
    let mut out = v.retention_warnings.clone();
    if v.cluster.deleted_at.is_some() {
        return out;
    }
    let waiting =
        v.nodes.iter().find(|n| n.role == NodeRole::Primary).map(|n| &n.observed.pending_settings);
    out.extend(settings::notes(&v.cluster, waiting.map_or(&[][..], |w| &w[..])));
    out.extend(v.notes.iter().cloned());
    out
}

fn warnings(v: &ClusterView, hosts: &[Host]) -> Vec<Message> {
    let mut out = own_warnings(v);
    if v.cluster.deleted_at.is_some() {
        return out;
    }
    let on: Vec<&str> = v.nodes.iter().map(|n| host_name(&n.node, hosts)).collect();
    // Nodes of different shards are meant to share hosts.
    out.extend(shared_hosts(&on).map(Message::from).filter(|_| {
        !on.contains(&UNKNOWN) && (!v.cluster.is_sharded() || on.iter().all(|host| *host == on[0]))
    }));
    if v.cluster.is_open_to_all() {
        let allow = ActionKind::ChangeAllowList.on(&v.cluster.name).short();
        let warning =
            format!("any IP address can connect to the endpoint; restrict access with {allow}");
        out.push(Message::new(warning, [allow]));
    }
    out
}

pub(crate) fn host_name<'a>(node: &mainstay_model::node::Node, hosts: &'a [Host]) -> &'a str {
    hosts.iter().find(|host| host.id_unless_first() == node.host).map_or(UNKNOWN, |host| &host.name)
}

pub fn node(v: NodeView, hosts: &[Host]) -> dto::Node {
    let (status_reason, status_reason_actions, status_reason_times) =
        optional_text(v.status_reason);
    dto::Node {
        host: host_name(&v.node, hosts).into(),
        size: v.size,
        id: v.node.id.to_string(),
        name: v.node.name,
        role: v.role.into(),
        shard: v.shard,
        receives_clients: v.receives_clients,
        status: node_status(v.status).into(),
        verifying: v.status == NodeStatus::Verifying,
        status_reason,
        status_reason_actions,
        status_reason_times,
        address: v.node.address.host,
        port: v.node.address.port,
        lag_bytes: v.observed.lag_bytes,
        lag: v.observed.lag_bytes.map(|bytes| v.observed.lag_unit().convert_bytes(bytes)),
        lag_unit: v.observed.lag_unit().into(),
        lag_seconds: v.observed.lag_seconds,
        position: v.observed.position.map(|p| p.text),
        connections: v.observed.connections,
        limits: v.limits,
        created_at: v.node.created_at,
        observed_at: v.observed.at,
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

fn shard(v: &ClusterView, shard: &Shard) -> dto::Shard {
    let name = |id: &NodeId| v.nodes.iter().find(|n| n.node.id == *id).map(|n| n.node.name.clone());
    let looks: Vec<_> = v
        .nodes
        .iter()
        .filter(|n| n.node.id == shard.primary)
        .map(|n| (&n.node, n.observed.clone()))
        .collect();
    let state = shards::state(shard, &looks);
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
