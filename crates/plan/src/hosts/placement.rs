//! Chooses hosts for new nodes. [`Crowding`] has the rules.

use mainstay_model::{Error, ErrorCode, HostId, Result, error::sanitize};
use std::collections::BTreeSet;

/// A host, as far as it matters for a node of one cluster.
#[derive(Debug, Clone, Default)]
pub struct PlacementHost {
    /// `None` is the host that runs Mainstay.
    pub key: Option<HostId>,
    pub name: String,
    pub region: Option<String>,
    /// Why it cannot take the node.
    pub obstacle: Option<String>,
    /// The number of nodes on the host, from all clusters.
    pub nodes: usize,
    pub primaries: usize,
    /// How many more nodes of this size fit into its memory beside the plans of those it has.
    pub room_for: usize,
    pub is_rented: bool,
}

pub struct PlacementRequest<'a> {
    pub count: usize,
    /// Hosts of the nodes that the cluster has and keeps.
    pub existing_hosts: &'a [Option<HostId>],
    /// The host of the primary, if a node should rather share the host of a replica.
    pub primary_host: Option<&'a Option<HostId>>,
    /// Names of hosts: one for all nodes, or one for each. Empty leaves the choice to this planner.
    pub named: &'a [String],
    /// Whether all of the cluster's nodes must be on one host.
    pub together: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Placement {
    pub hosts: Vec<Option<HostId>>,
    pub names: Vec<String>,
    pub warnings: Vec<String>,
}

/// Chooses a host for each new node of a cluster without shards, and warns if nodes share one.
pub fn place(candidates: &[PlacementHost], request: &PlacementRequest) -> Result<Placement> {
    if request.named.len() > 1 && request.named.len() != request.count {
        return Err(Error::invalid(
            "hosts",
            format!("name one host for all nodes, or one for each of the {} nodes", request.count),
        ));
    }
    // `taken` has one entry for each node: first the existing nodes, then the new ones.
    let mut taken: Vec<&PlacementHost> = request
        .existing_hosts
        .iter()
        .filter_map(|key| candidates.iter().find(|candidate| &candidate.key == key))
        .collect();
    let existing_count = taken.len();
    for n in 0..request.count {
        let required_host = taken.first().filter(|_| request.together);
        let candidate = match (request.named.get(n).or(request.named.first()), required_host) {
            (Some(name), _) => find_by_name(candidates, name)?,
            (None, Some(required_host)) => find_by_name(candidates, &required_host.name)?,
            (None, None) => {
                least_crowded(candidates, &taken, existing_count, request.primary_host)?
            }
        };
        if required_host.is_some_and(|required_host| required_host.key != candidate.key) {
            return Err(Error::invalid(
                "hosts",
                "with this engine, all nodes of a multi-primary cluster must be on one host",
            ));
        }
        taken.push(candidate);
    }
    let mut warnings = if request.named.is_empty() && !request.together {
        unused_host_warnings(candidates, &taken)
    } else {
        vec![]
    };
    if candidates.len() > 1 {
        warnings.extend(shared_host_warning(
            &taken.iter().map(|candidate| candidate.name.as_str()).collect::<Vec<_>>(),
        ));
    }
    let (hosts, names) = taken[existing_count..]
        .iter()
        .map(|candidate| (candidate.key.clone(), candidate.name.clone()))
        .unzip();
    Ok(Placement { hosts, names, warnings })
}

