//! Compares a copy with its source, key by key.
//!
//! While the source accepts writes, a key may differ only if the source has reported a change of it
//! that was not copied yet. Such a key is compared after its next copy, and for the last time when
//! the source accepts no more writes.

use super::copy::{BATCH_KEYS, Copy, scan};
use crate::{
    comparison::Comparison,
    info::{Info, KeyCounts},
    values::{Key, out_of_memory_error},
};
use mainstay_drivers::{Result, progress::Progress};
use mainstay_model::{Error, ErrorCode, text::pluralize};
use redis::pipe;
use std::{
    collections::HashSet,
    time::{Duration, Instant},
};

/// How often a comparison starts over, and how often it continues with the keys that have changed
/// during it.
const MAX_ROUNDS: usize = 3;
/// The time that the last comparison may add to the pause of a cutover. `MAX_PAUSE_BYTES` limits
/// the large values that it reads.
const MAX_PAUSE_TIME: Duration = Duration::from_millis(400);
const MAX_PAUSE_BYTES: usize = 1 << 20;

/// One comparison of all keys, or of some.
#[derive(Default)]
pub(super) struct ComparisonPass {
    comparison: Comparison,
    /// How many keys the source had evicted when it stopped accepting writes. It continues to
    /// evict.
    evicted_before: Option<u64>,
    /// The number of keys that only the target has because of such evictions.
    evicted: u64,
}

