//! Tells a node that responds slowly from one that hangs. A probe that runs out of time goes on in
//! the background, and its late answer counts for the next ones.

use mainstay_drivers::engine::PROBE_TIMEOUT;
use mainstay_model::{
    NodeId,
    node::{EngineState, NodeObservation},
};
use parking_lot::Mutex;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};

/// A late answer counts for so long, and for twice the time that it took.
const LATE_COUNTS_FOR: Duration = Duration::from_secs(10);

#[derive(Default, Clone)]
pub(crate) struct ResponseTracker(Arc<Mutex<HashMap<NodeId, ResponseTimes>>>);

#[derive(Default, Clone, Copy)]
struct ResponseTimes {
    last: Option<Instant>,
    /// When the last late answer came, and how long it took.
    late: Option<(Instant, Duration)>,
    /// Only one probe is waited for, as each holds a connection.
    is_awaited: bool,
}

impl ResponseTimes {
    fn late_by(self) -> Option<Duration> {
        self.late
            .filter(|(at, took)| at.elapsed() < LATE_COUNTS_FOR + 2 * *took)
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
        self.change(node, |answered| answered.last >= Some(since) || answered.late_by().is_some())
    }

    /// The result of `probe` if it comes within `limit`. Otherwise how long the node takes to
    /// answer, if that is known.
    pub async fn within_time(
        &self,
        node: &NodeId,
        limit: Duration,
        probe: impl Future<Output = NodeObservation> + Send + 'static,
    ) -> Result<NodeObservation, Option<Duration>> {
        let started_at = Instant::now();
        let mut probe = Box::pin(probe);
        if let Ok(seen) = timeout(limit, &mut probe).await {
            self.change(node, |answered| {
                answered.last = (seen.state == EngineState::Ready).then(Instant::now)
            });
            return Ok(seen);
        }
        if !self.change(node, |answered| std::mem::replace(&mut answered.is_awaited, true)) {
            let answers = self.clone();
            let node = node.clone();
            tokio::spawn(async move {
                let is_ready = timeout(PROBE_TIMEOUT, probe)
                    .await
                    .is_ok_and(|seen| seen.state == EngineState::Ready);
                let late = is_ready.then(|| (Instant::now(), started_at.elapsed()));
                answers
                    .change(&node, |answered| (answered.late, answered.is_awaited) = (late, false));
            });
        }
        Err(self.change(node, |answered| answered.late_by()))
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
        let answers = ResponseTracker::default();
        let node = NodeId::new();
        let limit = Duration::from_millis(50);
        assert_eq!(answers.within_time(&node, limit, answer_after(400)).await, Err(None));
        assert!(!answers.is_alive(&node, Instant::now()));
        mainstay_testkit::eventually("the late answer comes", async || {
            answers.is_alive(&node, Instant::now())
        })
        .await;
        let took = answers.within_time(&node, limit, std::future::pending()).await.unwrap_err();
        assert!(took >= Some(Duration::from_millis(400)), "{took:?}");

        answers.change(&node, |answered| {
            answered.late = Some((Instant::now() - 2 * LATE_COUNTS_FOR, Duration::from_secs(4)))
        });
        assert_eq!(
            answers.within_time(&node, limit, std::future::pending()).await,
            Err(None),
            "it hangs"
        );
    }
}