/// Chooses hosts for `shards` new shards with `nodes` nodes each. The result is ordered by shard,
/// with each primary first. `primaries` are the hosts of the cluster's existing primaries. `names`,
/// unless empty, limits the choice to these hosts.
pub fn place_shards(
    candidates: &[PlacementHost],
    names: &[String],
    primaries: &[Option<HostId>],
    shards: usize,
    nodes: usize,
) -> Result<Placement> {
    // The usable hosts form a ring. Each shard begins at the host with the fewest primaries, and
    // its replicas go to the hosts that follow.
    let mut ring: Vec<&PlacementHost> =
        names.iter().map(|name| find_by_name(candidates, name)).collect::<Result<_>>()?;
    if names.is_empty() {
        let usable = candidates.iter().filter(|candidate| candidate.obstacle.is_none()).count();
        // Without a usable host, the first call returns the error that says why.
        for _ in 0..usable.max(1) {
            ring.push(least_crowded(candidates, &ring, 0, None)?);
        }
    }
    let mut primaries = primaries.to_vec();
    let mut taken = Vec::<&PlacementHost>::new();
    for _ in 0..shards {
        let first = (0..ring.len())
            .min_by_key(|n| primaries.iter().filter(|key| **key == ring[*n].key).count())
            .unwrap_or(0);
        primaries.push(ring[first].key.clone());
        taken.extend(ring.iter().cycle().skip(first).take(nodes));
    }
    let mut warnings =
        if names.is_empty() { unused_host_warnings(candidates, &taken) } else { vec![] };
    let distinct_hosts: BTreeSet<_> = ring.iter().map(|candidate| &candidate.key).collect();
    if candidates.len() > 1 && distinct_hosts.len() < 3 {
        warnings
            .push("on fewer than three hosts, the loss of one can stop a sharded cluster".into());
    } else if let Some(most) = ring
        .iter()
        .map(|candidate| primaries.iter().filter(|key| **key == candidate.key).count())
        .max()
        && (candidates.len() > 1 && shards > 0 && most > 1 && most * 2 >= primaries.len())
    {
        // A failover needs the votes of more than half of the primaries.
        let count = primaries.len();
        warnings.push(format!("one host gets {most} of the {count} primaries, so its loss stops the cluster; add a shard or a host"));
    }
    let (hosts, names) =
        taken.iter().map(|candidate| (candidate.key.clone(), candidate.name.clone())).unzip();
    Ok(Placement { hosts, names, warnings })
}

fn find_by_name<'a>(candidates: &'a [PlacementHost], name: &str) -> Result<&'a PlacementHost> {
    let is_match = |candidate: &&PlacementHost| {
        candidate.name.eq_ignore_ascii_case(name.trim())
            || candidate.key.as_ref().is_some_and(|id| id.as_str() == name)
    };
    let Some(candidate) = candidates.iter().find(is_match) else {
        let host_names: Vec<&str> =
            candidates.iter().map(|candidate| candidate.name.as_str()).collect();
        return Err(Error::invalid(
            "hosts",
            format!(
                "there is no host \"{}\"; the hosts are {}",
                sanitize(name),
                host_names.join(", ")
            ),
        ));
    };
    match &candidate.obstacle {
        Some(why) => Err(Error::conflict(
            ErrorCode::NoHost,
            format!("host {} cannot take the node: {why}", candidate.name),
        )),
        None => Ok(candidate),
    }
}

/// What speaks against a host, with the most important first. The host with the lowest value wins.
/// Own nodes are those of the same cluster.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Crowding {
    own_nodes: usize,
    is_rented_for_another_node: bool,
    own_nodes_in_region: usize,
    is_out_of_memory: bool,
    is_beside_primary: bool,
    primaries: usize,
    all_nodes: usize,
}

/// Returns the least crowded host that can take the node. The nodes in `taken` from index
/// `existing_count` on are not counted in `candidates` yet.
fn least_crowded<'a>(
    candidates: &'a [PlacementHost],
    taken: &[&PlacementHost],
    existing_count: usize,
    primary_host: Option<&Option<HostId>>,
) -> Result<&'a PlacementHost> {
    let crowding = |candidate: &&PlacementHost| {
        let nodes_on_host = |chosen: &[&PlacementHost]| {
            chosen.iter().filter(|other| other.key == candidate.key).count()
        };
        let is_placing_primary = taken.is_empty();
        Crowding {
            own_nodes: nodes_on_host(taken),
            is_rented_for_another_node: candidate.is_rented && candidate.nodes > 0,
            own_nodes_in_region: taken
                .iter()
                .filter(|host| host.region == candidate.region)
                .count(),
            is_out_of_memory: nodes_on_host(&taken[existing_count..]) >= candidate.room_for,
            is_beside_primary: primary_host == Some(&candidate.key),
            primaries: if is_placing_primary { candidate.primaries } else { 0 },
            all_nodes: candidate.nodes,
        }
    };
    candidates
        .iter()
        .filter(|candidate| candidate.obstacle.is_none())
        .min_by_key(crowding)
        .ok_or_else(|| {
            let reasons: Vec<String> = candidates
                .iter()
                .map(|candidate| {
                    format!(
                        "{}: {}",
                        candidate.name,
                        candidate.obstacle.as_deref().unwrap_or_default()
                    )
                })
                .collect();
            Error::conflict(
                ErrorCode::NoHost,
                format!("no host can take the node ({})", reasons.join("; ")),
            )
        })
}

