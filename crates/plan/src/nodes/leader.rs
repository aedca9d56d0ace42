//! Failover between hosts: where etcd runs, which clusters the agents fail over by themselves, and
//! the status shown to users.
//!
//! The *key* is the cluster's leader record in etcd. Its phase is `Open` while a primary serves. A
//! takeover goes through `Electing`, `Elected` and `Held` (the new primary is being promoted).
//! While the key is *paused*, the control plane decides the roles. *Candidates* are the replicas
//! that may take over.

use mainstay_model::{
    ActionKind, HostId, Message, NodeId, Time,
    cluster::{Cluster, DesiredState},
    election,
    fleet::Host,
    leader::{FailoverTimings, LeaderPhase, LeaderRecord, ReplacedPrimary, ReplicationMode},
    node::{Node, PositionUnit},
    remedy,
    write_loss::WriteLoss,
};
use serde::{Deserialize, Serialize};

/// Chooses three hosts for etcd: current members first, then hosts in different regions. The result
/// is empty if there are fewer than three.
pub fn etcd_members(eligible: &[&Host], current_members: &[HostId]) -> Vec<HostId> {
    let mut chosen: Vec<&Host> = vec![];
    while chosen.len() < 3 {
        let rank = |host: &&&Host| {
            (
                !current_members.contains(&host.id),
                chosen.iter().any(|other| other.region == host.region),
            )
        };
        let Some(next) = eligible.iter().filter(|host| !chosen.contains(host)).min_by_key(rank)
        else {
            return vec![];
        };
        chosen.push(next);
    }
    chosen.into_iter().map(|host| host.id.clone()).collect()
}

/// The cluster's replication mode. `default` applies if none is stored. It is `None` for an engine
/// whose primary cannot wait for a replica, and the mode is then always asynchronous.
pub fn effective_replication(
    cluster: &Cluster,
    default: Option<ReplicationMode>,
) -> ReplicationMode {
    match default.filter(|_| !cluster.has_own_failover()) {
        Some(default) => cluster.setup.replication.unwrap_or(default),
        None => ReplicationMode::Async,
    }
}

/// Whether a write can have a second copy on another host, now or once all nodes are rebuilt.
pub fn spans_hosts<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> bool {
    let mut hosts = nodes.into_iter().map(|node| &node.host);
    hosts.next().is_some_and(|first| hosts.any(|other| other != first))
}

/// Returns why the agents do not fail this cluster over by themselves, or `None` if they do.
pub fn failover_obstacle(cluster: &Cluster, nodes: &[&Node], has_etcd: bool) -> Option<Message> {
    let primary = nodes.iter().find(|node| cluster.primary.as_ref() == Some(&node.id));
    let why = match primary {
        _ if !cluster.auto_failover => "automatic failover is turned off",
        _ if cluster.desired_state != DesiredState::Running => "the cluster is stopped",
        _ if cluster.phase.is_some() => "an operation is working on the cluster",
        _ if cluster.has_own_failover() => "its engine fails over by itself",
        Some(primary) if nodes.iter().any(|node| node.host != primary.host) => {
            return (!has_etcd).then(|| etcd_message("it needs three hosts that have etcd"));
        }
        _ => "no replica with all data is on another host",
    };
    Some(why.into())
}

fn etcd_message(problem: &str) -> Message {
    let show = ActionKind::ShowCoordination.action();
    Message::new(format!("{problem}; see {show}"), [show])
}

