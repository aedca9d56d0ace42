//! Decisions about sharded clusters: who the primaries are, whether the nodes agree, and where
//! primaries should be.
//!
//! Each shard serves the keys of some hash *slots*. A slot is *open* while it moves to another
//! shard. `seen` is the result of a node's latest probe.

use mainstay_drivers::sharding::LargeKeys;
use mainstay_model::{
    ActionKind, Error, ErrorCode, HostId, Message, NodeId, Result,
    amount::{approximate_size, parse_size},
    cluster::{Cluster, ClusterStatus},
    engine::RecommendedSetting,
    node::{EngineState, Node, NodeObservation, NodeRole},
    shard::{HashSlots, Shard, ShardState},
};

/// With fewer shards, the primaries that are left after a failure are no majority.
pub const MIN_SHARDS_FOR_FAILOVER: usize = 3;

/// A plan lists at most this many large keys of one node.
const MAX_LISTED_KEYS: usize = 10;

/// The nodes of a cluster, each with the result of its latest probe.
pub type NodeProbes<'a> = [(&'a Node, NodeObservation)];

/// The node's report on its shard, if the node is ready and has this role.
fn state_in_role(seen: &NodeObservation, role: NodeRole) -> Option<&ShardState> {
    seen.shard.as_deref().filter(|_| seen.state == EngineState::Ready && seen.role == Some(role))
}

fn observation_of<'a>(probes: &'a NodeProbes, node: &NodeId) -> Option<&'a NodeObservation> {
    probes.iter().find(|(other, _)| other.id == *node).map(|(_, seen)| seen)
}

/// What the shard's primary reports, if it serves.
pub fn primary_state<'a>(shard: &Shard, probes: &'a NodeProbes) -> Option<&'a ShardState> {
    state_in_role(observation_of(probes, &shard.primary)?, NodeRole::Primary)
}

/// Returns the shards with the primaries that the engine has elected. If several nodes claim the
/// role, the highest epoch wins, and in a tie the recorded primary. A node without slots is
/// ignored, as every new node begins as such a primary.
pub fn with_elected(shards: &[Shard], seen: impl Fn(&NodeId) -> NodeObservation) -> Vec<Shard> {
    let epoch = |node: &NodeId| {
        state_in_role(&seen(node), NodeRole::Primary)
            .filter(|state| !state.slots.is_empty())
            .map(|state| state.epoch)
    };
    let with_new_primary = |shard: &Shard| {
        let claims = shard
            .nodes
            .iter()
            .filter_map(|node| Some((epoch(node)?, *node == shard.primary, node)));
        Shard {
            primary: claims.max().map_or(&shard.primary, |(_, _, node)| node).clone(),
            ..shard.clone()
        }
    };
    shards.iter().map(with_new_primary).collect()
}

/// Why not every shard serves its keys, if so.
pub fn describe_outage(cluster: &Cluster, probes: &NodeProbes) -> Option<String> {
    cluster.setup.shards.iter().find_map(|shard| match primary_state(shard, probes) {
        None => Some(format!("shard {} has no running primary", shard.number)),
        Some(state) => (!state.is_up).then(|| {
            format!("the primary of shard {} reaches no majority of the primaries", shard.number)
        }),
    })
}

fn describe_slot_gaps(cluster: &Cluster, probes: &NodeProbes) -> Option<String> {
    let slots = cluster
        .setup
        .shards
        .iter()
        .filter_map(|shard| primary_state(shard, probes))
        .map(|state| &state.slots);
    (!HashSlots::is_partition(slots))
        .then(|| "the primaries do not have every slot exactly once".into())
}