impl ComparisonPass {
    pub fn with_evictions_before(evicted_before: Option<u64>) -> ComparisonPass {
        ComparisonPass { evicted_before, ..ComparisonPass::default() }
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
    /// Compares the copy with a source that accepts writes. Returns notes on what could not be
    /// compared.
    pub async fn verify(&mut self, progress: &Progress) -> Result<Vec<String>> {
        let live_pass = || {
            let mut pass = ComparisonPass::default();
            pass.comparison.skips_groups = true;
            pass
        };
        for _ in 0..MAX_ROUNDS {
            self.unverified = None;
            self.catch_up(None, progress).await?;
            let mut pass = live_pass();
            self.compare_all(&mut pass, progress).await?;
            // Compare the keys that have changed meanwhile. If the copy has to start over, it sets
            // `unverified` to `None`, and the outer loop compares all keys again.
            self.unverified = Some(HashSet::new());
            for _ in 0..MAX_ROUNDS {
                self.catch_up(None, progress).await?;
                let Some(changed) = self.unverified.as_mut().map(std::mem::take) else { break };
                self.compare_in_all_databases(&mut live_pass(), &Vec::from_iter(changed)).await?;
            }
            if self.unverified.is_some() {
                return Ok(pass.notes());
            }
        }
        let reason = "a database of the source was emptied or swapped during each comparison";
        Err(Error::conflict(
            ErrorCode::SourceChanged,
            format!("{reason}; stop that for the cutover, or migrate with --method once"),
        ))
    }

    /// Copies and compares the last changes of a source that accepts no more writes. Returns notes
    /// on what could not be compared.
    pub async fn finish(&mut self) -> Result<Vec<String>> {
        let mut pass = ComparisonPass::default();
        let progress = Progress::default();
        self.catch_up(None, &progress).await?;
        self.copy_untracked_state().await?;
        let Some(changed) = self.unverified.take() else {
            return self.compare_all(&mut pass, &progress).await.map(|()| pass.notes());
        };
        let changed_count = changed.len();
        let databases = self.databases().await?;
        let started = Instant::now();
        let size = |key: &Key| {
            databases
                .iter()
                .filter_map(|database| self.large_dump_sizes.get(&(*database, key.clone())))
                .sum::<usize>()
        };
        // Compare the smallest keys first, as many as the limits of the pause allow.
        let mut sized: Vec<_> = changed.into_iter().map(|key| (size(&key), key)).collect();
        sized.sort_unstable_by_key(|(size, _)| *size);
        let mut bytes = 0;
        let mut compared = 0;
        let fits = |(size, key)| {
            bytes += size;
            (bytes <= MAX_PAUSE_BYTES).then_some(key)
        };
        let keys: Vec<Key> = sized.into_iter().map_while(fits).collect();
        for batch in keys.chunks(BATCH_KEYS) {
            if started.elapsed() > MAX_PAUSE_TIME {
                break;
            }
            self.compare_in_all_databases(&mut pass, batch).await?;
            compared += batch.len();
        }
        let rest = pluralize(changed_count - compared, "key");
        let note = format!(
            "copied with a checksum, but not compared again, to keep the pause short: {rest} with changes until the cutover"
        );
        Ok(pass.notes().into_iter().chain((compared < changed_count).then_some(note)).collect())
    }

    /// Compares all keys of the source, and then those that only the target has.
    pub async fn compare_all(
        &mut self,
        pass: &mut ComparisonPass,
        progress: &Progress,
    ) -> Result<()> {
        progress.start_phase("comparing the keys");
        for database in self.databases().await? {
            self.select(database).await?;
            for scans_target in [false, true] {
                let mut cursor = 0;
                loop {
                    let (next, keys) = scan(
                        if scans_target { &mut self.target } else { &mut self.source },
                        cursor,
                    )
                    .await?;
                    let keys =
                        if scans_target { self.keys_missing_at_source(keys).await? } else { keys };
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

    async fn keys_missing_at_source(&mut self, keys: Vec<Key>) -> Result<Vec<Key>> {
        let mut pipeline = pipe();
        for key in &keys {
            pipeline.cmd("EXISTS").arg(key);
        }
        let found: Vec<u64> = if keys.is_empty() {
            vec![]
        } else {
            self.source.session.query_pipeline("looking for the keys", &pipeline).await?
        };
        Ok(keys
            .into_iter()
            .zip(found)
            .filter(|(_, found)| *found == 0)
            .map(|(key, _)| key)
            .collect())
    }

    async fn compare_in_all_databases(
        &mut self,
        pass: &mut ComparisonPass,
        keys: &[Key],
    ) -> Result<()> {
        for database in self.databases().await? {
            self.select(database).await?;
            self.compare(pass, keys).await?;
        }
        Ok(())
    }

    /// Compares the keys in the selected database, and fails at the first unexplained difference.
    /// A live copy may differ in keys whose change was reported but not copied yet. Any other copy
    /// may have as many extra keys as the source has evicted since its writes were stopped.
    async fn compare(&mut self, pass: &mut ComparisonPass, keys: &[Key]) -> Result<()> {
        for batch in keys.chunks(BATCH_KEYS) {
            let mut differences = pass
                .comparison
                .differences(&mut self.source, &mut self.target, batch, batch)
                .await?;
            if differences.is_empty() {
                continue;
            }
            if let Some(tracking) = &mut self.tracking {
                tracking
                    .changes(|changes| {
                        differences.retain(|difference| {
                            !changes.is_everything && !changes.keys.contains(&difference.key)
                        })
                    })
                    .await?;
            } else if differences.iter().all(|difference| difference.is_extra) {
                pass.evicted += differences.len() as u64;
                if pass.evicted
                    <= evicted_since(&self.source.session.info().await?, pass.evicted_before)
                {
                    continue;
                }
            }
            if let Some(first) = differences.first() {
                require_no_evictions(&self.target.session.info().await?)?;
                let message = format!(
                    "the copy is not complete or differs from the source: in database {}, {first}",
                    self.database
                );
                return Err(Error::integrity(message)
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

/// Fails if the target has evicted keys since it was flushed.
pub(super) fn require_no_evictions(target: &Info) -> Result<()> {
    if target.number::<u64>("evicted_keys").is_some_and(|evicted| evicted > 0) {
        Err(out_of_memory_error())
    } else {
        Ok(())
    }
}

/// Compares the numbers of functions and of keys without an expiry time. Keys that expire cannot be
/// counted, as each server removes them at its own moment. A hash with fields that expire may be
/// counted or not.
pub(super) fn compare_counts(
    source: &Info,
    target: &Info,
    evicted_before: Option<u64>,
) -> Result<()> {
    require_no_evictions(target)?;
    let incomplete =
        |detail: String| Err(Error::integrity(format!("the copy is not complete: {detail}")));
    let source_functions = source.number::<u64>("number_of_functions");
    let target_functions = target.number::<u64>("number_of_functions");
    if let Some((expected, actual)) = source_functions.zip(target_functions)
        && expected != actual
    {
        return incomplete(format!(
            "the cluster has {}, the source {expected}",
            pluralize(actual, "function")
        ));
    }
    let evicted = evicted_since(source, evicted_before);
    let source_keyspace = source.keyspace();
    let target_keyspace = target.keyspace();
    // The least and the most keys of a database that never expire.
    let bounds = |counts: &KeyCounts| {
        (
            counts.keys.saturating_sub(counts.expires + counts.expiring_hashes),
            counts.keys.saturating_sub(counts.expires),
        )
    };
    for database in source_keyspace.keys().chain(target_keyspace.keys()) {
        let (source_min, source_max) = source_keyspace.get(database).map_or((0, 0), bounds);
        let (target_min, target_max) = target_keyspace.get(database).map_or((0, 0), bounds);
        if target_max < source_min || target_min > source_max + evicted {
            return incomplete(format!(
                "database {database} has {target_max} keys without an expiry, the source {source_max}"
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
        for (source, target, ok) in [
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
                compare_counts(&source, &target, Some(4)).is_ok(),
                ok,
                "{:?} {:?}",
                source.keyspace(),
                target.keyspace()
            );
        }
    }
}