/// What happens if the primary's host is lost now.
#[derive(Debug, Clone, PartialEq)]
pub struct FailoverForecast {
    pub replication: ReplicationMode,
    /// The mode in which the primary works now, if that is known.
    pub in_force: Option<ReplicationMode>,
    pub is_ready: bool,
    pub sentence: Message,
    /// For each node but the primary: its name, whether it can take over, and why.
    pub nodes: Vec<(String, bool, Message)>,
    /// The cluster accepts no writes, and `sentence` says why.
    pub is_blocked: bool,
    /// The takeover that is under way, or else the last one.
    pub takeover: Option<Takeover>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Takeover {
    pub epoch: u64,
    /// When it was recorded. `None` while it is under way.
    pub at: Option<Time>,
    pub from: String,
    pub to: Option<String>,
    pub timeline: Option<FailoverTimings>,
    pub lost: Option<String>,
}

impl Takeover {
    /// The steps of the takeover, each with its seconds once it has ended.
    pub fn steps(&self) -> [(&'static str, Option<f64>); 3] {
        let seconds = |part: fn(FailoverTimings) -> Option<u64>| {
            self.timeline.and_then(part).map(|ms| ms as f64 / 1000.0)
        };
        [
            (
                "Wait until the old primary cannot accept writes",
                seconds(|timeline| Some(timeline.noticed_ms)),
            ),
            ("Choose the replica with the most data", seconds(|timeline| timeline.chosen_ms)),
            ("Promote the replica", seconds(|timeline| timeline.promoted_ms)),
        ]
    }
}

/// Whether the election has given the role back to the old primary, which does not serve yet.
fn is_role_returned(facts: &LeaderFacts, key: &LeaderRecord) -> bool {
    matches!(key.phase, LeaderPhase::Elected | LeaderPhase::Held)
        && facts.cluster.primary.as_ref() == Some(&key.node)
        && facts.last.is_none_or(|last| last.epoch != key.epoch)
}

/// The takeover that the key shows as under way, if any.
fn running_takeover(facts: &LeaderFacts) -> Option<Takeover> {
    let key = facts.key.filter(|key| !key.paused && key.phase != LeaderPhase::Open)?;
    if is_role_returned(facts, key) {
        return None;
    }
    let name = |id: &NodeId| {
        facts.nodes.iter().find(|(node, _)| node.id == *id).map(|(node, _)| node.name.clone())
    };
    // In the phase `Held`, the old primary is the latest entry of `replaced`.
    let old = key
        .replaced
        .last()
        .filter(|_| key.phase == LeaderPhase::Held)
        .map_or(&key.last_primary, |replaced| &replaced.node);
    let to =
        name(&key.node).filter(|_| matches!(key.phase, LeaderPhase::Elected | LeaderPhase::Held));
    Some(Takeover {
        epoch: key.epoch,
        at: None,
        from: name(old)?,
        to,
        timeline: key.timings,
        lost: None,
    })
}

/// Why the cluster accepts no writes though its primary's host answers, and what to do.
fn write_block_reason(facts: &LeaderFacts) -> Option<Message> {
    let key = facts.key.filter(|key| !key.paused);
    // Find the primary. Without an active key, only one that waits for a replica can be blocked.
    let id = match key {
        Some(key) => (key.phase == LeaderPhase::Open).then_some(&key.last_primary)?,
        None => facts.cluster.primary.as_ref().filter(|_| facts.waits == Some(true))?,
    };
    let (primary, _) = facts.nodes.iter().find(|(node, answers)| node.id == *id && *answers)?;
    let can_confirm = |(node, answers): &(&Node, bool)| {
        *answers
            && node.phase.is_none()
            && node.host != primary.host
            && !facts.disconnected.contains(&node.id)
    };
    let name = &facts.cluster.name;
    let has_silent_candidate = facts.nodes.iter().any(|(node, answers)| {
        key.is_some_and(|key| key.candidates.contains(&node.id)) && !answers
    });
    if facts.etcd_answers == Some(false) && has_silent_candidate {
        let hint = remedy::repair_hint(name.as_str());
        let sentence = format!(
            "the primary of {name} was stopped, because it reaches neither etcd nor the hosts \
             of all replicas. It starts by itself when one of these hosts is back; {hint}"
        );
        return Some(Message::new(sentence, hint.actions));
    }
    let is_strict = key.map_or(facts.replication, |key| key.replication) == ReplicationMode::Strict;
    (is_strict && !facts.nodes.iter().any(can_confirm)).then(|| {
        let add = ActionKind::AddNode.on(name);
        let sync = ActionKind::UseSyncReplication.on(name);
        let sentence = format!(
            "writes are waiting, because no replica on another host can confirm them; add one \
             with {add}, or run {sync}"
        );
        Message::new(sentence, [add, sync])
    })
}

pub struct LeaderFacts<'a> {
    pub cluster: &'a Cluster,
    /// The nodes, each with whether its host answers.
    pub nodes: &'a [(&'a Node, bool)],
    pub replication: ReplicationMode,
    /// Whether the primary waits for a replica, if that is known.
    pub waits: Option<bool>,
    pub key: Option<&'a LeaderRecord>,
    /// `None` without an etcd.
    pub etcd_answers: Option<bool>,
    /// For each member of Mainstay's own etcd: whether it answers, and is not on the primary's host.
    pub etcd_survivors: &'a [bool],
    /// Replicas that are known not to follow a primary that runs.
    pub disconnected: &'a [NodeId],
    /// Replicas that have stopped applying changes.
    pub broken: &'a [NodeId],
    /// Nodes whose server is known not to run.
    pub down: &'a [NodeId],
    /// The last takeover that has ended.
    pub last: Option<&'a Takeover>,
}

