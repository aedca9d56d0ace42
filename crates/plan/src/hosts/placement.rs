//! Chooses hosts for new nodes: hosts that have none of the cluster's nodes, then those that were
//! not rented for another node, then regions that have none, then hosts with enough memory left,
//! then for a primary those with the fewest primaries, then the emptiest.

use mainstay_model::{Error, ErrorCode, HostId, Result, error::sanitize};

/// A host, as far as it matters for a node of one cluster.
#[derive(Debug, Clone, Default)]
pub struct PlacementHost {
    /// `None` is the first host.
    pub key: Option<HostId>,
    pub name: String,
    pub region: Option<String>,
    /// Why it cannot take the node.
    pub unfit: Option<String>,
    /// Of all clusters.
    pub nodes: usize,
    pub primaries: usize,
    /// How many more nodes of this size fit into its memory beside the plans of those it has.
    pub room_for: usize,
    pub is_rented: bool,
}

pub struct PlacementRequest<'a> {
    pub count: usize,
    /// Hosts of the nodes that the cluster has and keeps.
    pub beside: &'a [Option<HostId>],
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

pub fn place(rooms: &[PlacementHost], wish: &PlacementRequest) -> Result<Placement> {
    if wish.named.len() > 1 && wish.named.len() != wish.count {
        return Err(Error::invalid(
            "hosts",
            format!("name one host for all nodes, or one for each of the {} nodes", wish.count),
        ));
    }
    let mut taken: Vec<&PlacementHost> =
        wish.beside.iter().filter_map(|key| rooms.iter().find(|room| &room.key == key)).collect();
    let before = taken.len();
    for n in 0..wish.count {
        let with = taken.first().filter(|_| wish.together);
        let room = match (wish.named.get(n).or(wish.named.first()), with) {
            (Some(name), _) => named(rooms, name)?,
            (None, Some(with)) => named(rooms, &with.name)?,
            (None, None) => best(rooms, &taken, before)?,
        };
        if with.is_some_and(|with| with.key != room.key) {
            return Err(Error::invalid(
                "hosts",
                "with this engine, all nodes of a multi-primary cluster must be on one host",
            ));
        }
        taken.push(room);
    }
    let mut warnings =
        if wish.named.is_empty() && !wish.together { passed_over(rooms, &taken) } else { vec![] };
    if rooms.len() > 1 {
        warnings
            .extend(shared_hosts(&taken.iter().map(|room| room.name.as_str()).collect::<Vec<_>>()));
    }
    let (hosts, names) =
        taken[before..].iter().map(|room| (room.key.clone(), room.name.clone())).unzip();
    Ok(Placement { hosts, names, warnings })
}

/// Hosts for `shards` new shards with `nodes` nodes each, shard by shard and the primary first.
/// `primaries` are the hosts of those that the cluster has. `names` limits the choice to these
/// hosts.
pub fn place_shards(
    rooms: &[PlacementHost],
    names: &[String],
    primaries: &[Option<HostId>],
    shards: usize,
    nodes: usize,
) -> Result<Placement> {
    let mut ring: Vec<&PlacementHost> =
        names.iter().map(|name| named(rooms, name)).collect::<Result<_>>()?;
    while names.is_empty()
        && (ring.is_empty()
            || ring.len() < rooms.iter().filter(|room| room.unfit.is_none()).count())
    {
        ring.push(best(rooms, &ring, 0)?);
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
    let mut warnings = if names.is_empty() { passed_over(rooms, &taken) } else { vec![] };
    if rooms.len() > 1
        && ring.iter().map(|room| &room.key).collect::<std::collections::BTreeSet<_>>().len() < 3
    {
        warnings
            .push("on fewer than three hosts, the loss of one can stop a sharded cluster".into());
    } else if let Some(most) =
        ring.iter().map(|room| primaries.iter().filter(|key| **key == room.key).count()).max()
        && (rooms.len() > 1 && shards > 0 && most > 1 && most * 2 >= primaries.len())
    {
        let count = primaries.len();
        warnings.push(format!("one host gets {most} of the {count} primaries, so its loss stops the cluster; add a shard or a host"));
    }
    let (hosts, names) = taken.iter().map(|room| (room.key.clone(), room.name.clone())).unzip();
    Ok(Placement { hosts, names, warnings })
}

fn named<'a>(rooms: &'a [PlacementHost], name: &str) -> Result<&'a PlacementHost> {
    let is_meant = |room: &&PlacementHost| {
        room.name.eq_ignore_ascii_case(name.trim())
            || room.key.as_ref().is_some_and(|id| id.as_str() == name)
    };
    let Some(room) = rooms.iter().find(is_meant) else {
        let all: Vec<&str> = rooms.iter().map(|room| room.name.as_str()).collect();
        return Err(Error::invalid(
            "hosts",
            format!("there is no host \"{}\"; the hosts are {}", sanitize(name), all.join(", ")),
        ));
    };
    match &room.unfit {
        Some(why) => Err(Error::conflict(
            ErrorCode::NoHost,
            format!("host {} cannot take the node: {why}", room.name),
        )),
        None => Ok(room),
    }
}