/// Why the cluster is not settled, if so: a shard is down, or the running nodes do not agree on
/// roles and slots.
pub fn describe_unsettled(cluster: &Cluster, probes: &NodeProbes) -> Option<String> {
    let mut views =
        probes.iter().filter_map(|(node, seen)| Some((&node.name, &seen.shard.as_ref()?.view)));
    let differing = views
        .next()
        .and_then(|(one, view)| Some((one, views.find(|(_, other)| *other != view)?.0)));
    let differing = differing
        .map(|(one, other)| format!("{one} and {other} do not agree on the nodes and their slots"));
    describe_outage(cluster, probes).or(differing).or_else(|| describe_slot_gaps(cluster, probes))
}

/// Takes the status that follows from the nodes alone, and makes it worse if a shard is down, or
/// slots are missing or open (being moved). Such slots are expected while `is_resharding`.
pub fn status(
    cluster: &Cluster,
    probes: &NodeProbes,
    is_resharding: bool,
    (status, reason): (ClusterStatus, Option<Message>),
) -> (ClusterStatus, Option<Message>) {
    let name = &cluster.name;
    let shards = &cluster.setup.shards;
    if !cluster.is_sharded() || !matches!(status, ClusterStatus::Running | ClusterStatus::Degraded)
    {
        return (status, reason);
    }
    let is_new = |shard: &Shard| {
        probes.iter().any(|(node, _)| node.id == shard.primary && node.phase.is_some())
    };
    let mut serving = cluster.clone();
    serving.setup.shards.retain(|shard| !is_new(shard));
    if let Some(why) = describe_outage(&serving, probes) {
        let is_any_up = shards
            .iter()
            .any(|shard| primary_state(shard, probes).is_some_and(|state| state.is_up));
        let hint = mainstay_model::remedy::repair_hint(name.as_str());
        let whose = if is_any_up { "its" } else { "all" };
        let sentence =
            Message::new(format!("{why}, so {whose} keys are unavailable; {hint}"), hint.actions);
        return (
            if is_any_up { ClusterStatus::Degraded } else { ClusterStatus::Failed },
            Some(sentence),
        );
    }
    match (unfinished_move(cluster, probes), describe_slot_gaps(cluster, probes)) {
        _ if is_resharding => (status, reason),
        (Some(why), _) => (ClusterStatus::Degraded, Some(why)),
        (None, Some(why)) => (
            ClusterStatus::Degraded,
            Some(format!("{why}; if this lasts, restore a backup").into()),
        ),
        (None, None) => (status, reason),
    }
}

/// Why no backup can be made now, if so.
pub fn backup_obstacle(cluster: &Cluster, probes: &NodeProbes) -> Option<Message> {
    describe_outage(cluster, probes)
        .map(Message::from)
        .or_else(|| unfinished_move(cluster, probes))
        .or_else(|| describe_slot_gaps(cluster, probes).map(Message::from))
}

/// Returns the shards that have slots, each with them, or why their WAL cannot be archived now. A
/// shard without slots has no writes, so it need not run.
pub fn archived_shards<'a>(
    cluster: &'a Cluster,
    probes: &NodeProbes,
) -> Result<Vec<(&'a Shard, HashSlots)>> {
    let settled = |shard: &'a Shard| {
        let state = primary_state(shard, probes)?;
        let has_slots = state.is_up && state.open.is_empty() && !state.slots.is_empty();
        has_slots.then(|| (shard, state.slots.clone()))
    };
    let shards = Vec::from_iter(cluster.setup.shards.iter().filter_map(settled));
    if HashSlots::is_partition(shards.iter().map(|(_, slots)| slots)) {
        return Ok(shards);
    }
    let reason = backup_obstacle(cluster, probes).unwrap_or_else(|| "slots are being moved".into());
    Err(Error::unavailable(ErrorCode::ShardDown, reason))
}

/// Describes a move of slots that was begun and not finished, if a primary has open slots.
pub fn unfinished_move(cluster: &Cluster, probes: &NodeProbes) -> Option<Message> {
    let name = &cluster.name;
    let shards = &cluster.setup.shards;
    shards
        .iter()
        .any(|shard| primary_state(shard, probes).is_some_and(|state| !state.open.is_empty()))
        .then(|| {
            let finish =
                ActionKind::ChangeShards.on(name).with_args(format!("--set {}", shards.len()));
            let sentence =
                format!("a move of slots was not finished, so no backup can be made; run {finish}");
            Message::new(sentence, [finish])
        })
}

