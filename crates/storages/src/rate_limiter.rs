//! Counts the traffic of one storage, and limits it to the storage's bandwidth.
//!
//! Each piece of data reserves the next free time slot and waits for it. So transfers that share a
//! storage take turns piece by piece, and idle time allows a burst of at most [`BURST`]. Pieces are
//! small, as a large reservation would delay all others. Small requests may skip the queue, using
//! up to half of the rate: at a low rate, each would otherwise wait for a piece of every large
//! transfer.

use crate::{cancellation, meter::Meter};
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

/// The most bytes that one reservation should cover.
pub const PIECE_BYTES: usize = 64 << 10;
/// The most idle time that can be used later for a burst.
const BURST: Duration = Duration::from_millis(100);
/// How often a waiting transfer checks whether the rate has changed.
const RATE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct RateLimiter {
    state: Mutex<LimiterState>,
    transferred_bytes: AtomicU64,
    pub meter: Meter,
}

/// Whether a transfer waits in the queue (`Bulk`), or is small and may skip it (`Express`).
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TrafficClass {
    Bulk,
    Express,
}

#[derive(Default, Clone, Copy)]
struct LimiterState {
    /// Bytes per second; `None` if there is no limit.
    rate: Option<u64>,
    /// When all reserved time slots end.
    next_free: Option<Instant>,
    /// When the next express piece may skip the queue.
    next_express: Option<Instant>,
    /// Increases at each change of the rate, which invalidates earlier reservations.
    generation: u64,
}

impl LimiterState {
    /// Reserves the next free slot for `bytes`, and returns when they may be transferred.
    fn reserve(&mut self, bytes: u64, now: Instant) -> Instant {
        let Some(rate) = self.rate else { return now };
        let start = self.next_free.unwrap_or(now).max(now.checked_sub(BURST).unwrap_or(now));
        self.next_free = Some(start + Duration::from_secs_f64(bytes as f64 / rate as f64));
        start.max(now)
    }

    /// Like `reserve`, but an express piece may start earlier. It still takes a slot, so that later
    /// pieces wait for it.
    fn reserve_as(&mut self, class: TrafficClass, bytes: u64, now: Instant) -> Instant {
        let queued_at = self.reserve(bytes, now);
        let express_at = self.next_express.unwrap_or(now).max(now);
        let skips_queue = class == TrafficClass::Express && express_at < queued_at;
        if !skips_queue {
            return queued_at;
        }
        let Some(rate) = self.rate else { return queued_at };
        // The factor of two limits the pieces that skip the queue to half of the rate.
        self.next_express =
            Some(express_at + Duration::from_secs_f64(2.0 * bytes as f64 / rate as f64));
        express_at
    }
}

impl RateLimiter {
    /// Sets the limit in bytes per second. It also applies to transfers that are waiting.
    pub fn set_rate(&self, rate: Option<u64>) {
        let mut state = self.state.lock();
        if state.rate != rate {
            *state = LimiterState {
                rate,
                next_free: None,
                next_express: None,
                generation: state.generation + 1,
            };
        }
    }

    pub fn rate(&self) -> Option<u64> {
        self.state.lock().rate
    }

    /// The number of bytes transferred so far.
    pub fn transferred_bytes(&self) -> u64 {
        self.transferred_bytes.load(Ordering::Relaxed)
    }

    /// Returns how long to sleep before asking again; zero if the bytes may be transferred now.
    /// `reservation` keeps the slot and its generation between calls.
    fn remaining_delay(
        &self,
        class: TrafficClass,
        bytes: usize,
        reservation: &mut Option<(Instant, u64)>,
    ) -> Duration {
        let now = Instant::now();
        let mut state = self.state.lock();
        let generation = state.generation;
        let (at, _) = match reservation.filter(|(_, reserved_in)| *reserved_in == generation) {
            Some(existing) => existing,
            None => *reservation.insert((state.reserve_as(class, bytes as u64, now), generation)),
        };
        at.saturating_duration_since(now).min(RATE_CHECK_INTERVAL)
    }

    /// Counts bytes whose speed is limited elsewhere.
    pub fn count_transferred(&self, bytes: usize) {
        self.transferred_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Waits until a piece of `bytes` may be transferred, and calls `keep_alive` meanwhile.
    pub async fn acquire(&self, bytes: usize, keep_alive: impl Fn()) {
        self.acquire_as(TrafficClass::Bulk, bytes, keep_alive).await;
    }

    pub async fn acquire_as(&self, class: TrafficClass, bytes: usize, keep_alive: impl Fn()) {
        let mut reservation = None;
        loop {
            let delay = self.remaining_delay(class, bytes, &mut reservation);
            if delay.is_zero() {
                return self.count_transferred(bytes);
            }
            keep_alive();
            tokio::time::sleep(delay).await;
        }
    }

    /// Blocks until `bytes` may be transferred. They are split into pieces, so any number is
    /// allowed. The wait ends early if the thread's job is cancelled.
    pub fn acquire_blocking(&self, bytes: usize) {
        let mut remaining = bytes;
        while remaining > 0 && !cancellation::is_cancelled() {
            let piece = remaining.min(PIECE_BYTES);
            let mut reservation = None;
            loop {
                let delay = self.remaining_delay(TrafficClass::Bulk, piece, &mut reservation);
                if delay.is_zero() {
                    break;
                }
                std::thread::sleep(delay);
            }
            self.count_transferred(piece);
            remaining -= piece;
        }
    }
}

/// One limiter for each storage, shared by all of its repositories.
#[derive(Default)]
pub struct RateLimiters(Mutex<HashMap<StorageId, Arc<RateLimiter>>>);

impl RateLimiters {
    /// Returns the storage's limiter, after setting it to the rate in `spec`.
    pub fn for_storage(&self, spec: &StorageSpec) -> Arc<RateLimiter> {
        let limiter = self.0.lock().entry(spec.id.clone()).or_default().clone();
        limiter.set_rate(spec.limits.bandwidth);
        limiter
    }

