//! Synchronizes the captures of a group, so that all are of the same point in time.
//!
//! Each capture first does everything that takes long. When all members have arrived at the
//! barrier, writes are stopped on all of them. Then each capture fixes its point in time, and
//! writes continue. No backup is published before that.
//!
//! If anything goes wrong, all members fail, and the next attempt uses a new barrier. If the agent
//! stops in the meantime, the engines allow writes again by themselves.

use async_trait::async_trait;
use futures::future::join_all;
use mainstay_drivers::{
    engine::{Engine, Node, WriteHold},
    gate::CaptureGate,
    progress::{Progress, ProgressSample},
    storage::{Reflinker, SnapshotSource, SourceEntry},
};
use mainstay_model::{Error, ErrorCode, Result, backup::BackupMetadata};
use mainstay_rpc::verbs::GroupBarrier;
use parking_lot::{Condvar, Mutex};
use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};
use tokio::{runtime::Handle, sync::Notify};

/// How often a waiting member checks whether it was cancelled.
const CANCEL_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often a waiting member reports progress, as an operation without progress counts as stuck.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// The clients that write to a member.
#[async_trait]
pub(crate) trait Writers: Send + Sync {
    /// Whether `hold` waits for open transactions to end.
    fn waits_for_transactions(&self) -> bool;
    /// Stops writes until the hold is released, but for at most `max_duration`.
    async fn hold(&self, max_duration: Duration) -> Result<Box<dyn WriteHold>>;
}

/// The writers of a node on this host.
pub(crate) struct NodeWriters {
    pub engine: Arc<dyn Engine>,
    pub node: Node,
}

#[async_trait]
impl Writers for NodeWriters {
    fn waits_for_transactions(&self) -> bool {
        self.engine
            .capabilities()
            .write_barrier
            .is_some_and(|barrier| barrier.waits_for_transactions())
    }

    async fn hold(&self, max_duration: Duration) -> Result<Box<dyn WriteHold>> {
        write_barrier(&*self.engine)?.hold_writes(&self.node, max_duration).await
    }
}

/// A capture's part in a barrier.
pub(crate) trait BarrierMember: CaptureGate {
    /// Blocks until all members have fixed their points while no writes were acknowledged.
    fn wait_for_all(&self) -> Result<()>;
}

/// The current barriers, by their ID.
#[derive(Default)]
pub(crate) struct Barriers(Mutex<HashMap<String, Weak<Barrier>>>);

/// The barrier of one attempt at a group backup. Its members wait on blocking threads, while a task
/// on `handle` stops and resumes the writes.
struct Barrier {
    spec: GroupBarrier,
    handle: Handle,
    state: Mutex<State>,
    changed: Condvar,
    /// Notified when all members have passed or the barrier has failed.
    finished: Notify,
}

struct State {
    phase: Phase,
    members: Vec<Arc<dyn Writers>>,
    /// The number of members that wait for the barrier to open.
    arrived: usize,
    /// The number of members that have fixed their point in time.
    passed: usize,
    created_at: Instant,
}

#[derive(Clone)]
enum Phase {
    /// The barrier waits for all members to arrive.
    Gathering,
    /// Writes are being stopped.
    Holding,
    /// Writes are stopped, and the members fix their points in time.
    Open,
    /// All members have fixed their points in time, and writes are allowed again.
    Passed,
    Failed(Error),
}

impl Barriers {
    /// Adds a member. It leaves when the returned value is dropped.
    pub fn join(
        &self,
        spec: &GroupBarrier,
        writers: Arc<dyn Writers>,
        progress: &Progress,
    ) -> Arc<Member> {
        let mut barriers = self.0.lock();
        barriers.retain(|_, barrier| barrier.strong_count() > 0);
        let existing = barriers
            .get(&spec.id)
            .and_then(Weak::upgrade)
            .filter(|barrier| barrier.accepts_members());
        let barrier = existing.unwrap_or_else(|| Arc::new(Barrier::new(spec)));
        barriers.insert(spec.id.clone(), Arc::downgrade(&barrier));
        barrier.state.lock().members.push(writers);
        Arc::new(Member { barrier, progress: progress.clone() })
    }
}

