use super::*;
use crate::monitoring::health::tests::{at, cluster, node};
use crate::nodes::safe_to_destroy::Coverage;
use EngineState::{Crashed, Ready, Starting, Stopped, Unknown};
use mainstay_model::{
    BackupId, OperationId,
    cluster::{Cluster, ClusterStatus},
    node::Node,
};
use mainstay_model::{
    cluster::ClusterMode,
    node::{EngineState, NodeRole, NodeStatus, WalPosition},
    node_limit::{LimitEffect, LimitName, NodeLimit},
};
use mainstay_operations::AllowedActions;

/// A cluster whose first node is the primary, with one backup.
struct Case {
    cluster: Cluster,
    nodes: Vec<(Node, NodeObservation)>,
    silent: Option<usize>,
    unhealthy_for: i64,
    holder: Option<(bool, AllowedActions)>,
    is_rolling_back: bool,
    only_starts: bool,
    votes: bool,
    delays_writes: bool,
    full_disk: Option<DiskStatus>,
}

const ALL: AllowedActions = AllowedActions {
    may_cancel: true,
    may_retry: true,
    may_abandon: true,
    is_preemptible: true,
    is_diverged: false,
};

fn case(states: &[EngineState]) -> Case {
    let one = |(n, state): (usize, &EngineState)| {
        let made = node(if n == 0 { NodeRole::Primary } else { NodeRole::Replica }, None, *state);
        let link_up = (n > 0).then_some(states[0] == Ready);
        let seen = NodeObservation {
            link_up,
            position: Some(WalPosition::from_bytes("h", "", 9)),
            ..made.seen
        };
        (Node { name: format!("n{}", n + 1), ..made.node }, seen)
    };
    let nodes: Vec<_> = states.iter().enumerate().map(one).collect();
    let cluster = Cluster {
        primary: Some(nodes[0].0.id.clone()),
        mode: ClusterMode::PrimaryReplica,
        ..cluster("running", None)
    };
    Case {
        cluster,
        nodes,
        silent: None,
        unhealthy_for: 100,
        holder: None,
        is_rolling_back: false,
        only_starts: false,
        votes: false,
        delays_writes: false,
        full_disk: None,
    }
}

impl Case {
    fn with(mut self, change: impl FnOnce(&mut Case)) -> Case {
        change(&mut self);
        self
    }

