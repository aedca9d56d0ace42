//! Injects a fault at every point that an operation passes.
//!
//! One run has faults at several points that are far apart, which saves most runs. If its final
//! state is wrong, each of those points is tried alone, so that the error names the cause.

use super::{Baseline, FaultScenario, FaultScript, LastUndoableStep, ScenarioRun};
use crate::{
    faults::{FaultAction, FaultPoint, FaultTiming},
    view::ExecutionStatus,
};
use mainstay_model::Result;
use parking_lot::Mutex;

/// How many faults are injected in one run.
const FAULTS_PER_RUN: usize = 4;

/// A fault point without the operation's ID, so that it is the same in every run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PointOccurrence {
    /// The operation's kind.
    pub kind: String,
    /// The step's name, as in `FaultPoint::step`.
    pub step: String,
    /// Whether the step is being undone.
    pub undo: bool,
    /// The moment within the step or the journal write.
    pub when: FaultTiming,
    /// How often it was passed before.
    times: usize,
}

/// The fault points in the order in which a run passed them.
pub fn occurrences(seen: Vec<FaultPoint>) -> Vec<PointOccurrence> {
    let mut passed_points = vec![];
    for point in &seen {
        record_occurrence(&mut passed_points, point);
    }
    passed_points
}

/// Appends `p` to `passed_points`, numbered by how often it is there already, and returns it.
fn record_occurrence(passed_points: &mut Vec<PointOccurrence>, p: &FaultPoint) -> PointOccurrence {
    let is_same = |o: &&PointOccurrence| {
        o.kind == p.kind && o.step == p.step && o.undo == p.undo && o.when == p.when
    };
    let times = passed_points.iter().filter(is_same).count();
    passed_points.push(PointOccurrence {
        kind: p.kind.clone(),
        step: p.step.clone(),
        undo: p.undo,
        when: p.when,
        times,
    });
    passed_points[passed_points.len() - 1].clone()
}

/// Injects the fault `fault` at every fault point that the filter `is_selected` accepts, in a
/// normal run and in the longest rollback. Returns how many points were tried.
pub async fn inject_at_each<S: FaultScenario>(
    scenario: &S,
    baseline: &Baseline,
    name: &str,
    fault: &FaultAction,
    is_selected: impl Fn(&PointOccurrence, &str) -> bool,
) -> Result<usize> {
    let forward = Trial { scenario, baseline, name, fault, last_undoable: None };
    let selected = baseline.points.iter().filter(|p| is_selected(p, baseline.kind));
    let mut tried = forward.try_points(selected.cloned().collect()).await?;
    if let Some(last_undoable) = baseline.last_undoable() {
        let back = Trial { last_undoable: Some(last_undoable), ..forward };
        let passed_points = back.rollback_points().await?;
        let selected = passed_points.into_iter().filter(|p| is_selected(p, baseline.kind));
        tried += back.try_points(selected.collect()).await?;
    }
    Ok(tried)
}

/// The test of one kind of fault in one direction: forward, or during a rollback.
struct Trial<'a, S> {
    scenario: &'a S,
    baseline: &'a Baseline,
    name: &'a str,
    fault: &'a FaultAction,
    /// The step that fails in order to start a rollback. `None` for the trial that goes forward.
    last_undoable: Option<LastUndoableStep>,
}

impl<S: FaultScenario> Trial<'_, S> {
    /// The fault points that the operation passes during its rollback.
    async fn rollback_points(&self) -> Result<Vec<PointOccurrence>> {
        let Some(last_undoable) = self.last_undoable else { return Ok(vec![]) };
        let mut run = ScenarioRun::begin(
            self.scenario,
            FaultScript::new(move |p, _| {
                if last_undoable.is_at(p) { last_undoable.fail() } else { FaultAction::Proceed }
            }),
        )
        .await?;
        let view = run.finish("back").await?;
        run.assert_ended(&view, "back", ExecutionStatus::Failed, &self.baseline.before).await?;
        let seen = run.script.seen();
        run.shut_down().await;
        let failure_index = seen.iter().position(|p| last_undoable.is_at(p));
        let rollback_start = failure_index.map_or(seen.len(), |at| at + 1);
        Ok(occurrences(seen).split_off(rollback_start))
    }

    /// Injects the fault at each of the points, several in each run. Returns how many were reached.
    async fn try_points(&self, points: Vec<PointOccurrence>) -> Result<usize> {
        let run_count = points.len().div_ceil(FAULTS_PER_RUN);
        let mut tried = 0;
        for first in 0..run_count {
            // Take every `run_count`-th point, so that the faults of one run are far apart.
            let batch: Vec<PointOccurrence> =
                points[first..].iter().step_by(run_count).cloned().collect();
            let missed = match self.run(&batch).await {
                Ok(missed) => missed,
                Err(e) => {
                    // Prefer the error of a single point. If each passes alone, their combination
                    // is at fault.
                    for point in batch {
                        self.run(&[point]).await?;
                    }
                    return Err(e);
                }
            };
            tried += batch.len() - missed.len();
            // An earlier fault can make the run bypass a later point.
            for point in missed {
                let is_reached = self.run(&[point]).await?.is_empty();
                tried += usize::from(is_reached);
            }
        }
        Ok(tried)
    }

    /// Runs the operation with one fault at each of these points. Returns the points that it did
    /// not reach.
    async fn run(&self, points: &[PointOccurrence]) -> Result<Vec<PointOccurrence>> {
        let last_undoable = self.last_undoable;
        let fault = self.fault.clone();
        let remaining = std::sync::Arc::new(Mutex::new(points.to_vec()));
        let shared_remaining = remaining.clone();
        let passed = Mutex::new(vec![]);
        let script = FaultScript::new(move |p: &FaultPoint, _| {
            let point = record_occurrence(&mut passed.lock(), p);
            if let Some(last_undoable) = last_undoable.filter(|step| step.is_at(p)) {
                return last_undoable.fail();
            }
            let mut remaining = shared_remaining.lock();
            let found = remaining.iter().position(|wanted| *wanted == point);
            found.map_or(FaultAction::Proceed, |at| {
                remaining.remove(at);
                fault.clone()
            })
        });
        let label: Vec<_> = points
            .iter()
            .map(|p| format!("({} {}{:?})", p.step, if p.undo { "undo " } else { "" }, p.when))
            .collect();
        let back = if self.last_undoable.is_some() { ", unwinding" } else { "" };
        let label = format!("{}{back}: {}", self.name, label.join(", "));
        let (status, expected) = match self.last_undoable {
            None => (ExecutionStatus::Succeeded, &self.baseline.after),
            Some(_) => (ExecutionStatus::Failed, &self.baseline.before),
        };
        let mut run = ScenarioRun::begin(self.scenario, script).await?;
        let view = run.finish(&label).await?;
        run.assert_ended(&view, &label, status, expected).await?;
        run.shut_down().await;
        let remaining = remaining.lock().clone();
        Ok(remaining)
    }
}