impl Barrier {
    fn new(spec: &GroupBarrier) -> Barrier {
        let state = State {
            phase: Phase::Gathering,
            members: vec![],
            arrived: 0,
            passed: 0,
            created_at: Instant::now(),
        };
        Barrier {
            spec: spec.clone(),
            handle: Handle::current(),
            state: Mutex::new(state),
            changed: Condvar::new(),
            finished: Notify::new(),
        }
    }

    /// Whether more members can join.
    fn accepts_members(&self) -> bool {
        let state = self.state.lock();
        matches!(state.phase, Phase::Gathering) && state.members.len() < self.spec.members
    }

    fn set_phase(&self, phase: Phase) {
        self.state.lock().phase = phase;
        self.changed.notify_all();
    }

    /// Makes the barrier fail, unless it has already ended.
    fn fail(&self, reason: Error) {
        let mut state = self.state.lock();
        if !matches!(state.phase, Phase::Passed | Phase::Failed(_)) {
            state.phase = Phase::Failed(reason);
            drop(state);
            self.changed.notify_all();
            self.finished.notify_one();
        }
    }

    /// Stops writes, lets every member fix its point in time, and allows writes again.
    async fn coordinate(self: Arc<Self>) {
        let members = self.state.lock().members.clone();
        let mut holds = vec![];
        let result = self.hold_and_open(members, &mut holds).await;
        for e in join_all(holds.into_iter().map(WriteHold::release))
            .await
            .into_iter()
            .filter_map(Result::err)
        {
            tracing::warn!("a pause of writes was not ended and will end by itself: {e}");
        }
        match result {
            Ok(()) => self.set_phase(Phase::Passed),
            Err(e) => self.fail(e),
        }
    }

    /// Stops the writes of all members, opens the barrier, and waits until all have fixed their
    /// points in time. The caller releases `holds`, also after an error.
    async fn hold_and_open(
        &self,
        members: Vec<Arc<dyn Writers>>,
        holds: &mut Vec<Box<dyn WriteHold>>,
    ) -> Result<()> {
        let max_duration = Duration::from_millis(self.spec.hold_ms);
        // Engines that wait for open transactions are stopped first, so that a client can still
        // finish its work on the other clusters.
        let (one_by_one, at_once): (Vec<_>, Vec<_>) =
            members.into_iter().partition(|writers| writers.waits_for_transactions());
        for writers in one_by_one {
            holds.push(writers.hold(max_duration).await?);
        }
        let mut failure = None;
        for hold_result in join_all(at_once.iter().map(|writers| writers.hold(max_duration))).await
        {
            // The holds that succeeded are collected after a failure too, so that they are
            // released.
            match hold_result {
                Ok(hold) => holds.push(hold),
                Err(e) => failure = Some(e),
            }
        }
        if let Some(e) = failure {
            return Err(e);
        }
        self.open()?;
        if tokio::time::timeout(max_duration, self.finished.notified()).await.is_err() {
            let message = format!(
                "the group backup was not ready within {max_duration:?}, the maximum time for which writes are paused"
            );
            return Err(Error::unavailable(ErrorCode::HoldTooShort, message));
        }
        if let Phase::Failed(e) = self.state.lock().phase.clone() {
            return Err(e);
        }
        // A hold may have ended by itself, so each confirms that no write was acknowledged.
        join_all(holds.iter_mut().map(|hold| hold.confirm())).await.into_iter().collect()
    }

    fn open(&self) -> Result<()> {
        let mut state = self.state.lock();
        if let Phase::Failed(e) = &state.phase {
            return Err(e.clone());
        }
        state.phase = Phase::Open;
        drop(state);
        self.changed.notify_all();
        Ok(())
    }
}

/// Returns the engine's write barrier, or an error if it does not support group backups.
pub(crate) fn write_barrier(
    engine: &dyn Engine,
) -> Result<&dyn mainstay_drivers::engine::WriteBarrier> {
    let title = engine.info().title;
    engine.capabilities().write_barrier.ok_or_else(|| {
        Error::conflict(ErrorCode::NoGroup, format!("{title} does not support group backups"))
    })
}

/// One capture of a group.
pub(crate) struct Member {
    barrier: Arc<Barrier>,
    progress: Progress,
}