/// Returns why the agents' election would have no winner, if so.
fn election_obstacle(facts: &LeaderFacts, key: &LeaderRecord) -> Option<&'static str> {
    let is_reachable =
        |id: &NodeId| facts.nodes.iter().any(|(node, answers)| node.id == *id && *answers);
    let would_answer =
        |id: &NodeId| is_reachable(id) && !facts.broken.contains(id) && !facts.down.contains(id);
    if election::would_have_winner(key, would_answer) {
        None
    } else if !key.allows_takeover() || key.candidates.iter().all(|id| facts.broken.contains(id)) {
        Some("no replica on another host is up to date")
    } else if !key.candidates.iter().all(is_reachable) {
        Some("the host of a replica does not answer")
    } else {
        Some("a replica that may have the latest writes is down, or has stopped applying changes")
    }
}

/// Returns why no replica could take over now, if so.
fn takeover_obstacle(facts: &LeaderFacts) -> Option<Message> {
    let complete_nodes: Vec<&Node> =
        facts.nodes.iter().map(|(node, _)| *node).filter(|node| node.phase.is_none()).collect();
    match (
        failover_obstacle(facts.cluster, &complete_nodes, facts.etcd_answers.is_some()),
        facts.key.filter(|key| !key.paused),
    ) {
        (Some(why), _) => Some(why),
        _ if facts.etcd_answers == Some(false) => Some(etcd_message("etcd does not answer")),
        (_, None) => Some(
            "failover is paused during an operation and for some seconds after it, or until \
             the primary answers"
                .into(),
        ),
        (_, Some(key)) if is_role_returned(facts, key) => Some(
            "the primary is down, and keeps its role because no replica is known to have its writes"
                .into(),
        ),
        (_, Some(key)) if key.phase != LeaderPhase::Open => {
            Some("a failover is under way, or waits for a host that does not answer".into())
        }
        (_, Some(key)) if let Some(why) = election_obstacle(facts, key) => Some(why.into()),
        _ if !keeps_majority(facts.etcd_survivors) => {
            Some(etcd_message("etcd would have no majority without that host"))
        }
        _ => None,
    }
}

/// A user's own etcd has no members on the hosts, so the loss of a host does not affect it.
fn keeps_majority(survivors: &[bool]) -> bool {
    let votes = survivors.iter().filter(|survives| **survives).count();
    survivors.is_empty() || votes * 2 > survivors.len()
}