/// Fails unless a forced promotion of this replica is safe: no replica of its shard has newer data,
/// and its slots are known to be no other shard's. A replica that has missed a move would take the
/// slot back, and the slot's present shard would delete the keys.
pub fn require_forcible(cluster: &Cluster, node: &Node, probes: &NodeProbes) -> Result<()> {
    let refuse = |code, why: String| {
        Err(Error::conflict(code, format!("{} cannot be promoted: {why}", node.name)))
    };
    let Some(own) =
        observation_of(probes, &node.id).and_then(|seen| state_in_role(seen, NodeRole::Replica))
    else {
        return refuse(ErrorCode::CandidateUnhealthy, "it is not running as a replica".into());
    };
    let position = |id: &NodeId| {
        observation_of(probes, id)
            .filter(|seen| state_in_role(seen, NodeRole::Replica).is_some())?
            .position
            .as_ref()
    };
    let is_ahead = |other: &Node| {
        position(&node.id)
            .zip(position(&other.id))
            .is_some_and(|(own, theirs)| own.bytes_behind(theirs) > Some(0))
    };
    let mut siblings = probes
        .iter()
        .map(|(other, _)| *other)
        .filter(|other| cluster.shard_of(&other.id) == cluster.shard_of(&node.id));
    if let Some(better) = siblings.find(|other| is_ahead(other)) {
        return refuse(
            ErrorCode::CandidateUnhealthy,
            format!("{} has newer data; promote that one", better.name),
        );
    }
    for shard in cluster.setup.shards.iter().filter(|shard| !shard.nodes.contains(&node.id)) {
        let replica_state = || {
            shard
                .nodes
                .iter()
                .find_map(|node| state_in_role(observation_of(probes, node)?, NodeRole::Replica))
        };
        let Some(other) = primary_state(shard, probes).or_else(replica_state) else {
            return refuse(
                ErrorCode::ShardDown,
                format!(
                    "no node of shard {} runs, so its slots are unknown; start one first",
                    shard.number
                ),
            );
        };
        if let shared_slots @ 1.. = own.slots.intersection(&other.slots).len() {
            let why = format!(
                "it would take {shared_slots} slots from shard {}, which would delete their keys; restore a backup",
                shard.number
            );
            return refuse(ErrorCode::SlotsOutdated, why);
        }
    }
    Ok(())
}

fn primaries_on(cluster: &Cluster, probes: &NodeProbes, host: &Option<HostId>) -> usize {
    probes
        .iter()
        .filter(|(node, _)| node.host == *host && cluster.role_of(&node.id) == NodeRole::Primary)
        .count()
}

/// The host with the most primaries, and how many it has. `None` if all nodes are on one host, or
/// there is no failover anyway.
pub fn fullest_host<'a>(
    cluster: &Cluster,
    probes: &'a NodeProbes,
) -> Option<(&'a Option<HostId>, usize)> {
    let is_relevant = cluster.setup.shards.len() >= MIN_SHARDS_FOR_FAILOVER
        && super::leader::spans_hosts(probes.iter().map(|(node, _)| *node));
    probes
        .iter()
        .filter(|_| is_relevant)
        .map(|(node, _)| (&node.host, primaries_on(cluster, probes, &node.host)))
        .max_by_key(|(_, count)| *count)
}

