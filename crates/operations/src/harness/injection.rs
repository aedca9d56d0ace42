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
    let mut way = vec![];
    for point in &seen {
        record_occurrence(&mut way, point);
    }
    way
}

fn record_occurrence(way: &mut Vec<PointOccurrence>, p: &FaultPoint) -> PointOccurrence {
    let is_same = |o: &&PointOccurrence| {
        o.kind == p.kind && o.step == p.step && o.undo == p.undo && o.when == p.when
    };
    let times = way.iter().filter(is_same).count();
    way.push(PointOccurrence {
        kind: p.kind.clone(),
        step: p.step.clone(),
        undo: p.undo,
        when: p.when,
        times,
    });
    way[way.len() - 1].clone()
}

/// Injects the fault `verdict` at every fault point that the filter `counts` accepts, in a normal
/// run and in the longest rollback. Returns how many points were tried.
pub async fn inject_at_each<S: FaultScenario>(
    scenario: &S,
    reference: &Baseline,
    name: &str,
    verdict: &FaultAction,
    counts: impl Fn(&PointOccurrence, &str) -> bool,
) -> Result<usize> {
    let forward = Trial { scenario, reference, name, verdict, deep: None };
    let mut tried = forward
        .all(reference.points.iter().filter(|p| counts(p, reference.kind)).cloned().collect())
        .await?;
    if let Some(deep) = reference.last_undoable() {
        let back = Trial { deep: Some(deep), ..forward };
        let way = back.rollback_points().await?;
        tried += back.all(way.into_iter().filter(|p| counts(p, reference.kind)).collect()).await?;
    }
    Ok(tried)
}

struct Trial<'a, S> {
    scenario: &'a S,
    reference: &'a Baseline,
    name: &'a str,
    verdict: &'a FaultAction,
    /// The step that fails in order to start a rollback. `None` for the trial that goes forward.
    deep: Option<LastUndoableStep>,
}

impl<S: FaultScenario> Trial<'_, S> {
    /// The fault points that the operation passes during its rollback.
    async fn rollback_points(&self) -> Result<Vec<PointOccurrence>> {
        let Some(deep) = self.deep else { return Ok(vec![]) };
        let mut play = ScenarioRun::begin(
            self.scenario,
            FaultScript::new(
                move |p, _| if deep.is_at(p) { deep.fail() } else { FaultAction::Proceed },
            ),
        )
        .await?;
        let view = play.finish("back").await?;
        play.assert_ended(&view, "back", ExecutionStatus::Failed, &self.reference.before).await?;
        let seen = play.script.seen();
        play.shut_down().await;
        let turn = seen.iter().position(|p| deep.is_at(p)).map_or(seen.len(), |at| at + 1);
        Ok(occurrences(seen).split_off(turn))
    }

    async fn all(&self, places: Vec<PointOccurrence>) -> Result<usize> {
        let apart = places.len().div_ceil(FAULTS_PER_RUN);
        let mut tried = 0;
        for first in 0..apart {
            let together: Vec<PointOccurrence> =
                places[first..].iter().step_by(apart).cloned().collect();
            let missed = match self.play(&together).await {
                Ok(missed) => missed,
                Err(e) => {
                    for place in together {
                        self.play(&[place]).await?;
                    }
                    return Err(e);
                }
            };
            tried += together.len() - missed.len();
            // An earlier fault can make the run bypass a later point.
            for place in missed {
                tried += 1 - self.play(&[place]).await?.len();
            }
        }
        Ok(tried)
    }

    /// Runs the operation with one fault at each of these points. Returns the points that it did
    /// not reach.
    async fn play(&self, places: &[PointOccurrence]) -> Result<Vec<PointOccurrence>> {
        let deep = self.deep;
        let verdict = self.verdict.clone();
        let left = std::sync::Arc::new(Mutex::new(places.to_vec()));
        let to_come = left.clone();
        let passed = Mutex::new(vec![]);
        let script = FaultScript::new(move |p: &FaultPoint, _| {
            let place = record_occurrence(&mut passed.lock(), p);
            if let Some(deep) = deep.filter(|d| d.is_at(p)) {
                return deep.fail();
            }
            let mut left = to_come.lock();
            let found = left.iter().position(|l| *l == place);
            found.map_or(FaultAction::Proceed, |at| {
                left.remove(at);
                verdict.clone()
            })
        });
        let told: Vec<_> = places
            .iter()
            .map(|p| format!("({} {}{:?})", p.step, if p.undo { "undo " } else { "" }, p.when))
            .collect();
        let back = if self.deep.is_some() { ", unwinding" } else { "" };
        let told = format!("{}{back}: {}", self.name, told.join(", "));
        let (status, world) = match self.deep {
            None => (ExecutionStatus::Succeeded, &self.reference.after),
            Some(_) => (ExecutionStatus::Failed, &self.reference.before),
        };
        let mut play = ScenarioRun::begin(self.scenario, script).await?;
        let view = play.finish(&told).await?;
        play.assert_ended(&view, &told, status, world).await?;
        play.shut_down().await;
        let left = left.lock().clone();
        Ok(left)
    }
}
