//! Decides whether the control plane would survive the loss of a host, and which copy of its
//! database has to be rebuilt. The *system cluster* holds that database, with one node on each of
//! three hosts.

use mainstay_model::{ActionKind, Message};

/// The number of nodes of the system cluster.
pub const NODES: usize = 3;

/// What is known about one node of the system cluster.
#[derive(Debug, Clone, Default)]
pub struct NodeFacts {
    /// The name of its host, or `None` if that was removed.
    pub host: Option<String>,
    pub is_reachable: bool,
    pub is_primary: bool,
    pub is_fenced: bool,
    /// Whether its data is lost or damaged, or it can no longer follow the primary.
    pub is_broken: bool,
    /// Whether the leader record in etcd names it among the replicas that may take over.
    pub is_candidate: bool,
    /// Whether its host leads, or is a standby that reaches the database.
    pub can_lead: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Repair {
    /// The node is marked as fenced, so that the primary stops counting on it.
    Fence,
    Rebuild,
}

impl NodeFacts {
    /// Why the node's host could not take over now.
    pub fn problem(&self) -> Option<&'static str> {
        match self {
            NodeFacts { host: None, .. } => Some("its host was removed"),
            NodeFacts { is_reachable: false, .. } => Some("it does not answer"),
            _ if self.is_fenced || self.is_broken => Some("its copy is being rebuilt"),
            _ if !self.is_primary && !self.is_candidate => Some("its copy is not up to date"),
            NodeFacts { can_lead: false, .. } => Some("it does not reach the database"),
            _ => None,
        }
    }

    /// The next step that mends the node. Failover cannot be paused for that, as the control plane
    /// depends on it. So a node is stopped only when the leader record no longer names it.
    pub fn repair(&self, has_free_host: bool) -> Option<Repair> {
        let is_hostless = self.host.is_none();
        let has_place = if is_hostless { has_free_host } else { self.is_reachable };
        if self.is_primary {
            None
        } else if self.is_fenced {
            (has_place && !self.is_candidate).then_some(Repair::Rebuild)
        } else {
            (is_hostless || self.is_broken).then_some(Repair::Fence)
        }
    }
}

/// Why the control plane would not survive the loss of one more host. `failover_problem` is why no
/// replica could take over, and `etcd_problem` what is wrong with etcd.
pub fn risk(
    nodes: &[NodeFacts],
    failover_problem: Option<Message>,
    etcd_problem: Option<Message>,
) -> Option<Message> {
    let Some((node, problem)) = nodes.iter().find_map(|node| Some((node, node.problem()?))) else {
        return etcd_problem.or(failover_problem);
    };
    let Some(host) = &node.host else {
        let add = ActionKind::AddHost.action();
        let off = ActionKind::TurnHighAvailabilityOff.action();
        let why = format!("its database lacks a third host; add one with {add}, or run {off}");
        return Some(Message::new(why, [add, off]));
    };
    let show = ActionKind::ShowHost.target(host);
    Some(Message::new(format!("host {host} cannot take over, as {problem}; see {show}"), [show]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(change: fn(&mut NodeFacts)) -> NodeFacts {
        let mut node = NodeFacts {
            host: Some("b".into()),
            is_reachable: true,
            is_candidate: true,
            can_lead: true,
            ..NodeFacts::default()
        };
        change(&mut node);
        node
    }

    #[test]
    fn a_node_is_rebuilt_only_when_nothing_depends_on_it() {
        use Repair::{Fence, Rebuild};
        let fenced = NodeFacts { is_fenced: true, ..replica(|n| n.is_candidate = false) };
        let rows = [
            (replica(|_| {}), true, None),
            (replica(|n| n.is_reachable = false), true, None),
            (replica(|n| n.is_broken = true), true, Some(Fence)),
            (replica(|n| n.host = None), false, Some(Fence)),
            (replica(|n| n.is_fenced = true), true, None),
            (NodeFacts { is_primary: true, ..replica(|n| n.is_broken = true) }, true, None),
            (NodeFacts { is_primary: true, ..fenced.clone() }, true, None),
            (NodeFacts { is_reachable: false, ..fenced.clone() }, true, None),
            (NodeFacts { host: None, ..fenced.clone() }, false, None),
            (NodeFacts { host: None, ..fenced.clone() }, true, Some(Rebuild)),
            (fenced, false, Some(Rebuild)),
        ];
        for (node, has_free_host, expected) in rows {
            assert_eq!(node.repair(has_free_host), expected, "{node:?} {has_free_host}");
        }
    }

    #[test]
    fn every_problem_of_a_node_is_a_risk() {
        let changes: [fn(&mut NodeFacts); 6] = [
            |n| n.host = None,
            |n| n.is_reachable = false,
            |n| n.is_fenced = true,
            |n| n.is_broken = true,
            |n| n.is_candidate = false,
            |n| n.can_lead = false,
        ];
        for change in changes {
            let nodes = [replica(|_| {}), replica(change)];
            assert!(risk(&nodes, None, None).is_some(), "{nodes:?}");
        }
        let nodes = [replica(|_| {})];
        assert_eq!(risk(&nodes, None, None), None);
        assert!(risk(&nodes, Some("paused".into()), None).is_some());
        assert!(risk(&nodes, None, Some("no majority".into())).is_some());
    }
}