/// Returns a replica whose promotion takes a primary off the fullest host, if the loss of that host
/// would leave no majority of the primaries.
pub fn replica_to_promote_for_spread<'a>(
    cluster: &Cluster,
    probes: &NodeProbes<'a>,
) -> Option<&'a Node> {
    let (host, most) =
        fullest_host(cluster, probes).filter(|(_, most)| most * 2 >= cluster.setup.shards.len())?;
    let follows_primary_on_host = |node: &Node| {
        probes.iter().any(|(other, _)| {
            cluster.primary_of(&node.id) == Some(&other.id) && other.host == *host
        })
    };
    let eligible = probes.iter().filter(|(node, seen)| {
        node.phase.is_none() && seen.link_up == Some(true) && follows_primary_on_host(node)
    });
    // The replica's host must have fewer primaries after the promotion than the fullest has now.
    let load = eligible.map(|(node, _)| (primaries_on(cluster, probes, &node.host), *node));
    load.filter(|(count, _)| count + 1 < most && describe_unsettled(cluster, probes).is_none())
        .min_by_key(|(count, _)| *count)
        .map(|(_, node)| node)
}

/// The warnings for a cluster with this many shards and replicas.
pub fn warnings(shards: usize, replicas: usize) -> Vec<Message> {
    let failover = match (shards < MIN_SHARDS_FOR_FAILOVER, replicas) {
        (_, 0) => {
            let add = ActionKind::AddNode.action();
            let warning = format!(
                "without replicas, the keys of a shard are unavailable while its node is \
                 down; add some with {add}"
            );
            Message::new(warning, [add])
        }
        (true, _) => format!(
            "with fewer than {MIN_SHARDS_FOR_FAILOVER} shards, no replica takes over by itself"
        )
        .into(),
        (false, _) => {
            "replication is asynchronous: a failover can lose the last acknowledged writes of a \
             shard"
                .into()
        }
    };
    vec![
        "applications need a cluster client; only database 0 exists, and the keys of one command \
         must be in one slot"
            .into(),
        failover,
    ]
}

/// Keeps the recommended size settings that are lower than the cluster's current ones. They apply
/// when the new nodes share the machine.
pub fn lowered_size_settings(
    cluster: &Cluster,
    mut recommended: Vec<RecommendedSetting>,
) -> Vec<RecommendedSetting> {
    recommended.retain(|setting| {
        let current = cluster.settings.get(&setting.name).and_then(|value| parse_size(value));
        parse_size(&setting.value)
            .zip(current)
            .is_some_and(|(suitable, current)| suitable < current)
    });
    recommended
}

/// The warning, in the plan of a conversion to shards, about one of [`lowered_size_settings`]. A
/// value that the user has set stays, and any other is lowered.
pub fn size_warning(cluster: &Cluster, setting: &RecommendedSetting) -> Message {
    let RecommendedSetting { name, value, .. } = setting;
    if !cluster.is_set_by_user(name) {
        return format!(
            "the setting {name} is lowered to {value} for each node, as more nodes share the \
             machine; it stays if a shard's data needs more"
        )
        .into();
    }
    let lower =
        ActionKind::ChangeSettings.on(&cluster.name).with_args(format!("--set {name}={value}"));
    let warning = format!(
        "your {name} stays and applies to each node, which is more than the {value} that a node \
         has room for; afterwards, lower it with {lower}"
    );
    Message::new(warning, [lower])
}

