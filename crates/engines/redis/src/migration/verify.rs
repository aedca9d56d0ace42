//! Compares a copy with its source, key by key.
//!
//! While the source takes writes, a key may differ only if the source has reported a change of it
//! that was not copied yet. Such a key is compared after its next copy, the last time when the
//! source takes no more writes.

use super::copy::{BATCH, Copy, scan};
use crate::{
    comparison::Comparison,
    info::{Info, Keys},
    values::{Key, no_room},
};
use mainstay_drivers::{Result, progress::Progress};
use mainstay_model::{Error, ErrorCode, text::pluralize};
use redis::pipe;
use std::{
    collections::HashSet,
    time::{Duration, Instant},
};

/// How often a comparison begins anew, and how often it goes on to the keys that have changed
/// during it.
const ROUNDS: usize = 3;
/// What the last comparison may add to the pause of a cutover, and how many bytes of large values
/// it reads at most.
const PAUSE: Duration = Duration::from_millis(400);
const PAUSE_BYTES: usize = 1 << 20;

/// One comparison of all keys, or of some.
#[derive(Default)]
pub(super) struct Pass {
    comparison: Comparison,
    /// How many keys the source had evicted when it stopped taking writes. It goes on evicting.
    evicted_before: Option<u64>,
    /// Keys that only the cluster has because of that.
    evicted: u64,
}

impl Pass {
    pub fn since(evicted_before: Option<u64>) -> Pass {
        Pass { evicted_before, ..Pass::default() }
    }

    pub fn notes(&self) -> Vec<String> {
        let evicted = format!(
            "the cluster keeps {} that the source evicted after the copy",
            pluralize(self.evicted, "key")
        );
        self.comparison.notes().into_iter().chain((self.evicted > 0).then_some(evicted)).collect()
    }
}

impl Copy {
    /// For a source that takes writes. Returns what could not be compared.
    pub async fn verify(&mut self, progress: &Progress) -> Result<Vec<String>> {
        let live = || {
            let mut pass = Pass::default();
            pass.comparison.skips_groups = true;
            pass
        };
        for _ in 0..ROUNDS {
            self.unverified = None;
            self.catch_up(None, progress).await?;
            let mut pass = live();
            self.compare_all(&mut pass, progress).await?;
            self.unverified = Some(HashSet::new());
            for _ in 0..ROUNDS {
                self.catch_up(None, progress).await?;
                let Some(changed) = self.unverified.as_mut().map(std::mem::take) else { break };
                self.compare_everywhere(&mut live(), &Vec::from_iter(changed)).await?;
            }
            if self.unverified.is_some() {
                return Ok(pass.notes());
            }
        }
        let why = "a database of the source was emptied or swapped during each comparison";
        Err(Error::conflict(
            ErrorCode::SourceChanged,
            format!("{why}; stop that for the cutover, or migrate with --method once"),
        ))
    }

    /// For a source that takes no more writes: the last changes are copied and compared. Returns
    /// what could not be compared.
    pub async fn finish(&mut self) -> Result<Vec<String>> {
        let mut pass = Pass::default();
        let progress = Progress::default();
        self.catch_up(None, &progress).await?;
        self.copy_unreported().await?;
        let Some(changed) = self.unverified.take() else {
            return self.compare_all(&mut pass, &progress).await.map(|()| pass.notes());
        };
        let all = changed.len();
        let databases = self.databases().await?;
        let begun = Instant::now();
        let size = |key: &Key| {
            databases
                .iter()
                .filter_map(|database| self.large.get(&(*database, key.clone())))
                .sum::<usize>()
        };
        let mut sized: Vec<_> = changed.into_iter().map(|key| (size(&key), key)).collect();
        sized.sort_unstable_by_key(|(size, _)| *size);
        let mut bytes = 0;
        let mut compared = 0;
        let fits = |(size, key)| {
            bytes += size;
            (bytes <= PAUSE_BYTES).then_some(key)
        };
        let keys: Vec<Key> = sized.into_iter().map_while(fits).collect();
        for batch in keys.chunks(BATCH) {
            if begun.elapsed() > PAUSE {
                break;
            }
            self.compare_everywhere(&mut pass, batch).await?;
            compared += batch.len();
        }
        let rest = pluralize(all - compared, "key");
        let rest = format!(
            "copied with a checksum, but not compared again, to keep the pause short: {rest} with changes until the cutover"
        );
        Ok(pass.notes().into_iter().chain((compared < all).then_some(rest)).collect())
    }

