//! Moves the keys of open slots, one batch after the other.
//!
//! The source deletes a key as soon as the target's primary has it. Therefore a copy of each batch
//! stays in memory here until the target's replicas have it too.
//!
//! A slot is *open* while it migrates. A *conflict* is a key that has different values at the
//! source and at the target, after an interrupted move.

use super::{
    importing::{self, DumpedKey},
    large_keys::{self, LARGE_BYTES},
    move_settings,
    primary::{Primary, set_slots},
    slot,
};
use crate::{
    connect::Session,
    names::ADMIN_USER,
    values::{Key, shown_key},
};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    progress::Progress,
};
use mainstay_model::{ActionKind, Error, ErrorCode, amount::approximate_size, text::pluralize};
use redis::{Value, cmd, pipe};
use std::time::Duration;

/// How many keys of each slot one batch has at most.
const KEYS_AT_ONCE: usize = 64;
/// How long the source waits for the target to accept more data of a small key.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// What `MIGRATE` does if the target has a key already.
#[derive(Clone, Copy, PartialEq)]
enum IfKeyExists {
    Fail,
    Replace,
}

/// A move of keys from the primary on `node` to the one on `target_peer`.
pub(super) struct Transfer<'a> {
    pub node: &'a Node,
    pub target_peer: &'a ClusterPeer,
    pub source: Primary,
    pub target: Primary,
    pub progress: &'a Progress,
}

impl Transfer<'_> {
    /// Moves some keys of the slots, and returns how many were found. The slots are empty only if
    /// that is 0.
    pub async fn move_batch(&mut self, slots: &[u16]) -> Result<usize> {
        let mut listing = pipe();
        slots.iter().for_each(|slot| {
            _ = listing.cmd("CLUSTER").arg("GETKEYSINSLOT").arg(slot).arg(KEYS_AT_ONCE)
        });
        let found: Vec<Vec<Key>> =
            self.source.session.query_pipeline("listing keys", &listing).await?;
        let mut keys: Vec<Key> = found.into_iter().flatten().collect();
        if keys.is_empty() {
            return Ok(0);
        }
        let sizes = large_keys::sizes(&mut self.source.session, &keys).await?;
        keys.truncate(batch_length(&sizes));
        let bytes: u64 = sizes.iter().take(keys.len()).sum();
        self.extend_timeouts(&keys[0], bytes).await;
        let mut copies = vec![];
        let mut conflicts = vec![];
        let sent = self.send(&keys, &mut copies, &mut conflicts).await;
        self.reset_timeouts().await?;
        let resent = if sent.is_err() {
            self.resend_after_failure(slots, copies, bytes, &mut conflicts).await
        } else {
            Ok(())
        };
        // The first error wins: keys that may be lost, then conflicts, then the failure itself.
        resent.and(importing::require_no_conflicts(&conflicts)).and(sent).map(|()| keys.len())
    }

    /// Moves the keys, and waits for the target's replicas. `copies` receives the values for
    /// [`Self::resend_after_failure`].
    async fn send(
        &mut self,
        keys: &[Key],
        copies: &mut Vec<DumpedKey>,
        conflicts: &mut Vec<Key>,
    ) -> Result<()> {
        if self.target.has_replicas() {
            *copies = importing::dump_at_source(&mut self.source.session, keys).await?;
        }
        let by_slot: Vec<&[Key]> =
            keys.chunk_by(|key, next| slot::of_key(key) == slot::of_key(next)).collect();
        // This is no pipeline, because the source would block once for each command if the target
        // is down.
        for slot_keys in by_slot {
            match self.migrate(slot_keys, IfKeyExists::Fail).await {
                Err(e) if e.code == ErrorCode::EngineRefused && e.message.contains("BUSYKEY") => {
                    self.move_conflicting_keys(slot_keys, conflicts).await?
                }
                moved => moved?,
            }
        }
        self.target.wait_for_replicas(self.node).await?;
        if !self.source.extra_time().is_zero() {
            // The replicas of the source are silent while they delete a large key.
            self.source.wait_for_replicas(self.node).await?;
        }
        Ok(())
    }

    async fn migrate(&mut self, keys: &[Key], if_exists: IfKeyExists) -> Result<()> {
        let idle_timeout = IDLE_TIMEOUT + self.source.extra_time();
        // The empty key name announces the `KEYS` list, and 0 is the database.
        let mut migrate = cmd("MIGRATE");
        migrate
            .arg(self.target_peer.address.to_string())
            .arg(self.target_peer.port)
            .arg("")
            .arg(0)
            .arg(idle_timeout.as_millis().to_string());
        // `None` adds no argument.
        migrate.arg((if_exists == IfKeyExists::Replace).then_some("REPLACE"));
        migrate
            .arg("AUTH2")
            .arg(ADMIN_USER)
            .arg(self.node.plan.accounts.admin.reveal())
            .arg("KEYS")
            .arg(keys);
        self.source.session.query("moving keys", &migrate).await
    }

    /// Moves the keys that both sides have. Clients use the source's value, so that one keeps the
    /// name.
    async fn move_conflicting_keys(
        &mut self,
        keys: &[Key],
        conflicts: &mut Vec<Key>,
    ) -> Result<()> {
        let at_source = keys_exist(&mut self.source.session, keys).await?;
        for (key, is_at_source) in keys.iter().zip(at_source) {
            if !is_at_source {
                continue;
            }
            let Some(bytes) = importing::memory_usage(&mut self.target.session, key).await? else {
                continue;
            };
            self.extend_timeouts(key, bytes).await;
            let Some(older) = importing::dump_at_target(&mut self.target.session, key).await?
            else {
                continue;
            };
            let differs = !importing::is_contained_in_source(
                &mut self.source.session,
                &mut self.target.session,
                &older,
            )
            .await?;
            if differs {
                importing::save_conflicting_value(&mut self.target.session, &older).await?;
            }
            self.migrate(std::slice::from_ref(key), IfKeyExists::Replace).await?;
            conflicts.extend(differs.then(|| key.clone()));
        }
        Ok(())
    }

    /// Recovers from a failure of the target: the process that has replaced it gets the keys that
    /// have left the source and that it lacks.
    async fn resend_after_failure(
        &mut self,
        slots: &[u16],
        copies: Vec<DumpedKey>,
        bytes: u64,
        conflicts: &mut Vec<Key>,
    ) -> Result<()> {
        let keys: Vec<Key> = copies.iter().map(|copy| copy.key.clone()).collect();
        self.source.session.set_timeout(IDLE_TIMEOUT);
        // If the source has failed, the target has the keys.
        let Ok(at_source) = keys_exist(&mut self.source.session, &keys).await else {
            return Ok(());
        };
        let moved: Vec<DumpedKey> = copies
            .into_iter()
            .zip(at_source)
            .filter(|(_, stayed)| !stayed)
            .map(|(copy, _)| copy)
            .collect();
        let Some(first) = moved.first() else { return Ok(()) };
        let in_doubt = |e: Error| {
            let extract = ActionKind::RestorePart.action();
            let message = format!(
                "{} had just moved to {} when that node failed, and may be missing, for example {} \
                 ({}). The backup from before the change has the keys; see {extract}",
                pluralize(moved.len(), "key"),
                self.target_peer.name,
                shown_key(&first.key),
                e.message
            );
            Error::failed(ErrorCode::KeysInDoubt, message).with_action(extract)
        };
        let Some(mut successor) =
            self.target.wait_for_successor(self.node, self.target_peer).await.map_err(in_doubt)?
        else {
            return Ok(());
        };
        set_slots(&mut successor, slots, &["IMPORTING", &self.source.id])
            .await
            .map_err(in_doubt)?;
        restore_missing(self.node, &mut successor, &moved, bytes, conflicts).await.map_err(in_doubt)
    }

    /// Extends the timeouts of all nodes if the key is large.
    async fn extend_timeouts(&mut self, key: &[u8], bytes: u64) {
        let extra = large_keys::extra_time(bytes);
        if extra > self.source.extra_time() {
            self.progress.start_phase(&format!(
                "{} to {}: the large key {} ({})",
                self.source.name,
                self.target.name,
                shown_key(key),
                approximate_size(bytes)
            ));
            move_settings::allow_large_key(self.node, extra).await;
            self.source.set_extra_time(extra);
            self.target.set_extra_time(extra);
        }
    }

    async fn reset_timeouts(&mut self) -> Result<()> {
        if self.source.extra_time().is_zero() {
            return Ok(());
        }
        self.source.set_extra_time(Duration::ZERO);
        self.target.set_extra_time(Duration::ZERO);
        move_settings::reset_large_key_limits(self.node).await
    }
}