impl Member {
    /// Waits until `is_reached` is true of the phase. Fails if the barrier fails.
    fn wait(&self, is_reached: impl Fn(&Phase) -> bool) -> Result<()> {
        let mut state = self.barrier.state.lock();
        let started_at = Instant::now();
        let mut reported = Duration::ZERO;
        loop {
            if started_at.elapsed() >= reported + REPORT_INTERVAL {
                reported = started_at.elapsed();
                self.report(&state, reported);
            }
            match &state.phase {
                Phase::Failed(e) => return Err(e.clone()),
                phase if is_reached(phase) => return Ok(()),
                Phase::Gathering if self.is_gathering_overdue(&state) => {
                    drop(state);
                    self.barrier.fail(self.incomplete_error());
                    return Err(self.incomplete_error());
                }
                _ if self.progress.is_cancelled() => {
                    return Err(Error::conflict(
                        ErrorCode::Cancelled,
                        "it was cancelled before all members of the group were ready",
                    ));
                }
                _ => {}
            }
            self.barrier.changed.wait_for(&mut state, CANCEL_POLL_INTERVAL);
        }
    }

    /// Reports progress, as another member may take hours before it arrives.
    fn report(&self, state: &State, waited: Duration) {
        let message = format!(
            "waiting for members of the group: {} of {} are ready (for {} min)",
            state.arrived,
            self.barrier.spec.members,
            waited.as_secs() / 60
        );
        self.progress.mirror(&ProgressSample { sentence: message, ..self.progress.sample() });
    }

    /// Whether a member has not even joined in time. One that has joined may take any time to
    /// arrive.
    fn is_gathering_overdue(&self, state: &State) -> bool {
        let spec = &self.barrier.spec;
        state.members.len() < spec.members
            && state.created_at.elapsed() > Duration::from_millis(spec.gather_ms)
    }

    fn incomplete_error(&self) -> Error {
        let GroupBarrier { members, gather_ms, .. } = &self.barrier.spec;
        let message = format!(
            "not all {members} members of the group started their backup within {} s",
            gather_ms / 1000
        );
        Error::failed(ErrorCode::GroupIncomplete, message)
    }
}

impl CaptureGate for Member {
    /// Counts this member as arrived, and blocks until writes are stopped on all members. The last
    /// member to arrive starts the task that stops them.
    fn wait_until_open(&self) -> Result<()> {
        let mut state = self.barrier.state.lock();
        state.arrived += 1;
        let is_last =
            state.arrived == self.barrier.spec.members && matches!(state.phase, Phase::Gathering);
        if is_last {
            state.phase = Phase::Holding;
        }
        drop(state);
        if is_last {
            self.barrier.handle.spawn(self.barrier.clone().coordinate());
        }
        self.progress.start_phase("waiting for the other members of the group");
        self.wait(|phase| matches!(phase, Phase::Open | Phase::Passed))
    }

    fn report_point_fixed(&self) {
        let mut state = self.barrier.state.lock();
        state.passed += 1;
        if state.passed == self.barrier.spec.members {
            self.barrier.finished.notify_one();
        }
    }
}

impl BarrierMember for Member {
    fn wait_for_all(&self) -> Result<()> {
        self.wait(|phase| matches!(phase, Phase::Passed))
    }
}

impl Drop for Member {
    /// Fails the barrier for the other members. This has no effect once all have passed.
    fn drop(&mut self) {
        let message = "the backup of another member of the group failed, so the group backup failed too; see the backup of that member \
                        for the reason";
        self.barrier.fail(Error::unavailable(ErrorCode::GroupBroken, message));
    }
}

/// The source of a member. It succeeds only after the whole group has passed the barrier.
pub(crate) struct MemberSource {
    pub source: Box<dyn SnapshotSource>,
    pub member: Arc<dyn BarrierMember>,
}

impl SnapshotSource for MemberSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        self.source.next()
    }

    fn finish(&mut self) -> Result<BackupMetadata> {
        let metadata = self.source.finish()?;
        self.member.wait_for_all()?;
        Ok(metadata)
    }

    fn expected_bytes(&self) -> Option<u64> {
        self.source.expected_bytes()
    }

    fn offer_reflinker(&mut self, reflinker: Arc<dyn Reflinker>) {
        self.source.offer_reflinker(reflinker);
    }

    fn base_snapshot(&self) -> Option<&str> {
        self.source.base_snapshot()
    }
}