/// If nodes share a host, says why each unused host could not take one.
fn unused_host_warnings(candidates: &[PlacementHost], taken: &[&PlacementHost]) -> Vec<String> {
    let count =
        |candidate: &PlacementHost| taken.iter().filter(|other| other.key == candidate.key).count();
    let is_shared = candidates.iter().any(|candidate| count(candidate) > 1);
    let why = |candidate: &PlacementHost| {
        Some(format!("host {} is not used: {}", candidate.name, candidate.obstacle.as_ref()?))
    };
    candidates
        .iter()
        .filter(|candidate| is_shared && count(candidate) == 0)
        .filter_map(why)
        .collect()
}

/// Warns if several of a cluster's nodes are on the same host.
pub fn shared_host_warning(hosts: &[&str]) -> Option<String> {
    let count = |host: &str| hosts.iter().filter(|other| **other == host).count();
    let (most, host) = hosts.iter().map(|host| (count(host), host)).max()?;
    match most {
        1 => None,
        _ if most == hosts.len() => {
            Some("all nodes are on one host; if it fails, the cluster is down".into())
        }
        _ => Some(format!("{most} nodes are on host {host}; if it fails, they fail together")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// `name/region/nodes/primaries`; a `!` in front cannot take the node, a `-` has no memory
    /// left, a `$` is rented.
    fn candidates(text: &str) -> Vec<PlacementHost> {
        let candidate = |text: &str| {
            let parts: Vec<&str> = text.trim_start_matches(['!', '-', '$']).split('/').collect();
            PlacementHost {
                key: Some(HostId::new()),
                name: parts[0].into(),
                region: parts.get(1).map(|region| region.to_string()),
                obstacle: text.starts_with('!').then(|| "it is drained".into()),
                nodes: parts.get(2).map_or(0, |n| n.parse().unwrap()),
                primaries: parts.get(3).map_or(0, |n| n.parse().unwrap()),
                room_for: if text.starts_with('-') { 0 } else { 9 },
                is_rented: text.starts_with('$'),
            }
        };
        text.split(' ').map(candidate).collect()
    }

    fn placed(hosts: &str, count: usize, named: &str, together: bool) -> String {
        let named: Vec<String> = named.split_whitespace().map(Into::into).collect();
        match place(
            &candidates(hosts),
            &PlacementRequest {
                count,
                existing_hosts: &[],
                primary_host: None,
                named: &named,
                together,
            },
        ) {
            Ok(Placement { names, warnings, .. }) => {
                [names, warnings.into_iter().filter(|w| !w.contains("if it fails")).collect()]
                    .concat()
                    .join(" ")
            }
            Err(e) => e.message,
        }
    }

    #[test]
    fn a_machine_that_was_rented_for_a_node_is_shared_last() {
        let second = |hosts| placed(hosts, 2, "", false).split(' ').nth(1).map(String::from);
        assert_eq!(
            [second("a/eu $r/us/1 b/eu/5"), second("a/eu $r/us/0 b/eu/5")],
            [Some("b".into()), Some("r".into())]
        );
    }

    #[test]
    fn hosts_then_regions_then_room() {
        for (hosts, count, expected) in [
            ("a", 2, "a a"),
            ("a b c", 3, "a b c"),
            ("a b", 3, "a b a"),
            ("a/eu b/eu c/us", 2, "a c"),
            ("a/eu/5 b/eu/1 c/us/9", 3, "b c a"),
            ("-a b/x/7", 1, "b"),
            ("a/x/1/1 b/x/1/0 c/x/1/0", 3, "b a c"),
            ("a/x/2/1 b/x/2/1 c/x/3/0", 3, "c a b"),
            ("a !b c", 2, "a c"),
            ("a !b", 2, "a a host b is not used: it is drained"),
            ("!a !b", 1, "no host can take the node (a: it is drained; b: it is drained)"),
        ] {
            assert_eq!(placed(hosts, count, "", false), expected, "{hosts}");
        }
    }

    #[test]
    fn a_rebuilt_node_shares_the_host_of_the_primary_last() {
        for (hosts, expected) in [("a b", "b"), ("a/x/1 b/x/9", "b"), ("a b c", "c"), ("a -b", "a")]
        {
            let candidates = candidates(hosts);
            let existing_hosts = [candidates[0].key.clone(), candidates[1].key.clone()];
            let request = PlacementRequest {
                count: 1,
                existing_hosts: &existing_hosts,
                primary_host: existing_hosts.first(),
                named: &[],
                together: false,
            };
            assert_eq!(place(&candidates, &request).unwrap().names, [expected], "{hosts}");
        }
    }

    #[test]
    fn named_hosts_and_several_primaries() {
        assert_eq!(
            [
                placed("a b", 2, "B", false),
                placed("a b", 2, "b a", false),
                placed("a/x/3 b", 3, "", true)
            ],
            ["b b", "b a", "b b b"]
        );
        assert_eq!(placed("a b", 1, "c", false), "there is no host \"c\"; the hosts are a, b");
        assert_eq!(placed("a !b", 1, "b", false), "host b cannot take the node: it is drained");
        assert!(placed("a b", 3, "a b", false).contains("one for each"));
        assert!(placed("a b", 2, "a b", true).contains("on one host"));
    }

    #[test]
    fn shards_go_round_the_hosts() {
        for (hosts, shards, expected, warning) in [
            ("a", 3, "a a a a a a", ""),
            ("a b c", 3, "a b b c c a", ""),
            ("a b", 3, "a b b a a b", "fewer than three hosts"),
            ("a b c", 4, "a b b c c a a b", "2 of the 4 primaries"),
            ("a b c", 5, "a b b c c a a b b c", ""),
        ] {
            let Placement { names, warnings, .. } =
                place_shards(&candidates(hosts), &[], &[], shards, 2).unwrap();
            assert_eq!(names.join(" "), expected);
            assert!(warnings.concat().contains(warning), "{hosts}: {warnings:?}");
            assert!(warnings.is_empty() == warning.is_empty(), "{hosts}: {warnings:?}");
        }
    }

    #[test]
    fn what_a_lost_host_costs() {
        assert_eq!([shared_host_warning(&["a"]), shared_host_warning(&["a", "b"])], [None, None]);
        assert!(shared_host_warning(&["a", "a"]).unwrap().contains("the cluster is down"));
        assert!(
            shared_host_warning(&["b", "a", "b"]).unwrap().starts_with("2 nodes are on host b")
        );
    }

    proptest! {
        #[test]
        fn no_host_gets_a_second_node_before_all_have_one(hosts in prop::collection::vec((0..3u8, 0..9usize, any::<bool>()), 1..6), count in 1..9usize) {
            let text: Vec<_> = hosts.iter().enumerate().map(|(n, (region, nodes, full))| format!("{}h{n}/{region}/{nodes}", if *full { "-" } else { "" })).collect();
            let candidates = candidates(&text.join(" "));
            let existing_hosts = [candidates[0].key.clone()];
            let placed = place(&candidates, &PlacementRequest { count, existing_hosts: &existing_hosts, primary_host: None, named: &[], together: false }).unwrap().hosts;
            let each: Vec<_> = candidates.iter().map(|candidate| placed.iter().chain(&existing_hosts).filter(|key| **key == candidate.key).count()).collect();
            prop_assert!(each.iter().max().unwrap() - each.iter().min().unwrap() <= 1, "{each:?}");
        }
    }
}
