//! The limits of one instance, kept in a file beside its record: they are set again before each
//! start, also after a reboot. The file also has the kills for lack of memory, so that none is
//! counted twice.

use super::{
    cgroup::{self, MemoryEvents},
    error_context::{ErrorContext, blocking},
    files, procs,
    record::{Phase, Record},
};
use mainstay_drivers::runtime::{InstanceId, LimitsReport, ResourceLimits};
use mainstay_model::{Error, ErrorCode, Result, Time, kernel::MemoryKill};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
    sync::Arc,
};

const MAX_SAVED_KILLS: usize = 5;
/// A check may count a kill some time before its process has ended.
const RECENT_KILL_SECONDS: f64 = 5.0;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct SavedLimits {
    limits: ResourceLimits,
    /// The kernel's counters at the last kill that is in `kills`.
    counted: Option<MemoryEvents>,
    kills: Vec<MemoryKill>,
}

impl SavedLimits {
    /// Adds a kill if the kernel's counter has grown since the last one, and returns whether it
    /// has. The kill gets a `limit_bytes` only if the group has also reached its own limit.
    fn record_new_kill(&mut self, events: MemoryEvents, at: Time) -> bool {
        let of_same_group = self.counted.as_ref().filter(|counted| counted.group == events.group);
        let kills_before = of_same_group.map_or(0, |counted| counted.kills);
        let reached_before = of_same_group.map_or(0, |counted| counted.limit_reached);
        if events.kills <= kills_before {
            return false;
        }
        let limit_bytes =
            (events.limit_reached > reached_before).then_some(self.limits.memory_bytes);
        self.kills.push(MemoryKill { at, limit_bytes });
        if self.kills.len() > MAX_SAVED_KILLS {
            self.kills.remove(0);
        }
        self.counted = Some(events);
        true
    }
}

/// Saves and applies the limits of one instance. A *check* is a call of [`Limiter::reapply`].
#[derive(Clone)]
pub(crate) struct Limiter {
    id: InstanceId,
    file: PathBuf,
    /// This lock keeps a check from restoring limits that have just been replaced.
    changing: Arc<Mutex<()>>,
}

impl Limiter {
    pub fn new(records: &Path, id: &InstanceId) -> Limiter {
        Limiter {
            id: id.clone(),
            file: records.join(format!("{id}.limits")),
            changing: Arc::default(),
        }
    }

    /// Saves and applies the limits. All processes of `record` are moved into the group, including
    /// those that were forked before their parent was in it.
    pub async fn set(&self, limits: ResourceLimits, record: Option<Record>) -> Result<()> {
        self.with_lock(move |limiter| {
            cgroup::require_support()?;
            // Kills from before there was a file have no time, so they are not reported.
            let first = || SavedLimits {
                limits,
                counted: cgroup::memory_events(&limiter.id),
                kills: vec![],
            };
            let before = limiter.read().ok().flatten();
            let mut saved = before.clone().unwrap_or_else(first);
            limiter.count_kills(&mut saved);
            saved.limits = limits;
            let written =
                if before.as_ref() == Some(&saved) { Ok(()) } else { limiter.write(&saved) };
            if written.is_err() {
                // On a full disk, remove the file so that no check restores the old limits.
                let _ = files::remove(&limiter.file);
            }
            limiter.apply(limits, record.as_ref()).and(written)
        })
        .await
    }

