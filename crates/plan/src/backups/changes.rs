//! Decides about the changes of a cluster: their IDs, which parts of the WAL archive have them, and
//! how one is undone.

use super::pitr::{RecoverySource, Span, stretches};
use mainstay_model::{
    ClusterId, Error, ErrorCode, Result, StorageId, Time,
    change::{Change, ChangeFilter, Effect, EffectKind, ID_PREFIX, StoredChange},
    wal::WalPart,
};
use sha2::{Digest, Sha256};

/// A part's time is taken before its position is read, and some engines have a coarse clock. So it
/// may have changes of this many seconds outside its period.
const SLACK_SECONDS: i64 = 5;

/// Gives a change its ID, which is the same whenever it is found, also on another machine.
pub fn identify(cluster: &ClusterId, chain: &str, change: Change) -> StoredChange {
    const ALPHABET: &[u8; 32] = b"0123456789abcdefghjkmnpqrstvwxyz";
    const LENGTH: usize = 10;
    let hash = Sha256::digest(format!("{cluster} {chain} {}", change.position));
    let letters = hash[..LENGTH].iter().map(|byte| char::from(ALPHABET[usize::from(byte % 32)]));
    let id = format!("{ID_PREFIX}{}", String::from_iter(letters));
    StoredChange { id, cluster: cluster.clone(), chain: chain.into(), change, undone_by: None }
}

/// A part, and the time from which it has the changes.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct PartPeriod<'a> {
    pub part: &'a WalPart,
    pub from: Time,
}

impl PartPeriod<'_> {
    /// No change of the part is later.
    pub fn latest(&self) -> Time {
        self.part.until.plus_seconds(SLACK_SECONDS)
    }

    pub fn overlaps(&self, filter: &ChangeFilter) -> bool {
        self.latest() >= filter.since && self.from.plus_seconds(-SLACK_SECONDS) <= filter.until
    }
}

/// Chooses parts that have all archived WAL, from the first of the `storages` that has each. They
/// are ordered newest first.
pub fn covering_parts<'a>(parts: &'a [WalPart], storages: &[StorageId]) -> Vec<PartPeriod<'a>> {
    let mut all = stretches(parts);
    all.sort_by_key(|stretch| storages.iter().position(|storage| storage == stretch.storage));
    let mut chosen = vec![];
    for (index, stretch) in all.iter().enumerate() {
        let mut from = None;
        for part in &stretch.parts {
            let is_covered = all[..index].iter().any(|earlier| {
                earlier.chain == stretch.chain && earlier.from <= part.from && earlier.to >= part.to
            });
            if !is_covered {
                chosen.push(PartPeriod { part, from: from.unwrap_or(part.chain_started_at) });
            }
            from = Some(part.until);
        }
    }
    chosen.sort_by_key(|period| std::cmp::Reverse(period.part.until));
    chosen
}

