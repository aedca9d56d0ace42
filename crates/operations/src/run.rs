//! A run: one runner's work on one operation, from its adoption until it ends, is stuck, or is
//! left to be adopted again.
//!
//! The loop asks [`next`] what to do, does it, and records it in the journal. `record` is updated
//! only after the commit, so it never differs from the journal. A write with an unknown outcome
//! ends the run, and the next run starts from what the journal holds.

use crate::{
    faults::{Point, Verdict, When},
    handle::child_stuck,
    next::{Next, next},
    operation::{End, Erased, Step, StepKind},
    progress::Progress,
    record::{Ending, Record},
    runner::{Runner, Stop},
    step::within,
    view::{Status, StepStatus},
};
use futures::StreamExt;
use mainstay_model::{Error, OperationId, Time};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

pub(crate) struct Run<W> {
    pub runner: Runner<W>,
    /// The operation's code from the registry.
    pub entry: Arc<dyn Erased<W>>,
    pub world: Arc<W>,
    pub record: Record,
    pub progress: Arc<Progress>,
    pub cancel: CancellationToken,
    /// Whether all children have ended, so that none interferes with the rollback.
    pub settled: bool,
}

/// The result of an attempt or a journal write.
#[derive(Debug)]
pub(crate) enum Outcome {
    Done,
    /// Nothing was written; for an effect, it is not known how much of it happened.
    Failed(Error),
    /// Failed because a child is stuck. Nothing is retried or undone until a user decides.
    Held(Error),
    /// Nothing was written, because the operation was cancelled first.
    Cancelled,
}

/// The work that runs in the same transaction as a journal write.
#[derive(Clone, Copy)]
pub(crate) enum Work<'a> {
    Nothing,
    Step {
        name: &'static str,
        undo: bool,
    },
    Finished(End<'a>),
    /// Takes a new generation, to fence an effect that was dropped but may still be running.
    Renew,
}

/// The step that a journal write belongs to, and whether it is being undone.
#[derive(Clone, Copy)]
pub(crate) struct Spot {
    pub step: &'static str,
    pub undo: bool,
}

pub(crate) const FINISH: Spot = Spot { step: Point::FINISH, undo: false };

