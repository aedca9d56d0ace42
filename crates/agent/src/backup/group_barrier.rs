//! Synchronizes the captures of a group, so that all are of the same point in time.
//!
//! Each capture first does everything that takes long. When all members have arrived at the
//! barrier, writes are stopped on all of them. Then each capture sets its point in time, and writes
//! continue. No backup is published before that.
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
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How often a waiting member reports progress, as an operation without progress counts as stuck.
const TELL_EVERY: Duration = Duration::from_secs(60);

/// The clients that write to a member.
#[async_trait]
pub(crate) trait Writers: Send + Sync {
    fn waits_for_transactions(&self) -> bool;
    async fn hold(&self, at_most: Duration) -> Result<Box<dyn WriteHold>>;
}

/// Of a node on this host.
pub(crate) struct NodeWriters(pub Arc<dyn Engine>, pub Node);

#[async_trait]
impl Writers for NodeWriters {
    fn waits_for_transactions(&self) -> bool {
        self.0.capabilities().write_barrier.is_some_and(|able| able.waits_for_transactions())
    }

    async fn hold(&self, at_most: Duration) -> Result<Box<dyn WriteHold>> {
        able(&*self.0)?.hold_writes(&self.1, at_most).await
    }
}

/// A capture's part in a barrier.
pub(crate) trait BarrierMember: CaptureGate {
    /// Blocks until all members have set their points while no writes were acknowledged.
    fn wait_for_all(&self) -> Result<()>;
}

/// The current barriers, by their ID.
#[derive(Default)]
pub(crate) struct Barriers(Mutex<HashMap<String, Weak<Barrier>>>);

struct Barrier {
    plan: GroupBarrier,
    handle: Handle,
    state: Mutex<State>,
    changed: Condvar,
    /// Notified when all members have passed or the barrier has failed.
    finished: Notify,
}

struct State {
    phase: Phase,
    members: Vec<Arc<dyn Writers>>,
    came: usize,
    passed: usize,
    begun: Instant,
}

#[derive(Clone)]
enum Phase {
    Gathering,
    Holding,
    Open,
    Good,
    Bad(Error),
}

impl Barriers {
    /// Adds a member. It leaves when the returned value is dropped.
    pub fn join(
        &self,
        barrier: &GroupBarrier,
        writers: Arc<dyn Writers>,
        progress: &Progress,
    ) -> Arc<Member> {
        let mut all = self.0.lock();
        all.retain(|_, m| m.strong_count() > 0);
        let open = all.get(&barrier.id).and_then(Weak::upgrade).filter(|m| m.is_open());
        let shared = open.unwrap_or_else(|| Arc::new(Barrier::new(barrier)));
        all.insert(barrier.id.clone(), Arc::downgrade(&shared));
        shared.state.lock().members.push(writers);
        Arc::new(Member { shared, progress: progress.clone() })
    }
}

impl Barrier {
    fn new(barrier: &GroupBarrier) -> Barrier {
        let state = State {
            phase: Phase::Gathering,
            members: vec![],
            came: 0,
            passed: 0,
            begun: Instant::now(),
        };
        Barrier {
            plan: barrier.clone(),
            handle: Handle::current(),
            state: Mutex::new(state),
            changed: Condvar::new(),
            finished: Notify::new(),
        }
    }

    /// Whether more members can join.
    fn is_open(&self) -> bool {
        let state = self.state.lock();
        matches!(state.phase, Phase::Gathering) && state.members.len() < self.plan.members
    }

    fn set_phase(&self, phase: Phase) {
        self.state.lock().phase = phase;
        self.changed.notify_all();
    }

    /// Makes the barrier fail, unless it has already ended.
    fn fail(&self, reason: Error) {
        let mut state = self.state.lock();
        if !matches!(state.phase, Phase::Good | Phase::Bad(_)) {
            state.phase = Phase::Bad(reason);
            drop(state);
            self.changed.notify_all();
            self.finished.notify_one();
        }
    }

    /// Stops writes, lets every member set its point in time, and allows writes again.
    async fn lead(self: Arc<Self>) {
        let members = self.state.lock().members.clone();
        let mut holds = vec![];
        let led = self.hold_and_open(members, &mut holds).await;
        for e in join_all(holds.into_iter().map(WriteHold::release))
            .await
            .into_iter()
            .filter_map(Result::err)
        {
            tracing::warn!("a pause of writes was not ended and will end by itself: {e}");
        }
        match led {
            Ok(()) => self.set_phase(Phase::Good),
            Err(e) => self.fail(e),
        }
    }

