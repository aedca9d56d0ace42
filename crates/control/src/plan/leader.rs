//! Failover between hosts: where etcd runs, which clusters the agents look after, and what to tell users about it.

use mainstay_model::{
    HostId,
    cluster::{Cluster, Wanted},
    fleet::Host,
    leader::{Key, Phase, Replaced, Replication},
    node::Node,
};

/// Three of these hosts, those that are members now first, then in different regions. None if there are fewer.
pub fn etcd_members(able: &[&Host], now: &[HostId]) -> Vec<HostId> {
    let mut chosen: Vec<&Host> = vec![];
    while chosen.len() < 3 {
        let rank = |host: &&&Host| (!now.contains(&host.id), chosen.iter().any(|other| other.region == host.region));
        let Some(next) = able.iter().filter(|host| !chosen.contains(host)).min_by_key(rank) else { return vec![] };
        chosen.push(next);
    }
    chosen.into_iter().map(|host| host.id.clone()).collect()
}

pub fn replication(cluster: &Cluster, can_wait: bool) -> Replication {
    cluster.setup.replication.filter(|_| can_wait).unwrap_or(if can_wait { Replication::Sync } else { Replication::Async })
}

/// Why the agents do not look after this cluster, if they do not.
pub fn why_not(cluster: &Cluster, nodes: &[&Node], has_etcd: bool) -> Option<&'static str> {
    let primary = nodes.iter().find(|node| cluster.primary.as_ref() == Some(&node.id));
    Some(match primary {
        _ if !cluster.auto_failover => "automatic failover is turned off",
        _ if cluster.wanted != Wanted::Running => "the cluster is stopped",
        _ if cluster.phase.is_some() => "an operation is working on the cluster",
        _ if cluster.is_multi_primary() => "all nodes are on one host",
        Some(primary) if nodes.iter().any(|node| node.host != primary.host) => return (!has_etcd).then_some(NO_ETCD),
        _ => "no replica is on another host",
    })
}

pub const NO_ETCD: &str = "it needs three hosts that have the package etcd-server";

/// What happens if the primary's host is lost now.
#[derive(Debug, Clone, PartialEq)]
pub struct Outlook {
    pub replication: Replication,
    pub is_ready: bool,
    pub sentence: String,
    /// For each node but the primary: its name, whether it can take over, and why.
    pub nodes: Vec<(String, bool, String)>,
}

pub struct Facts<'a> {
    pub cluster: &'a Cluster,
    /// Each with whether its host answers.
    pub nodes: &'a [(&'a Node, bool)],
    pub replication: Replication,
    pub key: Option<&'a Key>,
    /// `None` without an etcd.
    pub etcd_answers: Option<bool>,
}

pub fn outlook(f: &Facts) -> Outlook {
    let whole: Vec<&Node> = f.nodes.iter().map(|(node, _)| *node).filter(|node| node.phase.is_none()).collect();
    let silent = |key: &Key| f.nodes.iter().filter(|(n, answers)| key.heirs.contains(&n.id) && !answers).count();
    let hindrance = match (why_not(f.cluster, &whole, f.etcd_answers.is_some()), f.key.filter(|key| !key.paused)) {
        (Some(why), _) => Some(why),
        _ if f.etcd_answers == Some(false) => Some("etcd does not answer; see `mainstay coordination show`"),
        (_, None) => Some("failover is paused during an operation and for some seconds after it, or until the primary answers"),
        (_, Some(key)) if key.phase != Phase::Open => Some("a failover is under way, or waits for a host that does not answer"),
        (_, Some(key)) if !key.can_be_taken() => Some("no replica on another host is up to date"),
        (_, Some(key)) if silent(key) == key.heirs.len() || key.confirmed && silent(key) > 0 => {
            Some("the host of a replica does not answer")
        }
        _ => None,
    };
    let primary = f.nodes.iter().find(|(node, _)| f.cluster.primary.as_ref() == Some(&node.id)).map(|(node, _)| &node.host);
    let one = |(node, answers): &(&Node, bool)| {
        let why = match hindrance {
            _ if node.is_fenced() => Some("it is fenced; rebuild it with `cluster resync`"),
            _ if node.phase.is_some() => Some("it does not have all data yet"),
            _ if Some(&node.host) == primary => Some("it is on the host of the primary"),
            _ if !answers => Some("its host does not answer"),
            None if f.key.is_some_and(|key| !key.heirs.contains(&node.id)) => Some("it is not connected to the primary, or is behind"),
            other => other,
        };
        (node.name.clone(), why.is_none(), why.unwrap_or("it is connected to the primary and on another host").to_string())
    };
    let can_confirm =
        |(node, answers): &(&Node, bool)| *answers && node.phase.is_none() && !node.is_fenced() && Some(&node.host) != primary;
    let sentence = match (hindrance, f.replication) {
        (Some(_), Replication::Strict) if f.key.is_some_and(|key| !key.paused) && !f.nodes.iter().any(can_confirm) => format!(
            "writes are waiting, because no replica on another host can confirm them; add one with `mainstay node add {0}`, or run \
             `mainstay cluster replication {0} sync`",
            f.cluster.name
        ),
        (Some(why), Replication::Sync | Replication::Strict) if f.key.is_none_or(|key| key.paused) => {
            format!("no replica takes over by itself if the host of the primary is lost, and writes wait for none: {why}")
        }
        (Some(why), _) => format!("no replica takes over by itself if the host of the primary is lost: {why}"),
        (None, Replication::Async) => "a replica takes over if the host of the primary is lost; the last writes may be lost".into(),
        (None, _) => "a replica takes over if the host of the primary is lost; no acknowledged write is lost".into(),
    };
    let nodes = f.nodes.iter().filter(|(node, _)| f.cluster.primary.as_ref() != Some(&node.id)).map(one).collect();
    Outlook { replication: f.replication, is_ready: hindrance.is_none(), sentence, nodes }
}

/// The sentence after a takeover.
pub fn outcome(cluster: &str, (old, replaced): (&str, &Replaced), new: &str) -> String {
    let lost = match replaced.lost_bytes {
        None => "No acknowledged write was lost".into(),
        Some(0) => "No data loss is known, but writes after its last sign of life may be missing".into(),
        Some(bytes) => format!("About {bytes} bytes of changes are lost, and writes after its last sign of life may be missing"),
    };
    format!(
        "{old} or its host failed; {new} is now the primary of {cluster}. {lost}. {old} is fenced. It becomes a replica when its host \
         answers and has room for a second copy; its data is kept aside for some days"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::Time;

    #[test]
    fn etcd_keeps_its_members_and_spreads_the_rest() {
        let host = |region: &str| {
            let (id, labels, to_fence, name) = Default::default();
            Host {
                id,
                name,
                address: None,
                region: Some(region.into()),
                labels,
                drained: false,
                member: None,
                to_fence,
                joined_at: Time(0),
            }
        };
        let all = ["eu", "eu", "eu", "us", "asia"].map(host);
        let chosen = |able: usize, now: &[usize]| {
            let now: Vec<_> = now.iter().map(|n| all[*n].id.clone()).collect();
            let members = etcd_members(&all[..able].iter().collect::<Vec<_>>(), &now);
            members.iter().map(|id| all.iter().position(|host| host.id == *id).unwrap()).collect::<Vec<_>>()
        };
        assert_eq!(
            [chosen(2, &[]), chosen(3, &[]), chosen(5, &[]), chosen(5, &[1, 2])],
            [vec![], vec![0, 1, 2], vec![0, 3, 4], vec![1, 2, 3]]
        );
    }
}
