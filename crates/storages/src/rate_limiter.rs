//! Counts the traffic of one storage, and limits it to the storage's bandwidth.
//!
//! Each piece of data reserves the next free time slot and waits for it. So transfers that share a
//! storage take turns piece by piece, and idle time allows a burst of at most [`BURST`]. Pieces are
//! small, as a large reservation would delay all others. Small requests may skip the queue, using
//! up to half of the rate: at a low rate, each would otherwise wait for a piece of every large
//! transfer.

use crate::meter::Meter;
use mainstay_drivers::{storage::StorageSpec, traffic::MeterReading};
use mainstay_model::StorageId;
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;

/// What is let through at once.
pub const PIECE: usize = 64 << 10;
/// How much time nothing used may be used later.
const BURST: Duration = Duration::from_millis(100);
/// Who waits looks so often whether the rate is another one by now.
const LOOK: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct RateLimiter {
    line: Mutex<LimiterState>,
    moved: AtomicU64,
    pub meter: Meter,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TrafficClass {
    Bulk,
    Express,
}

#[derive(Default, Clone, Copy)]
struct LimiterState {
    rate: Option<u64>,
    /// When all that was booked will be through.
    free: Option<Instant>,
    /// When the next piece may overtake.
    express: Option<Instant>,
    /// Counts the rates there were: what was booked at another one is booked anew.
    turn: u64,
}

impl LimiterState {
    /// Books `bytes` at `now`; when they may go.
    fn book(&mut self, bytes: u64, now: Instant) -> Instant {
        let Some(rate) = self.rate else { return now };
        let begin = self.free.unwrap_or(now).max(now.checked_sub(BURST).unwrap_or(now));
        self.free = Some(begin + Duration::from_secs_f64(bytes as f64 / rate as f64));
        begin.max(now)
    }

    /// What overtakes is booked too, so that those who come later wait for it.
    fn book_in(&mut self, lane: TrafficClass, bytes: u64, now: Instant) -> Instant {
        let in_turn = self.book(bytes, now);
        let early = self.express.unwrap_or(now).max(now);
        let Some(rate) = self.rate.filter(|_| lane == TrafficClass::Express && early < in_turn)
        else {
            return in_turn;
        };
        self.express = Some(early + Duration::from_secs_f64(2.0 * bytes as f64 / rate as f64));
        early
    }
}

impl RateLimiter {
    /// Bytes a second from now on.
    pub fn set(&self, rate: Option<u64>) {
        let mut line = self.line.lock();
        if line.rate != rate {
            *line = LimiterState { rate, free: None, express: None, turn: line.turn + 1 };
        }
    }

    pub fn rate(&self) -> Option<u64> {
        self.line.lock().rate
    }

    /// Bytes that were let through so far.
    pub fn moved(&self) -> u64 {
        self.moved.load(Ordering::Relaxed)
    }

    /// How long is still to be waited; `booked` remembers what was booked, and at which rate.
    fn wait(
        &self,
        lane: TrafficClass,
        bytes: usize,
        booked: &mut Option<(Instant, u64)>,
    ) -> Duration {
        let now = Instant::now();
        let mut line = self.line.lock();
        let turn = line.turn;
        let (at, _) = match booked.filter(|(_, then)| *then == turn) {
            Some(known) => known,
            None => *booked.insert((line.book_in(lane, bytes as u64, now), turn)),
        };
        at.saturating_duration_since(now).min(LOOK)
    }

    /// Counts bytes whose speed is limited elsewhere.
    pub fn count(&self, bytes: usize) {
        self.moved.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Lets a piece through when its time has come; `alive` is called while it waits.
    pub async fn pass(&self, bytes: usize, alive: impl Fn()) {
        self.pass_in(TrafficClass::Bulk, bytes, alive).await;
    }

    pub async fn pass_in(&self, lane: TrafficClass, bytes: usize, alive: impl Fn()) {
        let mut booked = None;
        loop {
            let wait = self.wait(lane, bytes, &mut booked);
            if wait.is_zero() {
                return self.count(bytes);
            }
            alive();
            tokio::time::sleep(wait).await;
        }
    }

    /// The same on a thread that may block, for any number of bytes.
    pub fn pass_blocking(&self, bytes: usize) {
        let mut left = bytes;
        while left > 0 {
            let piece = left.min(PIECE);
            let mut booked = None;
            loop {
                let wait = self.wait(TrafficClass::Bulk, piece, &mut booked);
                if wait.is_zero() {
                    break;
                }
                std::thread::sleep(wait);
            }
            self.count(piece);
            left -= piece;
        }
    }
}

/// One for each storage: all that goes there must be seen together.
#[derive(Default)]
pub struct RateLimiters(Mutex<HashMap<StorageId, Arc<RateLimiter>>>);

impl RateLimiters {
    /// The storage's, at the rate that `spec` says.
    pub fn of(&self, spec: &StorageSpec) -> Arc<RateLimiter> {
        let pace = self.0.lock().entry(spec.id.clone()).or_default().clone();
        pace.set(spec.limits.bandwidth);
        pace
    }

    pub fn readings(&self) -> Vec<MeterReading> {
        self.0.lock().iter().map(|(storage, pace)| pace.meter.read(storage)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When each of the pieces of senders that send one after the other went, in seconds of a clock
    /// of its own.
    fn sent(line: &mut LimiterState, begun: Instant, senders: &[(usize, u64)]) -> Vec<Vec<f64>> {
        let mut went = vec![vec![]; senders.len()];
        let mut ready = vec![begun; senders.len()];
        while let Some(next) =
            (0..senders.len()).filter(|n| went[*n].len() < senders[*n].0).min_by_key(|n| ready[*n])
        {
            ready[next] = line.book(senders[next].1, ready[next]);
            went[next].push(ready[next].duration_since(begun).as_secs_f64());
        }
        went
    }

    fn at(rate: u64) -> LimiterState {
        LimiterState { rate: Some(rate), ..LimiterState::default() }
    }

    #[test]
    fn several_that_share_a_storage_keep_to_its_rate_together() {
        let went = sent(&mut at(1_000_000), Instant::now(), &[(25, 50_000); 8]);
        let last = went.iter().flatten().copied().fold(0.0, f64::max);
        assert!((9.8..=10.0).contains(&last), "ten megabytes in {last} s");
        // And none of them got ahead of the others.
        let ends = went.iter().map(|w| w[24]);
        assert!(
            ends.clone().fold(f64::MAX, f64::min) > last - 1.0,
            "{:?}",
            ends.collect::<Vec<_>>()
        );
    }

    #[test]
    fn in_no_second_more_goes_through_than_the_rate_and_a_burst() {
        let senders = [(40, 65_536), (70, 10_000), (20, 65_536)];
        let went = sent(&mut at(500_000), Instant::now(), &senders);
        let of = |(times, (_, bytes)): (Vec<f64>, &(usize, u64))| {
            times.into_iter().map(|t| (t, *bytes as f64)).collect::<Vec<_>>()
        };
        let mut pieces: Vec<(f64, f64)> = went.into_iter().zip(&senders).flat_map(of).collect();
        pieces.sort_by(|a, b| a.0.total_cmp(&b.0));
        for (n, (from, _)) in pieces.iter().enumerate() {
            let second: f64 = pieces[n..]
                .iter()
                .take_while(|(t, _)| *t < from + 1.0)
                .map(|(_, bytes)| bytes)
                .sum();
            assert!(
                second <= 500_000.0 * 1.1 + 65_536.0,
                "{second} bytes in the second from {from}"
            );
        }
    }

    #[test]
    fn small_requests_overtake_with_half_of_the_rate() {
        let mut line = at(100_000);
        let now = Instant::now();
        line.book(1_000_000, now);
        let mut waits = |lane| line.book_in(lane, 10_000, now).duration_since(now).as_millis();
        assert_eq!(
            [waits(TrafficClass::Express), waits(TrafficClass::Express), waits(TrafficClass::Bulk)],
            [0, 200, 10_200]
        );
    }

    #[test]
    fn a_pause_is_not_made_up_for() {
        let mut line = at(100_000);
        let begun = Instant::now();
        line.book(100_000, begun);
        let later = begun + Duration::from_secs(3600);
        let went = sent(&mut line, later, &[(10, 100_000)]);
        assert!((8.8..=9.0).contains(&went[0][9]), "{:?}", went[0]);
    }

    #[tokio::test]
    async fn another_rate_holds_for_those_that_wait_already() {
        let pace = Arc::new(RateLimiter::default());
        pace.set(Some(1));
        pace.pass(1_000_000, || {}).await;
        let waiting = pace.clone();
        let alive = Arc::new(AtomicU64::new(0));
        let told = alive.clone();
        let last = tokio::spawn(async move {
            waiting
                .pass(7, || {
                    told.fetch_add(1, Ordering::Relaxed);
                })
                .await
        });
        while alive.load(Ordering::Relaxed) == 0 {
            tokio::task::yield_now().await;
        }
        assert!(!last.is_finished(), "it would wait for eleven days, and says that it is alive");
        pace.set(None);
        last.await.unwrap();
        assert_eq!(pace.moved(), 1_000_007);
    }
}