    /// All keys of the source, and then those that only the cluster has.
    pub async fn compare_all(&mut self, pass: &mut Pass, progress: &Progress) -> Result<()> {
        progress.start_phase("comparing the keys");
        for database in self.databases().await? {
            self.select(database).await?;
            for of_cluster in [false, true] {
                let mut cursor = 0;
                loop {
                    let (next, keys) =
                        scan(if of_cluster { &mut self.to } else { &mut self.from }, cursor)
                            .await?;
                    let keys = if of_cluster { self.not_at_source(keys).await? } else { keys };
                    self.compare(pass, &keys).await?;
                    progress.add(keys.iter().map(|key| key.len() as u64).sum());
                    cursor = next;
                    if cursor == 0 {
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    async fn not_at_source(&mut self, keys: Vec<Key>) -> Result<Vec<Key>> {
        let mut ask = pipe();
        for key in &keys {
            ask.cmd("EXISTS").arg(key);
        }
        let found: Vec<u64> = if keys.is_empty() {
            vec![]
        } else {
            self.from.session.ask_all("looking for the keys", &ask).await?
        };
        Ok(keys
            .into_iter()
            .zip(found)
            .filter(|(_, found)| *found == 0)
            .map(|(key, _)| key)
            .collect())
    }

    async fn compare_everywhere(&mut self, pass: &mut Pass, keys: &[Key]) -> Result<()> {
        for database in self.databases().await? {
            self.select(database).await?;
            self.compare(pass, keys).await?;
        }
        Ok(())
    }

    async fn compare(&mut self, pass: &mut Pass, keys: &[Key]) -> Result<()> {
        for batch in keys.chunks(BATCH) {
            let mut found =
                pass.comparison.differences(&mut self.from, &mut self.to, batch, batch).await?;
            if found.is_empty() {
                continue;
            }
            if let Some(tracking) = &mut self.tracking {
                tracking
                    .changes(|changes| {
                        found.retain(|one| {
                            !changes.is_everything && !changes.keys.contains(&one.key)
                        })
                    })
                    .await?;
            } else if found.iter().all(|one| one.is_extra) {
                pass.evicted += found.len() as u64;
                if pass.evicted
                    <= evicted_since(&self.from.session.info().await?, pass.evicted_before)
                {
                    continue;
                }
            }
            if let Some(first) = found.first() {
                refuse_evictions(&self.to.session.info().await?)?;
                let sentence = format!(
                    "the copy is not complete or differs from the source: in database {}, {first}",
                    self.database
                );
                return Err(Error::integrity(sentence)
                    .with_hint("make sure that nothing writes to the cluster, and migrate again"));
            }
        }
        Ok(())
    }
}

fn evicted_since(source: &Info, before: Option<u64>) -> u64 {
    source
        .number::<u64>("evicted_keys")
        .zip(before)
        .map_or(0, |(now, before)| now.saturating_sub(before))
}

pub(super) fn refuse_evictions(cluster: &Info) -> Result<()> {
    if cluster.number::<u64>("evicted_keys").is_some_and(|evicted| evicted > 0) {
        Err(no_room())
    } else {
        Ok(())
    }
}

/// Keys that expire cannot be counted, as each server removes them at a moment of its own. A hash
/// with fields that expire may be one of them or not.
pub(super) fn compare_counts(
    theirs: &Info,
    ours: &Info,
    evicted_before: Option<u64>,
) -> Result<()> {
    refuse_evictions(ours)?;
    let incomplete =
        |found: String| Err(Error::integrity(format!("the copy is not complete: {found}")));
    let [there, here] = [theirs, ours].map(|info| info.number::<u64>("number_of_functions"));
    if let Some((there, here)) = there.zip(here).filter(|(there, here)| there != here) {
        return incomplete(format!(
            "the cluster has {}, the source {there}",
            pluralize(here, "function")
        ));
    }
    let evicted = evicted_since(theirs, evicted_before);
    let theirs = theirs.keyspace();
    let ours = ours.keyspace();
    let lasting = |n: &Keys| {
        (n.keys.saturating_sub(n.expires + n.expiring_hashes), n.keys.saturating_sub(n.expires))
    };
    for database in theirs.keys().chain(ours.keys()) {
        let [(least_there, there), (least_here, here)] =
            [&theirs, &ours].map(|all| all.get(database).map_or((0, 0), lasting));
        if here < least_there || least_here > there + evicted {
            return incomplete(format!(
                "database {database} has {here} keys without an expiry, the source {there}"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_may_differ_only_by_what_expires_or_was_evicted() {
        let info = |keys: u64, hashes: u64, evicted: u64| {
            Info::parse(&format!(
                "evicted_keys:{evicted}\r\ndb2:keys={keys},expires=1,avg_ttl=0,subexpiry={hashes}\r\n"
            ))
        };
        for (theirs, ours, ok) in [
            (info(9, 0, 4), info(9, 0, 0), true),
            (info(9, 0, 4), info(8, 0, 0), false),
            (info(9, 0, 4), info(10, 0, 0), false),
            (info(9, 0, 5), info(10, 0, 0), true),
            (info(9, 1, 4), info(8, 0, 0), true),
            (info(9, 0, 4), info(10, 1, 0), true),
            (info(9, 1, 4), info(7, 0, 0), false),
            (info(9, 0, 4), info(9, 0, 1), false),
        ] {
            assert_eq!(
                compare_counts(&theirs, &ours, Some(4)).is_ok(),
                ok,
                "{:?} {:?}",
                theirs.keyspace(),
                ours.keyspace()
            );
        }
    }
}