/// `taken` from `before` on is not counted in the rooms yet.
fn best<'a>(
    rooms: &'a [PlacementHost],
    taken: &[&PlacementHost],
    before: usize,
) -> Result<&'a PlacementHost> {
    let crowding = |room: &&PlacementHost| {
        let on =
            |some: &[&PlacementHost]| some.iter().filter(|other| other.key == room.key).count();
        let in_region = taken.iter().filter(|other| other.region == room.region).count();
        let primaries = if taken.is_empty() { room.primaries } else { 0 };
        (
            on(taken),
            room.is_rented && room.nodes > 0,
            in_region,
            on(&taken[before..]) >= room.room_for,
            primaries,
            room.nodes,
        )
    };
    rooms.iter().filter(|room| room.unfit.is_none()).min_by_key(crowding).ok_or_else(|| {
        let all: Vec<String> = rooms
            .iter()
            .map(|room| format!("{}: {}", room.name, room.unfit.as_deref().unwrap_or_default()))
            .collect();
        Error::conflict(
            ErrorCode::NoHost,
            format!("no host can take the node ({})", all.join("; ")),
        )
    })
}

/// Where nodes share a host, why the unused hosts were no help.
fn passed_over(rooms: &[PlacementHost], taken: &[&PlacementHost]) -> Vec<String> {
    let count = |room: &PlacementHost| taken.iter().filter(|other| other.key == room.key).count();
    let is_shared = rooms.iter().any(|room| count(room) > 1);
    let why = |room: &PlacementHost| {
        Some(format!("host {} is not used: {}", room.name, room.unfit.as_ref()?))
    };
    rooms.iter().filter(|room| is_shared && count(room) == 0).filter_map(why).collect()
}

/// What the loss of one host would cost a cluster whose nodes are on these hosts.
pub fn shared_hosts(hosts: &[&str]) -> Option<String> {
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
    fn rooms(text: &str) -> Vec<PlacementHost> {
        let room = |text: &str| {
            let parts: Vec<&str> = text.trim_start_matches(['!', '-', '$']).split('/').collect();
            PlacementHost {
                key: Some(HostId::new()),
                name: parts[0].into(),
                region: parts.get(1).map(|region| region.to_string()),
                unfit: text.starts_with('!').then(|| "it is drained".into()),
                nodes: parts.get(2).map_or(0, |n| n.parse().unwrap()),
                primaries: parts.get(3).map_or(0, |n| n.parse().unwrap()),
                room_for: if text.starts_with('-') { 0 } else { 9 },
                is_rented: text.starts_with('$'),
            }
        };
        text.split(' ').map(room).collect()
    }

    fn placed(hosts: &str, count: usize, named: &str, together: bool) -> String {
        let named: Vec<String> = named.split_whitespace().map(Into::into).collect();
        match place(
            &rooms(hosts),
            &PlacementRequest { count, beside: &[], named: &named, together },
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
                place_shards(&rooms(hosts), &[], &[], shards, 2).unwrap();
            assert_eq!(names.join(" "), expected);
            assert!(warnings.concat().contains(warning), "{hosts}: {warnings:?}");
            assert!(warnings.is_empty() == warning.is_empty(), "{hosts}: {warnings:?}");
        }
    }

    #[test]
    fn what_a_lost_host_costs() {
        assert_eq!([shared_hosts(&["a"]), shared_hosts(&["a", "b"])], [None, None]);
        assert!(shared_hosts(&["a", "a"]).unwrap().contains("the cluster is down"));
        assert!(shared_hosts(&["b", "a", "b"]).unwrap().starts_with("2 nodes are on host b"));
    }

    proptest! {
        #[test]
        fn no_host_gets_a_second_node_before_all_have_one(hosts in prop::collection::vec((0..3u8, 0..9usize, any::<bool>()), 1..6), count in 1..9usize) {
            let text: Vec<_> = hosts.iter().enumerate().map(|(n, (region, nodes, full))| format!("{}h{n}/{region}/{nodes}", if *full { "-" } else { "" })).collect();
            let rooms = rooms(&text.join(" "));
            let beside = [rooms[0].key.clone()];
            let placed = place(&rooms, &PlacementRequest { count, beside: &beside, named: &[], together: false }).unwrap().hosts;
            let each: Vec<_> = rooms.iter().map(|room| placed.iter().chain(&beside).filter(|key| **key == room.key).count()).collect();
            prop_assert!(each.iter().max().unwrap() - each.iter().min().unwrap() <= 1, "{each:?}");
        }
    }
}