impl<W: Send + Sync + 'static> Run<W> {
    /// Runs steps or undos until the operation ends, is stuck or is released.
    pub async fn drive(mut self) -> Result<(), Stop> {
        if self.record.cancelled_by.is_some() && !self.record.past_return {
            self.cancel.cancel();
        }
        // An operation that was released before its end is continued by the next run.
        while self.record.owner.is_some()
            && matches!(self.record.status, Status::Running | Status::Unwinding)
        {
            if self.runner.inner.stopping.is_cancelled() {
                return Err(Stop::Shutdown);
            }
            if self.record.ending.is_some()
                && !self.settled
                && let Some(e) = self.settle().await?
            {
                return self.stuck(None, e).await;
            }
            match next(&self.record, self.plan()) {
                Next::TurnBack => self.turn_back(None).await?,
                Next::Do(at) => self.forward(at).await?,
                Next::Undo(at) => self.back(at).await?,
                Next::End => self.end().await?,
            }
        }
        Ok(())
    }

    pub fn plan(&self) -> &'static [Step] {
        self.entry.steps()
    }

    /// Whether the operation can still roll back while this step runs.
    pub fn may_turn_back(&self, step: &Step) -> bool {
        self.record.ending.is_none() && !self.record.past_return && !step.point_of_no_return
    }

    fn is_cancelled(&self) -> bool {
        self.cancel.is_cancelled() || self.record.cancelled_by.is_some()
    }

    pub async fn verdict(&self, spot: Spot, when: When) -> Verdict {
        self.runner.verdict(self.point(spot, when)).await
    }

    pub fn point(&self, spot: Spot, when: When) -> Point {
        Point {
            operation: self.record.id.clone(),
            kind: self.record.kind.clone(),
            step: spot.step.into(),
            undo: spot.undo,
            when,
        }
    }

    async fn forward(&mut self, at: usize) -> Result<(), Stop> {
        let step = self.plan()[at];
        self.progress.begin(step.name, self.record.steps_done(), self.plan().len(), step.title);
        self.runner.publish(&self.record.id);
        if let Some(e) = self.refusal_before(at).await? {
            return self.fail_between_steps(e).await;
        }
        let outcome = match self.start(at, step).await? {
            Outcome::Done => self.attempts(at, false).await?,
            other => other,
        };
        match outcome {
            // After a cancel, the next iteration starts the rollback.
            Outcome::Done | Outcome::Cancelled => Ok(()),
            Outcome::Held(e) => self.stuck(Some(at), e).await,
            Outcome::Failed(e) if self.record.past_return || step.point_of_no_return => {
                self.stuck(Some(at), e).await
            }
            Outcome::Failed(e) => self.turn_back(Some((at, e))).await,
        }
    }

    /// Runs the operation's `check` if this is the first step that disrupts clients, and returns
    /// its error. Much time may have passed since the request was checked.
    async fn refusal_before(&self, at: usize) -> Result<Option<Error>, Stop> {
        let is_first = self
            .plan()
            .iter()
            .zip(&self.record.steps)
            .position(|(step, seen)| step.disrupts && seen.status != StepStatus::Skipped);
        if is_first != Some(at)
            || self.record.steps[at].status != StepStatus::Pending
            || self.record.past_return
        {
            return Ok(None);
        }
        let options = self.runner.options();
        let mut failures = 0;
        while let Err(e) =
            within(options.stall, "the check", self.entry.check(&self.world, &self.record.state))
                .await
        {
            failures += 1;
            if self.is_cancelled() {
                break;
            }
            if failures >= options.retry.tries || !e.is_transient() {
                return Ok(Some(e));
            }
            self.pause(failures, &e, true).await?;
        }
        Ok(None)
    }

    /// Records that an effect is about to start, as it may have happened if we crash.
    async fn start(&mut self, at: usize, step: Step) -> Result<Outcome, Stop> {
        if step.kind == StepKind::Db || self.record.steps[at].status == StepStatus::Running {
            return Ok(Outcome::Done);
        }
        let now = self.runner.now();
        let edit = |r: &mut Record| {
            r.past_return |= step.point_of_no_return;
            let seen = &mut r.steps[at];
            (seen.status, seen.error) = (StepStatus::Running, None);
            seen.started_at = seen.started_at.or(Some(now));
        };
        self.write(Spot { step: step.name, undo: false }, Work::Nothing, true, edit).await
    }

    async fn back(&mut self, at: usize) -> Result<(), Stop> {
        let step = self.plan()[at];
        let sentence = format!("undoes: {}", step.title);
        self.progress.begin(step.name, self.record.steps_done(), self.plan().len(), &sentence);
        self.runner.publish(&self.record.id);
        if step.kind == StepKind::Effect && self.record.steps[at].status != StepStatus::Undoing {
            let edit = |r: &mut Record| r.steps[at].status = StepStatus::Undoing;
            self.write_surely(Spot { step: step.name, undo: true }, Work::Nothing, edit).await?;
        }
        match self.attempts(at, true).await? {
            Outcome::Failed(e) | Outcome::Held(e) => self.stuck(Some(at), e).await,
            Outcome::Done | Outcome::Cancelled => Ok(()),
        }
    }

    /// Starts the rollback. `failed` is the failed step with its error, or `None` for a cancel.
    async fn turn_back(&mut self, failed: Option<(usize, Error)>) -> Result<(), Stop> {
        let cancelled = failed.is_none() || self.is_cancelled();
        let ending = if cancelled { Ending::Cancelled } else { Ending::Failed };
        let spot = failed
            .as_ref()
            .map_or(FINISH, |(at, _)| Spot { step: self.plan()[*at].name, undo: false });
        if let Some((at, e)) = &failed {
            tracing::warn!(operation = %self.record.id, kind = self.record.kind, step = self.plan()[*at].name, error = %e, inside = e.inside, "step failed; undoing");
        }
        let edit = |r: &mut Record| {
            r.status = Status::Unwinding;
            r.ending = Some(ending);
            if let Some((at, e)) = &failed {
                (r.steps[*at].status, r.steps[*at].error) = (StepStatus::Failed, Some(e.clone()));
                r.error = (!cancelled).then(|| e.clone());
                r.sentence = format!("failed, rolling back: {e}");
            }
            if cancelled {
                r.sentence = "cancelled, rolling back".into();
            }
        };
        self.write_surely(spot, Work::Nothing, edit).await
    }

    /// Marks the operation as stuck until a user decides. It keeps its lock.
    pub async fn stuck(&mut self, at: Option<usize>, e: Error) -> Result<(), Stop> {
        let spot = at.map_or(FINISH, |at| Spot {
            step: self.plan()[at].name,
            undo: self.record.ending.is_some(),
        });
        tracing::error!(operation = %self.record.id, kind = self.record.kind, step = spot.step, error = %e, inside = e.inside, "operation is stuck");
        let no_return = at.is_some_and(|at| self.plan()[at].point_of_no_return);
        let edit = |r: &mut Record| {
            r.status = Status::Stuck;
            r.sentence = stuck_sentence(&r.id, spot, &e);
            r.stuck_error = Some(e.clone());
            r.past_return |= no_return && r.ending.is_none();
            if let Some(at) = at {
                r.steps[at].error = Some(e.clone());
                if r.ending.is_none() {
                    r.steps[at].status = StepStatus::Failed;
                }
            }
            r.release();
        };
        if let Outcome::Failed(hook) =
            self.write(spot, Work::Finished(End::Stuck(&e)), false, edit).await?
        {
            tracing::error!(operation = %self.record.id, error = %hook, inside = hook.inside, "what a stuck operation should note was not noted");
            self.write_surely(spot, Work::Nothing, edit).await?;
        }
        Ok(())
    }

    async fn end(&mut self) -> Result<(), Stop> {
        if let Some(e) = self.settle().await? {
            return self.stuck(None, e).await;
        }
        let mut failures = 0;
        loop {
            match self.finish().await? {
                Outcome::Done | Outcome::Cancelled => return Ok(()),
                Outcome::Failed(e) | Outcome::Held(e) => {
                    failures += 1;
                    let back = self.record.ending.is_none() && !self.record.past_return;
                    let again =
                        failures < self.runner.options().retry.tries && (e.is_transient() || !back);
                    match (again, back) {
                        (true, _) => self.pause(failures, &e, back).await?,
                        (false, true) => return self.fail_between_steps(e).await,
                        (false, false) => return self.stuck(None, e).await,
                    }
                }
            }
        }
    }

    /// Starts the rollback after `check` or the final journal write has failed.
    async fn fail_between_steps(&mut self, e: Error) -> Result<(), Stop> {
        let edit = |r: &mut Record| {
            (r.status, r.ending, r.error) =
                (Status::Unwinding, Some(Ending::Failed), Some(e.clone()));
            r.sentence = format!("failed, rolling back: {e}");
        };
        self.write_surely(FINISH, Work::Nothing, edit).await
    }

    async fn finish(&mut self) -> Result<Outcome, Stop> {
        let error =
            self.record.error.clone().unwrap_or_else(|| Error::internal("failed without an error"));
        let (end, status, sentence) = match self.record.ending {
            None => (End::Succeeded, Status::Succeeded, "done".into()),
            Some(Ending::Failed) => {
                (End::Failed(&error), Status::Failed, format!("failed: {error}"))
            }
            Some(Ending::Cancelled) => {
                (End::Cancelled, Status::Cancelled, cancelled_sentence(&self.record))
            }
        };
        let now = self.runner.now();
        let edit = |r: &mut Record| {
            r.status = status;
            r.sentence.clone_from(&sentence);
            r.finished_at = Some(now);
            r.release();
        };
        let yields = self.record.ending.is_none() && !self.record.past_return;
        let outcome = self.write(FINISH, Work::Finished(end), yields, edit).await?;
        if matches!(outcome, Outcome::Done) {
            tracing::info!(operation = %self.record.id, kind = self.record.kind, status = status.as_str(), "operation ended");
        }
        Ok(outcome)
    }

    /// Cancels the active children and waits for them: no child may run during the rollback, or
    /// after its parent has released the lock. Returns an error that names a stuck child, which
    /// cannot end until a user decides.
    async fn settle(&mut self) -> Result<Option<Error>, Stop> {
        for child in self.runner.inner.journal.active_children(&self.record.id).await? {
            // A child that can no longer be cancelled is waited for too.
            let _ = self.runner.cancel(&child.id, "its parent").await;
            let mut views = Box::pin(self.runner.watch(&child.id));
            loop {
                let view = tokio::select! {
                    view = views.next() => view,
                    () = self.runner.inner.stopping.cancelled() => return Err(Stop::Shutdown),
                };
                let Some(view) = view.filter(|v| v.status.is_active()) else { break };
                if view.status == Status::Stuck {
                    return Ok(Some(child_stuck(&view)));
                }
                self.progress.say(None, &crate::handle::said_by(&view));
                self.runner.publish(&self.record.id);
            }
        }
        self.settled = true;
        Ok(None)
    }

    /// Returns an edit that marks the step as done or undone.
    pub fn passed(&self, at: usize, undo: bool) -> impl Fn(&mut Record) + Send + Sync + use<W> {
        let now = self.runner.now();
        let step = self.plan()[at];
        move |r: &mut Record| {
            let seen = &mut r.steps[at];
            seen.status = if undo { StepStatus::Undone } else { StepStatus::Done };
            if !undo {
                (seen.finished_at, seen.error) = (Some(now), None);
                seen.started_at = seen.started_at.or(Some(now));
                r.past_return |= step.point_of_no_return;
            }
        }
    }
}

pub(crate) fn stuck_sentence(id: &OperationId, spot: Spot, e: &Error) -> String {
    let doing = if spot.undo { "undoing " } else { "" };
    let at = match spot.step {
        Point::FINISH | Point::ADOPT => String::new(),
        step => format!(" at {doing}{step}"),
    };
    format!("stuck{at}: {e}; {}", ways_out(id))
}

/// The hint that names the commands to retry or abandon a stuck operation.
pub fn ways_out(id: &OperationId) -> String {
    format!(
        "to try again, run `mainstay operation retry {id}`; to give up, run `mainstay operation abandon {id}`"
    )
}

fn cancelled_sentence(record: &Record) -> String {
    format!("cancelled by {}", record.cancelled_by.as_deref().unwrap_or("a user"))
}

/// Updates the record's percentage and extends its lease. Called before a run saves the record.
pub(crate) fn count(r: &mut Record, lease_until: Time) {
    r.percent = match r.status {
        Status::Succeeded => 100,
        _ => r.percent_done().min(99),
    };
    if r.owner.is_some() {
        r.lease_until = lease_until;
    }
}