    pub fn readings(&self) -> Vec<MeterReading> {
        self.0.lock().iter().map(|(storage, limiter)| limiter.meter.read(storage)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates senders, each given as its number of pieces and their size. Returns when each
    /// piece was sent, in seconds after `start`.
    fn simulate_senders(
        state: &mut LimiterState,
        start: Instant,
        senders: &[(usize, u64)],
    ) -> Vec<Vec<f64>> {
        let mut send_times = vec![vec![]; senders.len()];
        let mut ready = vec![start; senders.len()];
        while let Some(next) = (0..senders.len())
            .filter(|n| send_times[*n].len() < senders[*n].0)
            .min_by_key(|n| ready[*n])
        {
            ready[next] = state.reserve(senders[next].1, ready[next]);
            send_times[next].push(ready[next].duration_since(start).as_secs_f64());
        }
        send_times
    }

    fn state_with_rate(rate: u64) -> LimiterState {
        LimiterState { rate: Some(rate), ..LimiterState::default() }
    }

    #[test]
    fn several_that_share_a_storage_keep_to_its_rate_together() {
        let send_times =
            simulate_senders(&mut state_with_rate(1_000_000), Instant::now(), &[(25, 50_000); 8]);
        let last = send_times.iter().flatten().copied().fold(0.0, f64::max);
        assert!((9.8..=10.0).contains(&last), "ten megabytes in {last} s");
        // No sender got ahead of the others.
        let ends = send_times.iter().map(|w| w[24]);
        assert!(
            ends.clone().fold(f64::MAX, f64::min) > last - 1.0,
            "{:?}",
            ends.collect::<Vec<_>>()
        );
    }

    #[test]
    fn in_no_second_more_goes_through_than_the_rate_and_a_burst() {
        let senders = [(40, 65_536), (70, 10_000), (20, 65_536)];
        let send_times = simulate_senders(&mut state_with_rate(500_000), Instant::now(), &senders);
        let with_sizes = |(times, (_, bytes)): (Vec<f64>, &(usize, u64))| {
            times.into_iter().map(|t| (t, *bytes as f64)).collect::<Vec<_>>()
        };
        let mut pieces: Vec<(f64, f64)> =
            send_times.into_iter().zip(&senders).flat_map(with_sizes).collect();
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
        let mut state = state_with_rate(100_000);
        let now = Instant::now();
        state.reserve(1_000_000, now);
        let mut delay_millis =
            |class| state.reserve_as(class, 10_000, now).duration_since(now).as_millis();
        assert_eq!(
            [
                delay_millis(TrafficClass::Express),
                delay_millis(TrafficClass::Express),
                delay_millis(TrafficClass::Bulk)
            ],
            [0, 200, 10_200]
        );
    }

    #[test]
    fn a_pause_is_not_made_up_for() {
        let mut state = state_with_rate(100_000);
        let start = Instant::now();
        state.reserve(100_000, start);
        let later = start + Duration::from_secs(3600);
        let send_times = simulate_senders(&mut state, later, &[(10, 100_000)]);
        assert!((8.8..=9.0).contains(&send_times[0][9]), "{:?}", send_times[0]);
    }

    #[tokio::test]
    async fn another_rate_holds_for_those_that_wait_already() {
        let limiter = Arc::new(RateLimiter::default());
        limiter.set_rate(Some(1));
        limiter.acquire(1_000_000, || {}).await;
        let waiting = limiter.clone();
        let keep_alives = Arc::new(AtomicU64::new(0));
        let counter = keep_alives.clone();
        let last = tokio::spawn(async move {
            waiting
                .acquire(7, || {
                    counter.fetch_add(1, Ordering::Relaxed);
                })
                .await
        });
        while keep_alives.load(Ordering::Relaxed) == 0 {
            tokio::task::yield_now().await;
        }
        assert!(!last.is_finished(), "it would wait for eleven days, and says that it is alive");
        limiter.set_rate(None);
        last.await.unwrap();
        assert_eq!(limiter.transferred_bytes(), 1_000_007);
    }
}
