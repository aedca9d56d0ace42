//! Makes the loss of a host one message. The alert `host_unreachable` says what the loss has cost,
//! and the alerts that the loss causes *hold* their notifications.

use crate::{
    clusters::topology::Topology, monitoring::doctor::format_names, nodes::leader::spans_hosts,
};
use mainstay_model::{
    ActionKind, HostId, Message, ProjectId, StorageId, Time,
    alert::{Alert, AlertCondition, AlertKind, Hold},
    cluster::{Cluster, DesiredState},
    fleet::Host,
    node::Node,
    write_loss::WriteLoss,
};
use std::collections::BTreeMap;

/// The alerts that the loss of a host can cause.
pub const CONSEQUENCES: [AlertKind; 13] = [
    AlertKind::BackupFailed,
    AlertKind::BackupOverdue,
    AlertKind::ControlPlaneAtRisk,
    AlertKind::EtcdUnwell,
    AlertKind::LogBehind,
    AlertKind::NodeDown,
    AlertKind::OffsiteBehind,
    AlertKind::PrimaryLost,
    AlertKind::ReplicationLag,
    AlertKind::SingleCopy,
    AlertKind::StorageUnwell,
    AlertKind::TooFewCopies,
    AlertKind::WritesBlocked,
];

/// How long a notification stays held after the host's alert has ended, so that nodes can rejoin.
pub const RECOVERY_MINUTES: i64 = 10;
/// How long a notification waits at most to learn whether a host is lost.
const UNDECIDED_SECONDS: f64 = 60.0;
/// The alert `writes_blocked` comes up to this long after the host's alert has reported the same.
const BLOCKED_DELAY_SECONDS: i64 = 30;
/// How many different costs a message lists.
const COSTS_SHOWN: usize = 8;

/// What the loss of a host means for a cluster, the worst first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cost {
    NoPrimary,
    WritesBlocked,
    /// A replica took over, and this clause says which writes may be missing.
    LostWrites(String),
    FailedOver,
    /// The engine decides by itself whether it can go on without the node.
    LostMember,
    SingleCopy,
    LostReplica,
}

impl Cost {
    fn describe(&self) -> String {
        match self {
            Cost::NoPrimary => "the primary is on that host, and no replica has taken over".into(),
            Cost::WritesBlocked => "writes are blocked".into(),
            Cost::LostWrites(clause) => format!("a replica took over, and {clause}"),
            Cost::FailedOver => format!("a replica took over, and {}", WriteLoss::Nothing.clause()),
            Cost::LostMember => "a node is missing, so check that the others serve".into(),
            Cost::SingleCopy => "a replica is missing, and new writes are on one host only".into(),
            Cost::LostReplica => "a replica is missing".into(),
        }
    }
}

/// The object of a host's alert in one project.
pub fn alert_object(project: &ProjectId, host: &HostId) -> String {
    format!("{project}:{host}")
}

/// Returns `None` for a cluster that is not meant to run. `open` has the cluster's open alerts, and
/// `is_blocked` comes from its failover forecast.
pub fn cost(host: &Host, topology: &Topology, open: &[&Alert], is_blocked: bool) -> Option<Cost> {
    let cluster = &topology.cluster;
    if cluster.desired_state != DesiredState::Running {
        return None;
    }
    let is_lost = |node: &&Node| node.host == host.id_unless_first();
    let was_replaced = |node: &&Node| {
        open.iter().any(|alert| alert.condition.is_about(AlertKind::PrimaryLost, node.id.as_str()))
    };
    let replaced = topology.nodes.iter().filter(is_lost).find(was_replaced);
    let others = topology.primary_first().filter(|node| !is_lost(node));
    let has_lost_primary = topology.primaries().any(|node| is_lost(&node));
    Some(match replaced.map(|node| cluster.setup.loss_of_replaced(&node.id)) {
        _ if has_lost_primary && !cluster.is_multi_primary() => Cost::NoPrimary,
        Some(Some(WriteLoss::Nothing)) if !is_blocked => Cost::FailedOver,
        Some(Some(loss)) if *loss != WriteLoss::Nothing => Cost::LostWrites(loss.clause()),
        _ if is_blocked => Cost::WritesBlocked,
        Some(_) => Cost::LostWrites("the last writes may be missing".into()),
        None if cluster.has_own_failover() => Cost::LostMember,
        None if spans_hosts(others) => Cost::LostReplica,
        None => Cost::SingleCopy,
    })
}