/// Forecasts what happens if the primary's host is lost now.
pub fn forecast_failover(facts: &LeaderFacts) -> FailoverForecast {
    let obstacle = takeover_obstacle(facts);
    let primary_host = facts
        .nodes
        .iter()
        .find(|(node, _)| facts.cluster.primary.as_ref() == Some(&node.id))
        .map(|(node, _)| &node.host);
    let node_forecast = |(node, answers): &(&Node, bool)| {
        let rebuild = |problem: &str| {
            let resync = ActionKind::Resync.on(&facts.cluster.name).target(&node.name).short();
            Some(Message::new(format!("{problem}; rebuild it with {resync}"), [resync]))
        };
        let why = match &obstacle {
            _ if node.is_fenced() => rebuild("it is fenced"),
            _ if node.phase.is_some() => Some("it does not have all data yet".into()),
            _ if Some(&node.host) == primary_host => {
                Some("it is on the host of the primary".into())
            }
            _ if !answers => Some("its host does not answer".into()),
            _ if facts.broken.contains(&node.id) => rebuild("it has stopped applying changes"),
            _ if facts.down.contains(&node.id) && obstacle.is_none() => Some("it is down".into()),
            None if facts.key.is_some_and(|key| !key.candidates.contains(&node.id)) => {
                Some("it is not connected to the primary, or is behind".into())
            }
            other => other.clone(),
        };
        (
            node.name.clone(),
            why.is_none(),
            why.unwrap_or_else(|| "it is connected to the primary and on another host".into()),
        )
    };
    let sentence = match (&obstacle, facts.replication) {
        (Some(why), _) => {
            let sentence = format!(
                "no replica takes over by itself if the host of the primary is lost: {why}"
            );
            Message::new(sentence, why.actions.clone())
        }
        (None, ReplicationMode::Async) => {
            "a replica takes over if the host of the primary is lost; the last writes may be lost"
                .into()
        }
        (None, _) => {
            "a replica takes over if the host of the primary is lost; no acknowledged write is lost"
                .into()
        }
    };
    let nodes = facts
        .nodes
        .iter()
        .filter(|(node, _)| facts.cluster.primary.as_ref() != Some(&node.id))
        .map(node_forecast)
        .collect();
    let blockage = write_block_reason(facts);
    let takeover = running_takeover(facts).or_else(|| facts.last.cloned());
    let is_ready = obstacle.is_none() && blockage.is_none();
    let is_blocked = blockage.is_some();
    FailoverForecast {
        in_force: mode_in_force(facts),
        replication: facts.replication,
        is_ready,
        sentence: blockage.unwrap_or(sentence),
        nodes,
        is_blocked,
        takeover,
    }
}

/// The mode in which the primary works, judged by whether it waits for a replica. If that is
/// unknown, the result is `None`, unless the configured mode is asynchronous.
fn mode_in_force(facts: &LeaderFacts) -> Option<ReplicationMode> {
    match (facts.replication, facts.waits) {
        (ReplicationMode::Async, None) | (_, Some(false)) => Some(ReplicationMode::Async),
        (ReplicationMode::Async, Some(true)) => Some(ReplicationMode::Sync),
        (mode, Some(true)) => Some(mode),
        (_, None) => None,
    }
}

/// The acknowledged writes that a takeover from the primary `replaced` may have lost.
pub fn write_loss(replaced: &ReplacedPrimary, unit: PositionUnit) -> WriteLoss {
    replaced.lost_bytes.map_or(WriteLoss::Nothing, |bytes| {
        let ahead = (bytes > 0).then(|| unit.format_amount(bytes));
        WriteLoss::unknown(ahead, "after the old primary's last sign of life")
    })
}

