//! Moves the keys of open slots, one batch after the other.
//!
//! The source deletes a key as soon as the target's primary has it. Therefore a copy of each batch
//! stays in memory here until the target's replicas have it too.

use super::{
    importing::{self, DumpedKey},
    large_keys::{self, LARGE_BYTES},
    move_settings,
    primary::{Primary, set_slots},
    slot,
};
use crate::{
    connect::Session,
    names::ADMIN,
    values::{Key, shown_key},
};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    progress::Progress,
};
use mainstay_model::{Error, ErrorCode, amount::approximate_size, text::pluralize};
use redis::{Value, cmd, pipe};
use std::time::Duration;

/// Of each slot.
const KEYS_AT_ONCE: usize = 64;
/// How long the source waits for the target to take more of a small key.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Transfer<'a> {
    pub node: &'a Node,
    pub target: &'a ClusterPeer,
    pub from: Primary,
    pub to: Primary,
    pub progress: &'a Progress,
}

impl Transfer<'_> {
    /// Moves some keys of the slots, and returns how many were found. None are left only if that is
    /// 0.
    pub async fn move_batch(&mut self, slots: &[u16]) -> Result<usize> {
        let mut listing = pipe();
        slots.iter().for_each(|slot| {
            _ = listing.cmd("CLUSTER").arg("GETKEYSINSLOT").arg(slot).arg(KEYS_AT_ONCE)
        });
        let found: Vec<Vec<Key>> = self.from.session.ask_all("listing keys", &listing).await?;
        let mut keys: Vec<Key> = found.into_iter().flatten().collect();
        if keys.is_empty() {
            return Ok(0);
        }
        let sizes = large_keys::sizes(&mut self.from.session, &keys).await?;
        keys.truncate(batch_length(&sizes));
        let bytes: u64 = sizes.iter().take(keys.len()).sum();
        self.allow_time(&keys[0], bytes).await;
        let mut copies = vec![];
        let mut conflicts = vec![];
        let sent = self.send(&keys, &mut copies, &mut conflicts).await;
        self.end_extra_time().await?;
        let resent = if sent.is_err() {
            self.resend(slots, copies, bytes, &mut conflicts).await
        } else {
            Ok(())
        };
        resent.and(importing::report_conflicts(&conflicts)).and(sent).map(|()| keys.len())
    }

    async fn send(
        &mut self,
        keys: &[Key],
        copies: &mut Vec<DumpedKey>,
        conflicts: &mut Vec<Key>,
    ) -> Result<()> {
        if self.to.has_replicas() {
            *copies = importing::dump_at_source(&mut self.from.session, keys).await?;
        }
        let of_slots: Vec<&[Key]> =
            keys.chunk_by(|one, next| slot::of_key(one) == slot::of_key(next)).collect();
        // No pipeline: the source would block once for each command if the target is gone.
        for of_slot in of_slots {
            match self.migrate(of_slot, false).await {
                Err(e) if e.code == ErrorCode::EngineRefused && e.message.contains("BUSYKEY") => {
                    self.replace(of_slot, conflicts).await?
                }
                moved => moved?,
            }
        }
        self.to.wait_for_replicas(self.node).await?;
        if !self.from.extra_time().is_zero() {
            // The replicas of the source are silent while they delete a large key.
            self.from.wait_for_replicas(self.node).await?;
        }
        Ok(())
    }

    async fn migrate(&mut self, keys: &[Key], replaces: bool) -> Result<()> {
        let idle_timeout = IDLE_TIMEOUT + self.from.extra_time();
        let mut migrate = cmd("MIGRATE");
        migrate
            .arg(self.target.address.to_string())
            .arg(self.target.port)
            .arg("")
            .arg(0)
            .arg(idle_timeout.as_millis().to_string());
        migrate.arg(replaces.then_some("REPLACE"));
        migrate
            .arg("AUTH2")
            .arg(ADMIN)
            .arg(self.node.plan.accounts.admin.reveal())
            .arg("KEYS")
            .arg(keys);
        self.from.session.ask("moving keys", &migrate).await
    }

    /// Moves those of the keys that both sides have. Clients use the source's value, so that one
    /// keeps the name.
    async fn replace(&mut self, keys: &[Key], conflicts: &mut Vec<Key>) -> Result<()> {
        let at_source = exist(&mut self.from.session, keys).await?;
        for (key, is_at_source) in keys.iter().zip(at_source) {
            if !is_at_source {
                continue;
            }
            let Some(bytes) = importing::size(&mut self.to.session, key).await? else { continue };
            self.allow_time(key, bytes).await;
            let Some(older) = importing::dump(&mut self.to.session, key).await? else { continue };
            let differs =
                !importing::is_contained(&mut self.from.session, &mut self.to.session, &older)
                    .await?;
            if differs {
                importing::keep_aside(&mut self.to.session, &older).await?;
            }
            self.migrate(std::slice::from_ref(key), true).await?;
            conflicts.extend(differs.then(|| key.clone()));
        }
        Ok(())
    }

    /// After a failure: the process that has taken the target's place gets the keys that have left
    /// the source and that it lacks.
    async fn resend(
        &mut self,
        slots: &[u16],
        copies: Vec<DumpedKey>,
        bytes: u64,
        conflicts: &mut Vec<Key>,
    ) -> Result<()> {
        let keys: Vec<Key> = copies.iter().map(|copy| copy.key.clone()).collect();
        self.from.session.set_timeout(IDLE_TIMEOUT);
        // If the source has failed, the target has the keys.
        let Ok(at_source) = exist(&mut self.from.session, &keys).await else { return Ok(()) };
        let moved: Vec<DumpedKey> = copies
            .into_iter()
            .zip(at_source)
            .filter(|(_, stayed)| !stayed)
            .map(|(copy, _)| copy)
            .collect();
        let Some(first) = moved.first() else { return Ok(()) };
        let in_doubt = |e: Error| {
            let sentence = format!(
                "{} had just moved to {} when that node failed, and may be missing, for example {} ({}). The backup from before the \
                 change has the keys; see `mainstay restore extract`",
                pluralize(moved.len(), "key"),
                self.target.name,
                shown_key(&first.key),
                e.message
            );
            Error::failed(ErrorCode::KeysInDoubt, sentence)
        };
        let Some(mut successor) =
            self.to.successor(self.node, self.target).await.map_err(in_doubt)?
        else {
            return Ok(());
        };
        set_slots(&mut successor, slots, &["IMPORTING", &self.from.id]).await.map_err(in_doubt)?;
        restore_missing(self.node, &mut successor, &moved, bytes, conflicts).await.map_err(in_doubt)
    }

    async fn allow_time(&mut self, key: &[u8], bytes: u64) {
        let extra = large_keys::extra_time(bytes);
        if extra > self.from.extra_time() {
            self.progress.start_phase(&format!(
                "{} to {}: the large key {} ({})",
                self.from.name,
                self.to.name,
                shown_key(key),
                approximate_size(bytes)
            ));
            move_settings::allow_large_key(self.node, extra).await;
            self.from.set_extra_time(extra);
            self.to.set_extra_time(extra);
        }
    }

    async fn end_extra_time(&mut self) -> Result<()> {
        if self.from.extra_time().is_zero() {
            return Ok(());
        }
        self.from.set_extra_time(Duration::ZERO);
        self.to.set_extra_time(Duration::ZERO);
        move_settings::end_large_key(self.node).await
    }
}

/// The successor refuses writes until the missing keys are known, so a key that it has is the one
/// that was moved.
async fn restore_missing(
    node: &Node,
    successor: &mut Session,
    moved: &[DumpedKey],
    bytes: u64,
    conflicts: &mut Vec<Key>,
) -> Result<()> {
    let mut missing = vec![];
    for copy in moved {
        if importing::size(successor, &copy.key).await?.is_none() {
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
        if !importing::restore(successor, &copy.key, copy).await? {
            importing::keep_aside(successor, copy).await?;
            conflicts.push(copy.key.clone());
        }
    }
    Ok(())
}

async fn exist(source: &mut Session, keys: &[Key]) -> Result<Vec<bool>> {
    let questions = keys.iter().map(|key| cmd("EXISTS").arg(key).to_owned()).collect();
    let answers = source.ask_each("looking for keys", questions, &["ASK"]).await?;
    Ok(answers.into_iter().map(|answer| answer == Value::Int(1)).collect())
}

/// How many of the keys with these sizes move together: one large key, or small ones that are not
/// large in sum.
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