/// Writes the moved keys that the successor, the target's new primary, lacks. The successor refuses
/// writes until these are known, so a key that it has by then is the one that was moved. A key that
/// a client creates after that is a conflict. `bytes` is the size of the whole batch.
async fn restore_missing(
    node: &Node,
    successor: &mut Session,
    moved: &[DumpedKey],
    bytes: u64,
    conflicts: &mut Vec<Key>,
) -> Result<()> {
    let mut missing = vec![];
    for copy in moved {
        if importing::memory_usage(successor, &copy.key).await?.is_none() {
            missing.push(copy);
        }
    }
    let extra = large_keys::extra_time(bytes);
    if !extra.is_zero() && !missing.is_empty() {
        // The next attempt at the move resets this.
        move_settings::allow_large_key(node, extra).await;
        successor.set_timeout(IDLE_TIMEOUT + extra);
    }
    move_settings::allow_writes(successor).await?;
    for copy in missing {
        if !importing::restore_if_absent(successor, &copy.key, copy).await? {
            importing::save_conflicting_value(successor, copy).await?;
            conflicts.push(copy.key.clone());
        }
    }
    Ok(())
}

async fn keys_exist(source: &mut Session, keys: &[Key]) -> Result<Vec<bool>> {
    let commands = keys.iter().map(|key| cmd("EXISTS").arg(key).to_owned()).collect();
    let replies = source.query_each("looking for keys", commands, &["ASK"]).await?;
    Ok(replies.into_iter().map(|reply| reply == Value::Int(1)).collect())
}

/// Returns how many of the keys with these sizes move together: one large key, or small ones that
/// are not large in sum.
fn batch_length(sizes: &[u64]) -> usize {
    let mut sum = 0;
    let fitting = sizes.iter().take_while(|bytes| {
        sum += **bytes;
        sum < LARGE_BYTES
    });
    fitting.count().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_key_moves_alone() {
        let half = LARGE_BYTES / 2;
        for (sizes, length) in [
            ([1, 1, 1], 3),
            ([LARGE_BYTES, 1, 1], 1),
            ([1, 1, LARGE_BYTES], 2),
            ([half, half, 1], 1),
        ] {
            assert_eq!(batch_length(&sizes), length, "{sizes:?}");
        }
    }
}