    async fn hold_and_open(
        &self,
        members: Vec<Arc<dyn Writers>>,
        holds: &mut Vec<Box<dyn WriteHold>>,
    ) -> Result<()> {
        let at_most = Duration::from_millis(self.plan.hold_ms);
        let (one_by_one, at_once): (Vec<_>, Vec<_>) =
            members.into_iter().partition(|writers| writers.waits_for_transactions());
        for writers in one_by_one {
            holds.push(writers.hold(at_most).await?);
        }
        let mut failure = None;
        for held in join_all(at_once.iter().map(|writers| writers.hold(at_most))).await {
            holds.extend(held.map_err(|e| failure = Some(e)));
        }
        failure.map_or(Ok(()), Err)?;
        self.open()?;
        if tokio::time::timeout(at_most, self.finished.notified()).await.is_err() {
            let message = format!(
                "the group backup was not ready within {at_most:?}, the maximum time for which writes are paused"
            );
            return Err(Error::unavailable(ErrorCode::HoldTooShort, message));
        }
        if let Phase::Bad(e) = self.state.lock().phase.clone() {
            return Err(e);
        }
        join_all(holds.iter_mut().map(|hold| hold.confirm())).await.into_iter().collect()
    }

    fn open(&self) -> Result<()> {
        let mut state = self.state.lock();
        if let Phase::Bad(e) = &state.phase {
            return Err(e.clone());
        }
        state.phase = Phase::Open;
        drop(state);
        self.changed.notify_all();
        Ok(())
    }
}

/// An error if the engine does not support group backups.
pub(crate) fn able(engine: &dyn Engine) -> Result<&dyn mainstay_drivers::engine::WriteBarrier> {
    let title = engine.info().title;
    engine.capabilities().write_barrier.ok_or_else(|| {
        Error::conflict(ErrorCode::NoGroup, format!("{title} does not support group backups"))
    })
}

/// One capture of a group.
pub(crate) struct Member {
    shared: Arc<Barrier>,
    progress: Progress,
}

impl Member {
    /// Waits until `is` is true. An error if the barrier fails.
    fn wait(&self, is: impl Fn(&Phase) -> bool) -> Result<()> {
        let mut state = self.shared.state.lock();
        let started_at = Instant::now();
        let mut reported = Duration::ZERO;
        loop {
            if started_at.elapsed() >= reported + TELL_EVERY {
                reported = started_at.elapsed();
                self.report(&state, reported);
            }
            match &state.phase {
                Phase::Bad(e) => return Err(e.clone()),
                phase if is(phase) => return Ok(()),
                Phase::Gathering if self.is_late(&state) => {
                    drop(state);
                    self.shared.fail(self.incomplete());
                    return Err(self.incomplete());
                }
                _ if self.progress.is_cancelled() => {
                    return Err(Error::conflict(
                        ErrorCode::Cancelled,
                        "it was cancelled before all members of the group were ready",
                    ));
                }
                _ => {}
            }
            self.shared.changed.wait_for(&mut state, LOOK_EVERY);
        }
    }

    /// Reports progress, as another member may take hours before it arrives.
    fn report(&self, state: &State, waited: Duration) {
        let message = format!(
            "waiting for members of the group: {} of {} are ready (for {} min)",
            state.came,
            self.shared.plan.members,
            waited.as_secs() / 60
        );
        self.progress.mirror(&ProgressSample { sentence: message, ..self.progress.sample() });
    }

    fn is_late(&self, state: &State) -> bool {
        let plan = &self.shared.plan;
        state.members.len() < plan.members
            && state.begun.elapsed() > Duration::from_millis(plan.gather_ms)
    }

    fn incomplete(&self) -> Error {
        let GroupBarrier { members, gather_ms, .. } = &self.shared.plan;
        let message = format!(
            "not all {members} members of the group started their backup within {} s",
            gather_ms / 1000
        );
        Error::failed(ErrorCode::GroupIncomplete, message)
    }
}

impl CaptureGate for Member {
    fn wait_until_open(&self) -> Result<()> {
        let mut state = self.shared.state.lock();
        state.came += 1;
        let lead =
            state.came == self.shared.plan.members && matches!(state.phase, Phase::Gathering);
        if lead {
            state.phase = Phase::Holding;
        }
        drop(state);
        if lead {
            self.shared.handle.spawn(self.shared.clone().lead());
        }
        self.progress.start_phase("waiting for the other members of the group");
        self.wait(|phase| matches!(phase, Phase::Open | Phase::Good))
    }

    fn report_point_fixed(&self) {
        let mut state = self.shared.state.lock();
        state.passed += 1;
        if state.passed == self.shared.plan.members {
            self.shared.finished.notify_one();
        }
    }
}

impl BarrierMember for Member {
    fn wait_for_all(&self) -> Result<()> {
        self.wait(|phase| matches!(phase, Phase::Good))
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let message = "the backup of another member of the group failed, so the group backup failed too; see the backup of that member \
                        for the reason";
        self.shared.fail(Error::unavailable(ErrorCode::GroupBroken, message));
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
        let facts = self.source.finish()?;
        self.member.wait_for_all()?;
        Ok(facts)
    }

    fn expected_bytes(&self) -> Option<u64> {
        self.source.expected_bytes()
    }

    fn offer_reflinker(&mut self, keeper: Arc<dyn Reflinker>) {
        self.source.offer_reflinker(keeper);
    }

    fn base_snapshot(&self) -> Option<&str> {
        self.source.base_snapshot()
    }
}