/// The sentence of the host's alert: what the loss has cost these clusters, and the next step.
/// `notes` are sentences about the installation as a whole.
pub fn describe(host: &str, costs: &[(&Cluster, Cost)], notes: &[String]) -> Message {
    let mut names_by_cost = BTreeMap::<&Cost, Vec<&str>>::new();
    for (cluster, cost) in costs {
        names_by_cost.entry(cost).or_default().push(cluster.name.as_str());
    }
    let mut sentences = vec![Message::from(format!("host {host} does not answer"))];
    for (cost, names) in names_by_cost.iter_mut().take(COSTS_SHOWN) {
        names.sort_unstable();
        let noun = if names.len() == 1 { "Cluster" } else { "Clusters" };
        let mut sentence =
            Message::from(format!("{noun} {}: {}", format_names(names), cost.describe()));
        if matches!(cost, Cost::NoPrimary | Cost::WritesBlocked) {
            let repair = ActionKind::RepairCluster.on(names[0]);
            let text = format!("{}; run {repair}", sentence.text);
            sentence = Message::new(text, [repair]);
        }
        sentences.push(sentence);
    }
    if names_by_cost.len() > COSTS_SHOWN {
        sentences.push("More clusters are affected; see `mainstay alert list`".into());
    }
    sentences.extend(notes.iter().map(Message::from));
    let show = ActionKind::ShowHost.target(host);
    let remove = ActionKind::RemoveGoneHost.target(host);
    let advice =
        format!("Bring the host back; see {show}. If it is permanently lost, run {remove}");
    sentences.push(Message::new(advice, [show, remove]));
    Message::join(&sentences, ". ")
}

/// What a host has besides nodes.
pub struct Duties {
    pub is_etcd_member: bool,
    /// The storages in its data directory.
    pub storages: Vec<StorageId>,
}

/// Whether the loss of this host would explain the condition. `topology` is the condition's cluster.
pub fn would_explain(
    host: &Host,
    duties: &Duties,
    condition: &AlertCondition,
    topology: Option<&Topology>,
) -> bool {
    let is_on_host = |node: &Node| node.host == host.id_unless_first();
    match (condition.kind, topology) {
        (AlertKind::EtcdUnwell, _) => duties.is_etcd_member,
        (AlertKind::ControlPlaneAtRisk, _) => duties.is_etcd_member || host.standby,
        (AlertKind::StorageUnwell, _) => {
            duties.storages.iter().any(|id| id.as_str() == condition.object)
        }
        (_, None) => false,
        (AlertKind::NodeDown | AlertKind::PrimaryLost, Some(topology))
            if condition.object_kind == "node" =>
        {
            topology.nodes.iter().any(|n| is_on_host(n) && n.id.as_str() == condition.object)
        }
        (
            AlertKind::SingleCopy | AlertKind::TooFewCopies | AlertKind::WritesBlocked,
            Some(topology),
        ) => topology.nodes.iter().any(is_on_host),
        (_, Some(topology)) => topology.primaries().any(is_on_host),
    }
}

/// A host whose loss would explain an alert.
pub struct Suspect<'a> {
    pub answered_at: Option<Time>,
    /// The host's open alert in the same project.
    pub alert: Option<&'a Alert>,
}

