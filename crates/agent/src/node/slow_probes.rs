//! Distinguishes a node that responds slowly from one that hangs. A probe that times out continues
//! in the background, and its late answer counts for the next probes.

use mainstay_drivers::engine::PROBE_TIMEOUT;
use mainstay_model::{
    NodeId,
    node::{EngineState, NodeObservation},
};
use parking_lot::Mutex;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};

/// A late answer counts for this long, plus twice the time that it took.
const LATE_ANSWER_LIFETIME: Duration = Duration::from_secs(10);

/// Why a probe has no result within its time limit.
#[derive(Debug, PartialEq)]
pub(crate) enum ProbeTimeout {
    /// The node has recently answered late, after this long.
    Slow(Duration),
    /// The node has not answered recently, so it may hang.
    Silent,
}

/// Remembers how each node has answered its probes.
#[derive(Default, Clone)]
pub(crate) struct ResponseTracker(Arc<Mutex<HashMap<NodeId, ResponseTimes>>>);

#[derive(Default, Clone, Copy)]
struct ResponseTimes {
    /// When the last probe that ended in time found the node ready. `None` if it found another
    /// state.
    last_answer_at: Option<Instant>,
    /// When the last late answer came, and how long it took.
    late_answer: Option<(Instant, Duration)>,
    /// Whether a late probe is still running. Only one may, as each holds a connection.
    is_awaited: bool,
}

impl ResponseTimes {
    /// Returns how long the last late answer took, as long as that answer counts.
    fn recent_delay(self) -> Option<Duration> {
        self.late_answer
            .filter(|(at, took)| at.elapsed() < LATE_ANSWER_LIFETIME + 2 * *took)
            .map(|(_, took)| took)
    }
}

impl ResponseTracker {
    fn change<T>(&self, node: &NodeId, change: impl FnOnce(&mut ResponseTimes) -> T) -> T {
        change(self.0.lock().entry(node.clone()).or_default())
    }

    pub fn forget(&self, node: &NodeId) {
        self.0.lock().remove(node);
    }

    /// Whether the node has answered since then, or is known to respond slowly.
    pub fn is_alive(&self, node: &NodeId, since: Instant) -> bool {
        self.change(node, |times| {
            times.last_answer_at >= Some(since) || times.recent_delay().is_some()
        })
    }

    /// Returns the result of `probe` if it comes within `limit`.
    pub async fn probe_within(
        &self,
        node: &NodeId,
        limit: Duration,
        probe: impl Future<Output = NodeObservation> + Send + 'static,
    ) -> Result<NodeObservation, ProbeTimeout> {
        let started_at = Instant::now();
        let mut probe = Box::pin(probe);
        if let Ok(observation) = timeout(limit, &mut probe).await {
            self.change(node, |times| {
                times.last_answer_at = (observation.state == EngineState::Ready).then(Instant::now)
            });
            return Ok(observation);
        }
        let was_awaited = self.change(node, |times| std::mem::replace(&mut times.is_awaited, true));
        if !was_awaited {
            let tracker = self.clone();
            let node = node.clone();
            tokio::spawn(async move {
                let is_ready = timeout(PROBE_TIMEOUT, probe)
                    .await
                    .is_ok_and(|observation| observation.state == EngineState::Ready);
                let late = is_ready.then(|| (Instant::now(), started_at.elapsed()));
                tracker.change(&node, |times| {
                    times.late_answer = late;
                    times.is_awaited = false;
                });
            });
        }
        match self.change(node, |times| times.recent_delay()) {
            Some(took) => Err(ProbeTimeout::Slow(took)),
            None => Err(ProbeTimeout::Silent),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::Time;
    use tokio::time::sleep;

    async fn answer_after(ms: u64) -> NodeObservation {
        sleep(Duration::from_millis(ms)).await;
        NodeObservation { state: EngineState::Ready, ..NodeObservation::unknown(Time(0), "") }
    }

    #[tokio::test]
    async fn a_node_is_slow_only_while_late_answers_keep_coming() {
        let tracker = ResponseTracker::default();
        let node = NodeId::new();
        let limit = Duration::from_millis(50);
        assert_eq!(
            tracker.probe_within(&node, limit, answer_after(400)).await,
            Err(ProbeTimeout::Silent)
        );
        assert!(!tracker.is_alive(&node, Instant::now()));
        mainstay_testkit::eventually("the late answer comes", async || {
            tracker.is_alive(&node, Instant::now())
        })
        .await;
        let took = tracker.probe_within(&node, limit, std::future::pending()).await.unwrap_err();
        assert!(
            matches!(took, ProbeTimeout::Slow(delay) if delay >= Duration::from_millis(400)),
            "{took:?}"
        );

        tracker.change(&node, |times| {
            times.late_answer =
                Some((Instant::now() - 2 * LATE_ANSWER_LIFETIME, Duration::from_secs(4)))
        });
        assert_eq!(
            tracker.probe_within(&node, limit, std::future::pending()).await,
            Err(ProbeTimeout::Silent),
            "it hangs"
        );
    }
}