/// Returns the periods of which changes may be missing, oldest first: the gaps between the recovery
/// `windows`, the WAL that was not read for changes, and the `others`.
pub fn unread_periods(
    parts: &[PartPeriod<'_>],
    windows: &[Span],
    others: Vec<(Time, Time)>,
    filter: &ChangeFilter,
) -> Vec<(Time, Time)> {
    let mut periods = others;
    periods.extend(windows.windows(2).map(|pair| (pair[0].to, pair[1].from)));
    periods.extend(parts.iter().filter(|p| !p.part.has_changes).map(|p| (p.from, p.part.until)));
    periods.retain(|(from, to)| from < to && *to >= filter.since && *from <= filter.until);
    periods.sort();
    periods.dedup_by(|later, earlier| {
        let adjoins = later.0 <= earlier.1;
        if adjoins {
            earlier.1 = earlier.1.max(later.1);
        }
        adjoins
    });
    periods
}

/// Adds parts to a restore until it has the whole change. Fails if the archive does not lead there.
pub fn reach(chosen: &mut RecoverySource, parts: &[WalPart], stored: &StoredChange) -> Result<()> {
    let position = stored.change.position;
    let end = chosen.parts.last().filter(|last| last.chain_id == stored.chain).map(|last| last.to);
    let all = stretches(parts);
    let stretch = all.iter().find(|stretch| {
        let has_end = end.is_some_and(|end| (stretch.from..=stretch.to).contains(&end));
        *stretch.storage == chosen.storage && stretch.chain == stored.chain && has_end
    });
    let Some(stretch) = stretch.filter(|stretch| stretch.to >= position) else {
        let why = format!("the WAL archive has a gap before change {}", stored.id);
        return Err(Error::conflict(ErrorCode::LogMissing, why));
    };
    for part in &stretch.parts {
        let end = chosen.parts.last().map_or(0, |last| last.to);
        if end < position && part.to > end {
            chosen.parts.push((*part).clone());
        }
    }
    Ok(())
}

/// How a change is undone.
#[derive(Debug, Clone, PartialEq)]
pub enum UndoMethod {
    Rows,
    /// Its effects are dropped tables or databases, which are restored as a whole.
    Drops,
    /// It cannot be undone, for this reason.
    None(&'static str),
}

pub fn undo_method(change: &Change) -> UndoMethod {
    use EffectKind::{Deleted, Dropped, Emptied, Inserted, Updated};
    let is_about_rows =
        |e: &Effect| [Inserted, Updated, Deleted, Emptied].iter().any(|k| e.kind == *k);
    let is_drop = |e: &Effect| e.kind == Dropped && e.column.is_none();
    let effects = &change.effects;
    if change.is_incomplete {
        UndoMethod::None("not all of it could be read from the WAL")
    } else if effects.iter().all(is_about_rows) {
        UndoMethod::Rows
    } else if effects.iter().all(is_drop) {
        UndoMethod::Drops
    } else if effects.iter().any(is_drop) {
        UndoMethod::None("it dropped a table, and changed other things too")
    } else {
        UndoMethod::None("it changed the definition of a table")
    }
}

#[cfg(test)]
mod tests {
    use super::{super::pitr::tests::part, *};
    use EffectKind::*;

    fn change(kinds: &[EffectKind]) -> Change {
        let effects = kinds.iter().map(|kind| Effect::new(*kind, None, None)).collect();
        Change { at: Time(0), position: 9, transaction: "1".into(), effects, is_incomplete: false }
    }

    #[test]
    fn only_rows_or_only_drops_are_undone() {
        assert_eq!(undo_method(&change(&[Emptied, Inserted])), UndoMethod::Rows);
        assert_eq!(undo_method(&change(&[Dropped, Dropped])), UndoMethod::Drops);
        let mut column = change(&[Dropped]);
        column.effects[0].column = Some("price".into());
        let incomplete = Change { is_incomplete: true, ..change(&[Updated]) };
        for refused in
            [change(&[Dropped, Inserted]), change(&[Altered, Updated]), column, incomplete]
        {
            assert!(matches!(undo_method(&refused), UndoMethod::None(_)), "{refused:?}");
        }
    }

    #[test]
    fn a_far_storage_is_read_only_for_what_the_near_one_lacks() {
        let [near, far] = [StorageId::new(), StorageId::new()];
        let timed = |storage, from: u64, to: u64| WalPart {
            until: Time(0).plus_seconds(to.cast_signed()),
            chain_started_at: Time(0),
            has_changes: from != 20,
            ..part(storage, "chain", from, to)
        };
        let parts =
            [(&far, 0, 10), (&far, 10, 20), (&far, 20, 30), (&near, 0, 10), (&near, 20, 30)]
                .map(|(storage, from, to)| timed(storage, from, to));
        let chosen = covering_parts(&parts, &[near.clone(), far.clone()]);
        assert_eq!(
            Vec::from_iter(chosen.iter().map(|p| p.part)),
            [&parts[4], &parts[1], &parts[3]]
        );
        let filter = ChangeFilter::default();
        let unread = unread_periods(&chosen, &[], vec![(parts[2].until, Time(1 << 40))], &filter);
        assert_eq!(unread, [(Time(0), Time(1 << 40))]);
    }
}
