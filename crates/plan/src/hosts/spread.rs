//! Chooses groups or zones for new machines, so that one physical server does not carry two copies
//! of the same data.

use mainstay_drivers::provider::SpreadStrategy;
use mainstay_model::MachineId;

/// The machines of an order, and those that the provider has in the region already.
pub struct SpreadRequest<'a> {
    pub new: &'a [MachineId],
    /// This many consecutive new machines hold the same data: the nodes of a cluster, or of one of
    /// its shards.
    pub copies: usize,
    /// The placements of the existing machines that the new ones should be apart from.
    pub peers: &'a [Option<String>],
    /// The placements of all existing machines.
    pub taken: &'a [Option<String>],
}

/// The group or zone of each new machine.
pub fn place(spread: &SpreadStrategy, order: &SpreadRequest<'_>) -> Vec<Option<String>> {
    match spread {
        SpreadStrategy::Groups(size) => in_groups(*size, order),
        SpreadStrategy::Zones(zones) => in_zones(zones, order),
        SpreadStrategy::Unsupported => vec![None; order.new.len()],
    }
}

fn occurrences(placements: &[Option<String>], name: &str) -> usize {
    placements.iter().filter(|placement| placement.as_deref() == Some(name)).count()
}

/// Assigns placement groups of at most `size` machines; the provider keeps the machines of one
/// group on different servers. A group of the peers is used if it has room for all new machines. A
/// new group is named after its first machine, and the copies of a shard are not divided between
/// groups.
fn in_groups(size: usize, order: &SpreadRequest<'_>) -> Vec<Option<String>> {
    let with_room = order
        .peers
        .iter()
        .flatten()
        .filter(|group| occurrences(order.taken, group) + order.new.len() <= size);
    if let Some(group) = with_room.max_by_key(|group| occurrences(order.peers, group)) {
        return vec![Some(group.clone()); order.new.len()];
    }
    let per_group = if order.copies > size { size } else { size - size % order.copies };
    order
        .new
        .chunks(per_group)
        .flat_map(|machines| vec![Some(machines[0].as_str().to_string()); machines.len()])
        .collect()
}

/// Puts each new machine into the zone with the fewest peers and new machines so far.
fn in_zones(zones: &[String], order: &SpreadRequest<'_>) -> Vec<Option<String>> {
    let mut placed = order.peers.to_vec();
    for _ in order.new {
        let emptiest = zones.iter().min_by_key(|zone| occurrences(&placed, zone));
        placed.push(emptiest.cloned());
    }
    placed.split_off(order.peers.len())
}

/// Whether all machines with the same data are sure to be on different servers: in one placement
/// group, or in different zones. `None` if there is only one such machine.
pub fn are_apart(
    spread: &SpreadStrategy,
    order: &SpreadRequest<'_>,
    placements: &[Option<String>],
) -> Option<bool> {
    let is_apart = |one: &Option<String>, other: &Option<String>| match (spread, one, other) {
        (SpreadStrategy::Groups(_), Some(one), Some(other)) => one == other,
        (SpreadStrategy::Zones(_), Some(one), Some(other)) => one != other,
        _ => false,
    };
    let mut pairs = vec![];
    for copies in placements.chunks(order.copies) {
        for (index, one) in copies.iter().enumerate() {
            pairs.extend(
                copies[..index].iter().chain(order.peers).map(|other| is_apart(one, other)),
            );
        }
    }
    (!pairs.is_empty()).then(|| !pairs.contains(&false))
}

/// The note in the plan if the machines are known to be apart.
pub fn separation_note(spread: &SpreadStrategy) -> &'static str {
    match spread {
        SpreadStrategy::Zones(_) => "the machines are in different availability zones",
        SpreadStrategy::Groups(_) | SpreadStrategy::Unsupported => {
            "the machines are on different physical servers"
        }
    }
}

/// The warning in the plan if the machines may share a physical server.
pub fn warning(spread: &SpreadStrategy, provider: &str, region: &str) -> String {
    let why = match spread {
        SpreadStrategy::Groups(size) => {
            format!("they are not all in one placement group, which takes {size}")
        }
        SpreadStrategy::Zones(zones) => format!(
            "they are not known to be in different zones, of which {} offer this plan",
            zones.len()
        ),
        SpreadStrategy::Unsupported => "this provider cannot keep them apart".into(),
    };
    format!(
        "machines of {provider} in {region} may share a physical server and fail together, because {why}; a node in another region avoids that"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One letter for each machine: `-` has no placement, and a new group is the number of its
    /// first machine.
    fn outcome(
        spread: &SpreadStrategy,
        (new, copies): (usize, usize),
        peers: &str,
        others: &str,
    ) -> (String, Option<bool>) {
        let read = |text: &str| {
            text.chars().map(|c| (c != '-').then(|| c.to_string())).collect::<Vec<_>>()
        };
        let new: Vec<MachineId> = (0..new).map(|_| MachineId::new()).collect();
        let taken = read(&format!("{peers}{others}"));
        let peers = read(peers);
        let order = SpreadRequest { new: &new, copies, peers: &peers, taken: &taken };
        let placements = place(spread, &order);
        let letter = |placement: &Option<String>| match new
            .iter()
            .position(|id| placement.as_deref() == Some(id.as_str()))
        {
            Some(index) => index.to_string(),
            None => placement.as_deref().unwrap_or("-").to_string(),
        };
        (placements.iter().map(letter).collect(), are_apart(spread, &order, &placements))
    }

    #[test]
    fn copies_are_kept_apart_or_known_not_to_be() {
        let groups = SpreadStrategy::Groups(5);
        let zones = SpreadStrategy::Zones(vec!["a".into(), "b".into(), "c".into()]);
        for (spread, new, peers, others, placed, apart) in [
            (&groups, (1, 1), "", "g", "0", None),
            (&groups, (3, 3), "", "g", "000", Some(true)),
            (&groups, (6, 2), "", "", "000044", Some(true)),
            (&groups, (6, 6), "", "", "000005", Some(false)),
            (&groups, (1, 1), "gg", "gg", "g", Some(true)),
            (&groups, (1, 1), "gg", "ggg", "0", Some(false)),
            (&groups, (1, 1), "-g", "", "g", Some(false)),
            (&zones, (6, 2), "", "", "abcabc", Some(true)),
            (&zones, (4, 4), "", "", "abca", Some(false)),
            (&zones, (1, 1), "ac", "bb", "b", Some(true)),
            (&zones, (1, 1), "-", "", "a", Some(false)),
            (&SpreadStrategy::Zones(vec![]), (2, 2), "", "", "--", Some(false)),
            (&SpreadStrategy::Unsupported, (1, 1), "", "-", "-", None),
            (&SpreadStrategy::Unsupported, (2, 2), "", "", "--", Some(false)),
        ] {
            assert_eq!(
                outcome(spread, new, peers, others),
                (placed.to_string(), apart),
                "{spread:?} {new:?} beside {peers}"
            );
        }
    }
}
