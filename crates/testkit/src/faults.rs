//! Fault injection. Every fake passes named points (`engine.promote`, `runtime.ensure`,
//! `storage.publish`) before and after its effect. A test sets a fault at a point, and the next
//! call that reaches the point triggers it.

use crate::fake_engine::{
    attached::ATTACHED, cold::COLD, shards::ARCHIVES, upgrade::HAS_LEVEL, voters::VOTES,
};
use mainstay_model::{Error, ErrorCode, Result};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

/// The injected faults of a world. All its fakes share them, and so do all clones of this value.
#[derive(Clone, Default)]
pub struct Faults(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The errors to return before the effect, by point.
    before: BTreeMap<String, VecDeque<Error>>,
    /// The errors to return after the effect, by point.
    after: BTreeMap<String, VecDeque<Error>>,
    delays: BTreeMap<String, Duration>,
    /// The points at which calls must wait.
    holds: BTreeSet<String>,
    /// The number of calls that wait at each point.
    held: BTreeMap<String, u64>,
    switches: BTreeSet<String>,
    visits: Vec<String>,
}

const POLL_INTERVAL: Duration = Duration::from_millis(2);

impl Faults {
    /// Makes the next `times` calls fail at `point`, before they have any effect.
    pub fn fail(&self, point: &str, times: usize, error: Error) {
        self.0
            .lock()
            .before
            .entry(point.into())
            .or_default()
            .extend(std::iter::repeat_n(error, times));
    }

    /// Makes the next call at `point` take effect and then fail, as if its reply were lost.
    pub fn lose_reply(&self, point: &str) {
        let lost =
            Error::unavailable(ErrorCode::ReplyLost, format!("the reply of {point} was lost"));
        self.0.lock().after.entry(point.into()).or_default().push_back(lost);
    }

    /// Delays every later call at `point`.
    pub fn delay(&self, point: &str, delay: Duration) {
        self.0.lock().delays.insert(point.into(), delay);
    }

    pub fn delay_of(&self, point: &str) -> Duration {
        self.0.lock().delays.get(point).copied().unwrap_or_default()
    }

    /// Makes calls wait at `point`, before their effect, until [`Faults::release`].
    pub fn hold(&self, point: &str) {
        self.0.lock().holds.insert(point.into());
    }

    pub fn release(&self, point: &str) {
        self.0.lock().holds.remove(point);
    }

    /// Waits until a call is held at `point`.
    pub async fn reached(&self, point: &str) {
        while self.0.lock().held.get(point).is_none_or(|n| *n == 0) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Sets a lasting condition, such as `engine.replication_stopped`.
    pub fn switch(&self, name: &str, on: bool) {
        let mut state = self.0.lock();
        if on {
            state.switches.insert(name.into());
        } else {
            state.switches.remove(name);
        }
    }

    pub fn is_on(&self, name: &str) -> bool {
        self.0.lock().switches.contains(name)
    }

    /// Removes all injected faults. Calls that were held continue.
    pub fn clear(&self) {
        let mut state = self.0.lock();
        let visits = std::mem::take(&mut state.visits);
        let held = std::mem::take(&mut state.held);
        // These switches select features of the engine and are not faults, so they stay.
        let switches = [VOTES, ATTACHED, COLD, HAS_LEVEL, ARCHIVES]
            .into_iter()
            .filter_map(|switch| state.switches.take(switch))
            .collect();
        *state = State { visits, held, switches, ..State::default() };
    }

    /// Returns how often `point` was reached.
    pub fn visits(&self, point: &str) -> usize {
        self.0.lock().visits.iter().filter(|v| *v == point).count()
    }

    /// Returns all points that were reached, in order, so that a test can inject a fault at each.
    pub fn all_visits(&self) -> Vec<String> {
        self.0.lock().visits.clone()
    }

    /// Clears the list of reached points, which would distort a test of memory use.
    pub fn forget_visits(&self) {
        self.0.lock().visits.clear();
    }

    /// Applies the delay, the hold and the error that are set at `point`. A fake calls this before
    /// its effect.
    pub async fn before(&self, point: &str) -> Result<()> {
        let delay = self.record_visit(point);
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        let _held = HoldGuard::enter(self, point);
        while self.0.lock().holds.contains(point) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.take_error(point)
    }

    /// Does the same as [`Faults::before`] on a thread that may block.
    pub fn before_blocking(&self, point: &str) -> Result<()> {
        std::thread::sleep(self.record_visit(point));
        let _held = HoldGuard::enter(self, point);
        while self.0.lock().holds.contains(point) {
            std::thread::sleep(POLL_INTERVAL);
        }
        self.take_error(point)
    }

    /// Fails if a lost reply is set at `point`. A fake calls this after its effect.
    pub fn after(&self, point: &str) -> Result<()> {
        let error = self.0.lock().after.get_mut(point).and_then(VecDeque::pop_front);
        error.map_or(Ok(()), Err)
    }

    fn record_visit(&self, point: &str) -> Duration {
        self.0.lock().visits.push(point.into());
        self.delay_of(point)
    }

    fn take_error(&self, point: &str) -> Result<()> {
        let error = self.0.lock().before.get_mut(point).and_then(VecDeque::pop_front);
        error.map_or(Ok(()), Err)
    }
}

/// Counts a call as held until the guard is dropped, which also happens when its future is
/// cancelled.
struct HoldGuard<'a> {
    faults: &'a Faults,
    point: String,
}

impl<'a> HoldGuard<'a> {
    /// Returns `None` if no hold is set at `point`.
    fn enter(faults: &'a Faults, point: &str) -> Option<HoldGuard<'a>> {
        let mut state = faults.0.lock();
        state.holds.contains(point).then(|| {
            *state.held.entry(point.into()).or_default() += 1;
            HoldGuard { faults, point: point.into() }
        })
    }
}

impl Drop for HoldGuard<'_> {
    fn drop(&mut self) {
        if let Some(n) = self.faults.0.lock().held.get_mut(&self.point) {
            *n = n.saturating_sub(1);
        }
    }
}