/// The warnings about large keys that move away from this node.
pub fn large_key_warnings(node: &str, search: Result<LargeKeys>) -> Vec<String> {
    let LargeKeys { mut keys, is_partial } = match search {
        Ok(search) => search,
        Err(e) => {
            return vec![format!("{node} could not be searched for large keys: {}", e.message)];
        }
    };
    keys.sort_by_key(|key| std::cmp::Reverse(key.bytes));
    let mut names: Vec<String> = keys
        .iter()
        .take(MAX_LISTED_KEYS)
        .map(|key| format!("{} ({})", key.name, approximate_size(key.bytes)))
        .collect();
    if keys.len() > MAX_LISTED_KEYS {
        names.push(format!("and {} more", keys.len() - MAX_LISTED_KEYS));
    }
    let mut warnings = vec![];
    if !names.is_empty() {
        warnings.push(format!(
            "large keys move from {node}: {}. While one moves, all clients of its old and its new shard wait, a few seconds for each \
             100 MB, and a failover in the cluster takes longer",
            names.join(", ")
        ));
    }
    if is_partial {
        warnings.push(format!(
            "only some keys of {node} were measured; clients wait while a large key moves"
        ));
    }
    warnings
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::monitoring::health::tests::{cluster, node};
    use mainstay_model::cluster::ClusterMode;

    /// Each shard as the hosts of its nodes, the primary first: `"ab bc ca"`.
    pub fn sharded(layout: &str) -> (Cluster, Vec<(Node, NodeObservation)>) {
        let mut cluster = Cluster { mode: ClusterMode::Sharded, ..cluster("running", None) };
        let mut all = vec![];
        let hosts = [(); 8].map(|()| HostId::new());
        let mut shards = vec![];
        for ((number, on), slots) in
            (1..).zip(layout.split(' ')).zip(HashSlots::split_evenly(layout.split(' ').count()))
        {
            let first = all.len();
            for (n, host) in on.bytes().enumerate() {
                let role = if n == 0 { NodeRole::Primary } else { NodeRole::Replica };
                let made = node(role, None, EngineState::Ready);
                let shard = Some(Box::new(ShardState {
                    slots: slots.clone(),
                    epoch: u64::from(number),
                    is_up: true,
                    ..ShardState::default()
                }));
                let seen = NodeObservation {
                    role: Some(role),
                    link_up: (n > 0).then_some(true),
                    shard,
                    ..made.seen
                };
                all.push((
                    Node {
                        id: NodeId::new(),
                        host: Some(hosts[usize::from(host - b'a')].clone()),
                        ..made.node
                    },
                    seen,
                ));
            }
            let nodes: Vec<NodeId> = all[first..]
                .iter()
                .map(|(node, _): &(Node, NodeObservation)| node.id.clone())
                .collect();
            shards.push(Shard { number, primary: nodes[0].clone(), nodes });
        }
        cluster.set_shards(shards);
        (cluster, all)
    }

    pub fn probes_of(all: &[(Node, NodeObservation)]) -> Vec<(&Node, NodeObservation)> {
        all.iter().map(|(node, seen)| (node, seen.clone())).collect()
    }

    #[test]
    fn the_claim_with_the_highest_epoch_counts_and_an_empty_node_never() {
        for (epoch, has_slots, old_runs, elected) in
            [(9, true, true, 1), (0, true, true, 0), (9, false, false, 0), (0, true, false, 1)]
        {
            let (cluster, mut all) = sharded("ab");
            all[0].1.state = if old_runs { EngineState::Ready } else { EngineState::Unknown };
            let slots = if has_slots { HashSlots::all() } else { HashSlots::default() };
            (all[1].1.role, all[1].1.shard) = (
                Some(NodeRole::Primary),
                Some(Box::new(ShardState { slots, epoch, ..ShardState::default() })),
            );
            let shards = with_elected(&cluster.setup.shards, |id| {
                observation_of(&probes_of(&all), id).unwrap().clone()
            });
            assert_eq!(shards[0].primary, all[elected].0.id, "{epoch} {has_slots} {old_runs}");
        }
    }

    #[test]
    fn only_a_size_that_is_too_high_is_lowered() {
        let suitable = RecommendedSetting {
            name: "memory".into(),
            value: "1GB".into(),
            reason: String::new(),
        };
        for (now, is_lowered) in
            [(Some("3GB"), true), (Some("1GB"), false), (Some("0MB"), false), (None, false)]
        {
            let (mut cluster, _) = sharded("a");
            cluster.settings.extend(now.map(|now| ("memory".to_string(), now.to_string())));
            assert_eq!(
                lowered_size_settings(&cluster, vec![suitable.clone()]).len(),
                usize::from(is_lowered),
                "{now:?}"
            );
        }
    }

    #[test]
    fn large_keys_are_named_and_an_unfinished_search_is_told() {
        let found = |keys: u64, is_partial| {
            let keys = (1..=keys)
                .map(|n| mainstay_drivers::sharding::LargeKey {
                    name: format!("k{n}"),
                    bytes: n << 24,
                })
                .collect();
            large_key_warnings("cache-1", Ok(LargeKeys { keys, is_partial })).join("\n")
        };
        assert_eq!(found(0, false), "");
        for (keys, is_partial, words) in
            [(2, false, "cache-1: k2 ("), (12, false, "and 2 more"), (0, true, "only some keys")]
        {
            assert!(found(keys, is_partial).contains(words), "{words}");
        }
        assert!(
            large_key_warnings("cache-1", Err(Error::timed_out("no answer")))[0]
                .contains("could not be searched")
        );
    }

    #[test]
    fn a_replica_that_missed_a_move_is_not_forced() {
        let (cluster, mut all) = sharded("ab bc ca");
        all[0].1.state = EngineState::Unknown;
        require_forcible(&cluster, &all[1].0, &probes_of(&all)).unwrap();
        all[1].1.shard.as_mut().unwrap().slots = "0-5461".parse().unwrap();
        assert_eq!(
            require_forcible(&cluster, &all[1].0, &probes_of(&all)).unwrap_err().code,
            ErrorCode::SlotsOutdated
        );
        (all[2].1.state, all[3].1.state) = (EngineState::Unknown, EngineState::Stopped);
        assert_eq!(
            require_forcible(&cluster, &all[1].0, &probes_of(&all)).unwrap_err().code,
            ErrorCode::ShardDown
        );
    }

    #[test]
    fn only_the_replica_with_the_newest_data_is_forced() {
        let (cluster, mut all) = sharded("abc");
        all[0].1.state = EngineState::Unknown;
        for (n, bytes) in [(1, 5), (2, 6)] {
            all[n].1.position = Some(mainstay_model::node::WalPosition::from_bytes(
                "one".to_string(),
                bytes.to_string(),
                bytes,
            ));
        }
        assert_eq!(
            [1, 2].map(|n| require_forcible(&cluster, &all[n].0, &probes_of(&all)).is_ok()),
            [false, true]
        );
    }

    #[test]
    fn primaries_are_spread_only_where_that_helps() {
        for (layout, promoted) in [
            ("ab bc ca", None),
            ("ba bc ca", Some(1)),
            ("ab ab ba", None),
            ("aa aa aa", None),
            ("ab ac bc bc", Some(3)),
        ] {
            let (cluster, all) = sharded(layout);
            let chosen =
                replica_to_promote_for_spread(&cluster, &probes_of(&all)).map(|node| &node.host);
            assert_eq!(chosen, promoted.map(|n: usize| &all[n].0.host), "{layout}");
        }
    }

    #[test]
    fn a_shard_without_a_primary_or_with_an_open_slot_is_not_well() {
        let (cluster, mut all) = sharded("a b c");
        let status = |all: &[_], is_resharding| {
            status(&cluster, &probes_of(all), is_resharding, (ClusterStatus::Running, None)).0
        };
        assert_eq!(status(&all, false), ClusterStatus::Running);
        all[1].1.shard.as_mut().unwrap().open = "7".parse().unwrap();
        assert_eq!(
            (status(&all, false), status(&all, true)),
            (ClusterStatus::Degraded, ClusterStatus::Running)
        );
        all[0].1.state = EngineState::Crashed;
        assert_eq!(status(&all, true), ClusterStatus::Degraded);
        all[1..].iter_mut().for_each(|(_, seen)| seen.shard.as_mut().unwrap().is_up = false);
        assert_eq!(status(&all, true), ClusterStatus::Failed);
    }
}
