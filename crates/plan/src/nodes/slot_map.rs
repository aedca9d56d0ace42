//! Assigns hash slots to shards, now and after a change of the number of shards.

use mainstay_model::{
    ActionKind, Error, ErrorCode, NodeId, Result,
    amount::approximate_size,
    backup::BackupMetadata,
    cluster::Cluster,
    shard::{HashSlots, ShardMetadata, ShardState},
};
use std::collections::BTreeMap;

/// The slots of each shard, by the shard's number.
pub type SlotMap = BTreeMap<u32, HashSlots>;
/// What the primaries report, by the number of their shard.
pub type States = BTreeMap<u32, ShardState>;

#[derive(Debug, Clone, PartialEq)]
pub struct Move {
    pub from: u32,
    pub to: u32,
    pub slots: HashSlots,
}

pub fn current_map(states: &States) -> SlotMap {
    states.iter().map(|(number, state)| (*number, state.slots.clone())).collect()
}

/// The numbers of `count` shards: the lowest of those that exist, then new ones.
pub fn shard_numbers(existing: impl Iterator<Item = u32> + Clone, count: u32) -> Vec<u32> {
    let next = existing.clone().max().unwrap_or(0) + 1;
    existing.chain(next..).take(count as usize).collect()
}

/// The same number of slots for each of these shards, with as few moves as possible.
pub fn balanced(current: &SlotMap, numbers: &[u32]) -> SlotMap {
    // The shards that have the most slots get the largest quotas.
    let mut by_size = numbers.to_vec();
    by_size.sort_by_key(|number| std::cmp::Reverse(current.get(number).map_or(0, HashSlots::len)));
    let mut quotas: Vec<usize> =
        HashSlots::split_evenly(numbers.len()).iter().map(HashSlots::len).collect();
    quotas.sort_by(|a, b| b.cmp(a));
    // Each shard keeps its own slots up to its quota, and is then filled up with the free ones.
    let retained_slots = |(number, quota): (u32, usize)| {
        (
            number,
            quota,
            current.get(&number).into_iter().flat_map(HashSlots::iter).take(quota).collect(),
        )
    };
    let kept: Vec<(u32, usize, HashSlots)> =
        by_size.into_iter().zip(quotas).map(retained_slots).collect();
    let free = kept.iter().fold(HashSlots::all(), |free, (_, _, slots)| free.without(slots));
    let mut free = free.iter();
    kept.iter()
        .map(|(number, quota, slots)| {
            (*number, slots.iter().chain(free.by_ref().take(quota - slots.len())).collect())
        })
        .collect()
}

/// The moves that turn `current` into `wanted`, at most one from each shard to each other.
pub fn moves(current: &SlotMap, wanted: &SlotMap) -> Vec<Move> {
    let between = |(from, source_slots): (&u32, &HashSlots),
                   (to, target_slots): (&u32, &HashSlots)| Move {
        from: *from,
        to: *to,
        slots: source_slots.intersection(target_slots),
    };
    let all = current.iter().flat_map(|from| {
        wanted.iter().filter(move |to| to.0 != from.0).map(move |to| between(from, to))
    });
    all.filter(|slot_move| !slot_move.slots.is_empty()).collect()
}

/// Estimates how much of the source shard's `amount` a move takes along, if keys are spread evenly.
pub fn estimate_moved_amount(
    states: &States,
    slot_move: &Move,
    amount: fn(&ShardState) -> u64,
) -> u64 {
    states.get(&slot_move.from).map_or(0, |from| {
        amount(from) * slot_move.slots.len() as u64 / from.slots.len().max(1) as u64
    })
}

/// An error if a shard would need more than its memory: it would refuse writes, or evict keys.
pub fn require_enough_memory(states: &States, moves: &[Move]) -> Result<()> {
    for (number, state) in states {
        let gained: u64 = moves
            .iter()
            .filter(|slot_move| slot_move.to == *number)
            .map(|slot_move| estimate_moved_amount(states, slot_move, |from| from.memory_bytes))
            .sum();
        if let Some(limit) = state
            .memory_limit_bytes
            .filter(|limit| gained > 0 && state.memory_bytes + gained > limit / 10 * 9)
        {
            let needed = approximate_size(state.memory_bytes + gained);
            let limit = approximate_size(limit);
            let resize = ActionKind::ResizeCluster.action();
            let settings = ActionKind::ChangeSettings.action();
            let sentence = format!(
                "shard {number} would hold about {needed}, more than 90 % of its limit of \
                 {limit}; raise the limit with {resize} or {settings}, or keep more shards"
            );
            return Err(
                Error::conflict(ErrorCode::DoesNotFit, sentence).with_actions([resize, settings])
            );
        }
    }
    Ok(())
}

/// The primaries of a sharded cluster, each with the slots that it gets: those of the backup, if
/// that has as many shards.
pub fn for_restore(cluster: &Cluster, backup: Option<&BackupMetadata>) -> Vec<(NodeId, HashSlots)> {
    let shards = &cluster.setup.shards;
    let backup_slots = backup.into_iter().flat_map(|facts| &facts.shards).map(ShardMetadata::slots);
    let backup_slots: Vec<HashSlots> = backup_slots.filter(|slots| !slots.is_empty()).collect();
    let slots = if backup_slots.len() == shards.len() {
        backup_slots
    } else {
        HashSlots::split_evenly(shards.len())
    };
    shards.iter().map(|shard| shard.primary.clone()).zip(slots).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::shard::{MAX_SHARDS, SLOT_COUNT};

    #[test]
    fn every_change_is_balanced_and_moves_no_slot_in_vain() {
        let mut now: SlotMap = [(1, HashSlots::all())].into();
        for count in [3, 5, 3, 3, 4, MAX_SHARDS, 7, 1] {
            let wanted = balanced(&now, &shard_numbers(now.keys().copied(), count));
            assert!(HashSlots::is_partition(wanted.values()));
            assert!(
                wanted
                    .values()
                    .all(
                        |slots| slots.len().abs_diff(usize::from(SLOT_COUNT) / count as usize) <= 1
                    ),
                "{count}"
            );
            let moves = moves(&now, &wanted);
            assert!(
                moves.iter().all(|one| moves.iter().all(|other| other.to != one.from)),
                "{count}: a shard gives and takes"
            );
            assert_eq!(moves.is_empty(), now.len() == wanted.len());
            now = wanted;
        }
    }

    #[test]
    fn shards_are_not_merged_beyond_their_memory() {
        for (each, limit, fits) in
            [(400, Some(1000), true), (460, Some(1000), false), (900, None, true)]
        {
            let state = |slots| ShardState {
                slots,
                memory_bytes: each,
                memory_limit_bytes: limit,
                ..ShardState::default()
            };
            let states: States =
                (1..).zip(HashSlots::split_evenly(2).into_iter().map(state)).collect();
            let to = |numbers: &[u32]| {
                require_enough_memory(
                    &states,
                    &moves(&current_map(&states), &balanced(&current_map(&states), numbers)),
                )
            };
            assert_eq!((to(&[1]).is_ok(), to(&[1, 2, 3]).is_ok()), (fits, true), "{each}");
        }
    }
}