/// Decides about a held notification. `None` means that it is sent now.
pub fn decide_hold(alert: &Alert, suspects: &[Suspect], now: Time) -> Option<Hold> {
    let mut host_alerts = suspects.iter().filter_map(|suspect| suspect.alert);
    if let Some(cause) = host_alerts.find(|cause| is_reported_by(alert, cause)) {
        return Some(Hold::CausedBy(cause.id.clone()));
    }
    let may_be_lost =
        |suspect: &Suspect| suspect.alert.is_none() && suspect.answered_at <= Some(alert.raised_at);
    let is_recent = now.seconds_since(alert.raised_at).abs() < UNDECIDED_SECONDS;
    (is_recent && suspects.iter().any(may_be_lost)).then_some(Hold::Undecided)
}

/// A failover or blocked writes are news, unless they came in time for the message about the host.
fn is_reported_by(alert: &Alert, host_alert: &Alert) -> bool {
    match alert.condition.kind {
        AlertKind::PrimaryLost => alert.raised_at <= host_alert.raised_at,
        AlertKind::WritesBlocked => {
            alert.raised_at <= host_alert.raised_at.plus_seconds(BLOCKED_DELAY_SECONDS)
        }
        _ => true,
    }
}

/// Whether the alerts that a host's loss has caused still hold their notifications.
pub fn is_still_holding(host_alert: &Alert, now: Time) -> bool {
    host_alert.cleared_at.is_none_or(|at| now < at.plus_seconds(RECOVERY_MINUTES * 60))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitoring::health::tests::{at, cluster, raised_at};
    use AlertKind::{HostUnreachable, NodeDown, PrimaryLost, WritesBlocked};

    #[test]
    fn a_notification_is_held_only_while_a_lost_host_may_explain_it() {
        let shop = cluster("running", None);
        let alert = |kind, seconds| {
            raised_at(AlertCondition::for_cluster(&shop, kind, "a problem"), at(seconds))
        };
        let host_alert = alert(HostUnreachable, 100);
        let lost = || vec![Suspect { answered_at: Some(at(85)), alert: Some(&host_alert) }];
        let heard_at = |seconds| vec![Suspect { answered_at: Some(at(seconds)), alert: None }];
        let caused = || Some(Hold::CausedBy(host_alert.id.clone()));
        for (case, alert, suspects, now, expected) in [
            ("no host is involved", alert(NodeDown, 92), vec![], 92, None),
            ("the host answers", alert(PrimaryLost, 92), heard_at(93), 93, None),
            ("not known yet", alert(PrimaryLost, 92), heard_at(85), 99, Some(Hold::Undecided)),
            ("never known", alert(PrimaryLost, 92), heard_at(85), 152, None),
            ("the failover is in the message", alert(PrimaryLost, 92), lost(), 100, caused()),
            ("a later failover", alert(PrimaryLost, 101), lost(), 101, None),
            ("writes are blocked at once", alert(WritesBlocked, 110), lost(), 110, caused()),
            ("writes are blocked later", alert(WritesBlocked, 900), lost(), 900, None),
            ("its node is down", alert(NodeDown, 900), lost(), 900, caused()),
        ] {
            assert_eq!(decide_hold(&alert, &suspects, at(now)), expected, "{case}");
        }
    }

    #[test]
    fn the_message_has_the_worst_cost_first_and_the_next_step_last() {
        let shop = cluster("running", None);
        let costs =
            [(&shop, Cost::FailedOver), (&shop, Cost::NoPrimary), (&shop, Cost::FailedOver)];
        let message = describe("db2", &costs, &["The control plane runs on host db1".into()]);
        assert_eq!(
            message.text,
            "host db2 does not answer. Cluster shop: the primary is on that host, and no replica \
             has taken over; run `mainstay cluster repair shop`. Clusters shop, shop: a replica \
             took over, and no acknowledged write was lost. The control plane runs on host db1. \
             Bring the host back; see `mainstay host show db2`. If it is permanently lost, run \
             `mainstay host remove db2 --gone`"
        );
        assert_eq!(message.actions.len(), 3);
    }
}