    /// Each remedy as its action, its node or host, and a mark for its loss.
    fn remedies(&self) -> String {
        let node = |n: usize| NodeFacts {
            node: &self.nodes[n].0,
            seen: self.nodes[n].1.clone(),
            coverage: if n == 0 || self.nodes[n].1.is_ahead {
                Coverage::Unknown(String::new())
            } else {
                Coverage::Covered
            },
            silent_host: (self.silent == Some(n))
                .then(|| UnreachableHost { name: "h".into(), has_other_data: false }),
            unhealthy_since: Some(at(100 - self.unhealthy_for)),
            last_position: Some((WalPosition::from_bytes("h", "", 9), at(0))),
        };
        let holder = |(is_stuck, choices)| LockingOperation {
            id: OperationId::new(),
            name: "resize".into(),
            is_stuck,
            is_rolling_back: self.is_rolling_back,
            is_exclusive: true,
            replaces_data: false,
            only_starts: self.only_starts,
            choices,
            deadline: at(700),
        };
        let facts = RemedyFacts {
            cluster: &self.cluster,
            status: ClusterStatus::Degraded,
            status_reason: None,
            nodes: (0..self.nodes.len()).map(node).collect(),
            votes: self.votes,
            delays_writes: self.delays_writes,
            full_disk: self.full_disk.clone(),
            holder: self.holder.map(holder),
            restore_points: vec![RestorePoint {
                backup: BackupId::new(),
                until: None,
                as_of: at(0),
                is_replaced: false,
            }],
            abandoned_restore: None,
            settle_seconds: 60.0,
            now: at(100),
        };
        let word = |remedy: &Remedy| {
            let target = remedy
                .target
                .as_ref()
                .filter(|target| target.len() < 3)
                .map(|target| format!(":{target}"))
                .unwrap_or_default();
            let loss = [(RemedyLoss::After, "!"), (RemedyLoss::Unknown, "?")]
                .into_iter()
                .find(|(loss, _)| *loss == remedy.known_loss());
            format!("{:?}{target}{}", remedy.action, loss.map_or("", |(_, mark)| mark))
        };
        candidates(&facts).iter().map(word).collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn room_on_a_full_disk_comes_before_a_start() {
    for (reserve_bytes, expected) in
        [(1, "Manual Manual Start Restore!"), (0, "Manual Start Restore!")]
    {
        let disk = DiskStatus {
            path: "/data".into(),
            total_bytes: 9,
            free_bytes: 0,
            nodes: vec![],
            places: vec![],
            reserve_bytes,
        };
        assert_eq!(case(&[Crashed]).with(|case| case.full_disk = Some(disk)).remedies(), expected);
    }
}

#[test]
fn a_cluster_that_serves_gets_its_replicas_back() {
    for (case, expected) in [
        (case(&[Ready, Ready]), ""),
        (
            case(&[Ready, Crashed]).with(|c| c.unhealthy_for = 5),
            "Wait:n2 Start Resync:n2 RemoveNode:n2",
        ),
        (case(&[Ready, Unknown]), "RestartNode:n2 Resync:n2 RemoveNode:n2"),
        (
            case(&[Ready, Unknown]).with(|c| c.cluster.mode = ClusterMode::MultiPrimary),
            "RestartNode:n2",
        ),
        (
            case(&[Ready, Stopped]).with(|c| c.nodes[1].0.phase = Some(NodeStatus::Fenced)),
            "Rewind:n2 Resync:n2",
        ),
        (
            case(&[Ready, Stopped]).with(|c| c.nodes[1].1.is_data_lost = true),
            "Resync:n2 RemoveNode:n2",
        ),
        (
            case(&[Ready, Stopped])
                .with(|c| (c.nodes[1].1.is_data_lost, c.holder) = (true, Some((true, ALL)))),
            "Resync:n2 Retry Abandon RemoveNode:n2",
        ),
        (
            case(&[Ready, Stopped]).with(|c| c.nodes[1].1.is_data_set_aside = true),
            "Resync:n2 RemoveNode:n2",
        ),
        (
            case(&[Ready, Unknown]).with(|c| (c.only_starts, c.holder) = (true, Some((true, ALL)))),
            "RestartNode:n2 Resync:n2 Retry Abandon RemoveNode:n2",
        ),
        (
            case(&[Ready, Ready]).with(|c| c.nodes[1].1.is_ahead = true),
            "Promote:n2? RemoveNode:n2?",
        ),
        (case(&[Ready, Unknown]).with(|c| c.silent = Some(1)), "Manual:h RemoveHost:h"),
        (case(&[Ready, Ready]).with(|c| c.cluster.setup.is_start_due = true), "Start"),
    ] {
        assert_eq!(case.remedies(), expected);
    }
}

#[test]
fn what_keeps_all_writes_comes_before_a_promotion_and_that_before_a_restore() {
    let lose_all = |c: &mut Case| c.nodes.iter_mut().for_each(|(_, seen)| seen.missing = true);
    let behind = |c: &mut Case| c.nodes[1].1.position = Some(WalPosition::from_bytes("h", "", 3));
    for (case, expected) in [
        (case(&[Crashed, Ready]), "Start Promote:n2! Restore!"),
        (case(&[Crashed, Ready]).with(behind), "Start Promote:n2? Restore!"),
        (case(&[Unknown, Ready]), "RestartNode:n1 Promote:n2! Restore!"),
        (
            case(&[Unknown, Ready]).with(|c| c.delays_writes = true),
            "RestartNode:n1? Promote:n2! Restore!",
        ),
        (case(&[Starting, Stopped]), "Start RestartNode:n1 Promote:n2? Restore!"),
        (
            case(&[Unknown, Ready]).with(|c| c.silent = Some(0)),
            "Manual:h Promote:n2! Restore! RemoveHost:h?",
        ),
        (
            case(&[Unknown, Ready])
                .with(|c| (c.silent, c.nodes[1].1.link_up) = (Some(0), Some(true))),
            "Manual:h RemoveHost:h?",
        ),
        (
            case(&[Crashed]).with(|c| c.nodes[0].1.is_data_lost = true),
            "Manual Restore! StartEmpty?",
        ),
        (case(&[Stopped, Stopped]).with(lose_all), "Restore! StartEmpty?"),
        (
            case(&[Stopped, Ready])
                .with(|c| c.cluster.setup.interrupted_by = Some("promote".into())),
            "Promote:n1? Promote:n2? Restore!",
        ),
        (
            case(&[Stopped, Stopped]).with(|c| c.cluster.mode = ClusterMode::MultiPrimary),
            "Start Restore!",
        ),
    ] {
        assert_eq!(case.remedies(), expected);
    }
}

#[test]
fn an_operation_is_waited_for_and_ended_only_if_a_node_stays_unhealthy() {
    let past_return = AllowedActions { may_cancel: false, ..ALL };
    for (holder, unhealthy_for, expected) in [
        ((false, ALL), 5, "Wait"),
        ((false, ALL), 100, "Wait Cancel"),
        ((false, past_return), 100, "Wait ForceCancel"),
        ((true, ALL), 100, "Retry Start Abandon Restore!"),
        ((true, AllowedActions { is_diverged: true, ..ALL }), 100, "Retry Start Restore! Abandon?"),
    ] {
        assert_eq!(
            case(&[Stopped])
                .with(|c| (c.holder, c.unhealthy_for) = (Some(holder), unhealthy_for))
                .remedies(),
            expected
        );
    }
}

#[test]
fn voters_are_started_only_if_a_majority_can_run() {
    let voters = case(&[Stopped, Stopped, Starting]).with(|c| {
        c.cluster.mode = ClusterMode::MultiPrimary;
        c.votes = true;
        c.silent = Some(1);
    });
    assert!(voters.remedies().starts_with("Start "), "{}", voters.remedies());
    let minority = voters.with(|c| c.nodes[0].1.is_data_lost = true).remedies();
    assert!(minority.starts_with("Manual:h "), "{minority}");
    assert!(!minority.contains("Start"), "{minority}");
}

#[test]
fn a_rollback_is_not_cancelled_again() {
    let case =
        case(&[Stopped]).with(|c| (c.holder, c.is_rolling_back) = (Some((false, ALL)), true));
    assert_eq!(case.remedies(), "Wait ForceCancel");
}

#[test]
fn a_known_cause_is_not_searched_for_in_the_log() {
    let mut seen = case(&[Ready]).nodes.remove(0).1;
    assert!(remedy_for_refusal("n1", &seen).is_none());
    let advice = "delete keys".to_string();
    let full = NodeLimit::new(LimitName::Memory, 9, 9, LimitEffect::RefusesWrites, advice);
    seen.health.limits.push(full);
    let step = remedy_for_refusal("n1", &seen).unwrap();
    assert_eq!(step.title, "Delete keys");
    assert!(step.reason.starts_with("n1 refuses writes: it has used up"), "{}", step.reason);
    seen.blocked = Some("the last snapshot failed; check the disk".into());
    assert!(remedy_for_refusal("n1", &seen).unwrap().title.ends_with("check the disk"));
}