    /// Applies the saved limits again, and counts new kills. Returns `None` if the instance has no
    /// limits.
    pub async fn reapply(&self, record: Option<Record>) -> Option<LimitsReport> {
        let checked = self.with_lock(move |limiter| {
            let Some(mut saved) = limiter.read()? else { return Ok(None) };
            // A kill that could not be saved is reported by the first check that can save it.
            let written =
                if limiter.count_kills(&mut saved) { limiter.write(&saved) } else { Ok(()) };
            // Children are born in the group of their parent, so a check searches for them only if
            // the main process is outside.
            let outside = record.filter(|record| {
                record.main.as_ref().is_some_and(|main| !cgroup::contains(&limiter.id, main.pid))
            });
            let applied = limiter.apply(saved.limits, outside.as_ref());
            let problem =
                applied.err().filter(|e| e.code != ErrorCode::NoCgroups).map(|e| e.message);
            if written.is_err() {
                saved.kills.pop();
            }
            Ok(Some(LimitsReport { problem, kills: saved.kills }))
        });
        checked
            .await
            .unwrap_or_else(|e| Some(LimitsReport { problem: Some(e.message), kills: vec![] }))
    }

    /// The kill that has just ended the main process, if there was one.
    pub async fn recent_kill(&self) -> Option<MemoryKill> {
        let last = self.reapply(None).await?.kills.pop()?;
        (0.0..RECENT_KILL_SECONDS).contains(&procs::now().seconds_since(last.at)).then_some(last)
    }

    pub async fn remove(&self) -> Result<()> {
        self.with_lock(|limiter| {
            cgroup::remove(&limiter.id);
            if limiter.file.exists() { files::remove(&limiter.file) } else { Ok(()) }
        })
        .await
    }

    async fn with_lock<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Limiter) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let limiter = self.clone();
        blocking(move || {
            let _changing = limiter.changing.lock();
            work(&limiter)
        })
        .await
    }

    /// Adds a new kill from the cgroup's counters to `saved`, and returns whether there was one.
    fn count_kills(&self, saved: &mut SavedLimits) -> bool {
        cgroup::memory_events(&self.id)
            .is_some_and(|events| saved.record_new_kill(events, procs::now()))
    }

    fn apply(&self, limits: ResourceLimits, record: Option<&Record>) -> Result<()> {
        let running = record.filter(|record| record.phase == Phase::Running);
        cgroup::apply_limits(&self.id, limits, || {
            running
                .iter()
                .flat_map(|record| record.family().members())
                .map(|member| member.pid)
                .collect()
        })
    }

    fn read(&self) -> Result<Option<SavedLimits>> {
        let bytes = match std::fs::read(&self.file) {
            Err(e) if e.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.with_context(|| format!("could not read {}", self.file.display()))?,
        };
        serde_json::from_slice(&bytes).map(Some).map_err(|e| {
            Error::integrity(format!("{} is damaged", self.file.display())).with_internal_detail(e)
        })
    }

    fn write(&self, saved: &SavedLimits) -> Result<()> {
        files::write(
            &self.file,
            &serde_json::to_vec_pretty(saved).map_err(Error::internal)?,
            0o600,
            None,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kill_is_counted_once_with_its_cause() {
        let mut saved = SavedLimits {
            limits: ResourceLimits { cpus: 1, memory_bytes: 512 },
            counted: None,
            kills: vec![],
        };
        for (group, limit_reached, kills, expected) in [
            ("a", 0, 0, None),
            // The kernel counts the limit first.
            ("a", 1, 0, None),
            ("a", 1, 1, Some(Some(512))),
            ("a", 1, 1, None),
            ("a", 1, 2, Some(None)),
            // After a reboot, the counters begin at zero.
            ("b", 0, 0, None),
            ("b", 1, 1, Some(Some(512))),
        ] {
            saved = serde_json::from_slice(&serde_json::to_vec(&saved).unwrap()).unwrap();
            let is_new = saved.record_new_kill(
                MemoryEvents { group: group.into(), limit_reached, kills },
                Time::from_micros(0),
            );
            assert_eq!(
                is_new.then(|| saved.kills.last().unwrap().limit_bytes),
                expected,
                "{group} {limit_reached} {kills}"
            );
        }
        for kills in 2..20 {
            saved.record_new_kill(
                MemoryEvents { group: "b".into(), limit_reached: kills, kills },
                Time::from_micros(0),
            );
        }
        assert_eq!(saved.kills.len(), MAX_SAVED_KILLS);
    }
}