/// The sentence after a takeover.
pub fn describe_takeover(cluster: &str, old: &str, new: &str, lost: &str) -> String {
    format!(
        "{old} or its host failed; {new} is now the primary of {cluster}. {lost}. {old} is fenced. It becomes a replica when its host \
         answers and has room for a second copy; writes that only it has are kept aside for at least 3 days"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{ClusterId, ProjectId};
    use serde_json::json;

    /// Forecasts for three nodes on three hosts, the first of which is the primary.
    fn forecast_with(
        replication: ReplicationMode,
        change: impl FnOnce(&mut LeaderRecord, &mut Vec<NodeId>, &mut Vec<NodeId>),
    ) -> FailoverForecast {
        let id = ClusterId::new();
        let address = json!({ "host": "127.0.0.1", "port": 1 });
        let nodes: [Node; 3] = [1, 2, 3].map(|number| {
            let node = json!({
                "id": NodeId::new(), "cluster": id, "name": format!("shop-{number}"),
                "number": number, "host": HostId::new(), "address": address, "created_at": Time(0),
            });
            serde_json::from_value(node).unwrap()
        });
        let cluster = json!({
            "id": id, "project": ProjectId::new(), "name": "shop", "engine": "ledger",
            "version": "1", "mode": "primary-replica", "wanted": "running", "protected": false,
            "auto_failover": true, "settings": {}, "allow_list": [], "read_write": address,
            "next_node": 4, "generation": 1, "created_at": Time(0), "primary": nodes[0].id,
        });
        let cluster: Cluster = serde_json::from_value(cluster).unwrap();
        let mut key = LeaderRecord {
            candidates: nodes[1..].iter().map(|node| node.id.clone()).collect(),
            candidate_has_all_writes: replication != ReplicationMode::Async,
            ..LeaderRecord::with_primary(&nodes[0].id, 1, replication)
        };
        let (mut broken, mut down) = (vec![], vec![]);
        change(&mut key, &mut broken, &mut down);
        forecast_failover(&LeaderFacts {
            cluster: &cluster,
            nodes: &Vec::from_iter(nodes.iter().map(|node| (node, true))),
            replication,
            waits: None,
            key: Some(&key),
            etcd_answers: Some(true),
            etcd_survivors: &[],
            disconnected: &[],
            broken: &broken,
            down: &down,
            last: None,
        })
    }

    #[test]
    fn a_takeover_is_forecast_only_if_the_election_would_have_a_winner() {
        use ReplicationMode::{Async, Sync};
        // Each row has the mode, how many candidates are broken and down, and the forecast.
        for (mode, broken, down, is_ready) in [
            (Sync, 0, 0, true),
            (Sync, 1, 0, false),
            (Sync, 0, 1, false),
            (Async, 1, 0, true),
            (Async, 0, 1, true),
            (Async, 1, 1, false),
        ] {
            let forecast = forecast_with(mode, |key, broken_nodes, down_nodes| {
                broken_nodes.extend(key.candidates.iter().take(broken).cloned());
                down_nodes.extend(key.candidates.iter().rev().take(down).cloned());
            });
            assert_eq!(forecast.is_ready, is_ready, "{mode:?} {broken} {down}");
        }
    }

    #[test]
    fn a_role_that_returns_to_the_primary_is_no_takeover() {
        let forecast =
            forecast_with(ReplicationMode::Sync, |key, _, _| key.phase = LeaderPhase::Held);
        assert_eq!((forecast.takeover, forecast.is_ready), (None, false));
    }

    #[test]
    fn a_takeover_needs_two_of_three_members_of_etcd() {
        for (survivors, expected) in [
            (&[][..], true),
            (&[true, true, true], true),
            (&[false, true, true], true),
            (&[false, true, false], false),
        ] {
            assert_eq!(keeps_majority(survivors), expected, "{survivors:?}");
        }
    }

    #[test]
    fn etcd_keeps_its_members_and_spreads_the_rest() {
        let host = |region: &str| {
            let (id, labels, to_fence, name) = Default::default();
            Host {
                id,
                name,
                address: None,
                listen_address: None,
                ssh: None,
                region: Some(region.into()),
                labels,
                drained: false,
                standby: false,
                member: None,
                to_fence,
                joined_at: Time(0),
            }
        };
        let all = ["eu", "eu", "eu", "us", "asia"].map(host);
        let chosen = |able: usize, now: &[usize]| {
            let now: Vec<_> = now.iter().map(|n| all[*n].id.clone()).collect();
            let members = etcd_members(&all[..able].iter().collect::<Vec<_>>(), &now);
            members
                .iter()
                .map(|id| all.iter().position(|host| host.id == *id).unwrap())
                .collect::<Vec<_>>()
        };
        assert_eq!(
            [chosen(2, &[]), chosen(3, &[]), chosen(5, &[]), chosen(5, &[1, 2])],
            [vec![], vec![0, 1, 2], vec![0, 3, 4], vec![1, 2, 3]]
        );
    }
}
