//! Decides what a run does next, as a pure function of the journal's record and the operation's
//! table.
//!
//! Nothing else decides it, so an operation that is adopted after a crash continues exactly as it
//! would have without the crash.

use crate::{
    operation::{Step, StepKind, Undo},
    record::OperationRecord,
    view::StepStatus,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NextAction {
    /// Start the rollback: the operation was cancelled before its point of no return.
    StartRollback,
    /// Run the step with this index.
    Do(usize),
    /// Undo the step with this index.
    Undo(usize),
    /// Record the outcome: nothing is left to run or to undo.
    End,
}

/// Chooses the next action. `plan` has the steps that the operation declares, in the same order as
/// `record.steps`.
pub(crate) fn next_action(record: &OperationRecord, plan: &[Step]) -> NextAction {
    if record.rollback_cause.is_some() {
        return next_undo(record, plan).map_or(NextAction::End, NextAction::Undo);
    }
    if record.cancelled_by.is_some() && !record.past_no_return {
        return NextAction::StartRollback;
    }
    next_step(record).map_or(NextAction::End, NextAction::Do)
}

/// The first step that is neither done nor skipped.
pub(crate) fn next_step(record: &OperationRecord) -> Option<usize> {
    record.steps.iter().position(|s| !matches!(s.status, StepStatus::Done | StepStatus::Skipped))
}

/// The last step that left something to undo.
pub(crate) fn next_undo(record: &OperationRecord, plan: &[Step]) -> Option<usize> {
    record.steps.iter().zip(plan).rposition(|(recorded, step)| {
        step.undo == Undo::Required && may_have_changes(recorded.status, step.kind)
    })
}

/// Whether a step may have left changes. A failed or interrupted effect may have happened partly or
/// fully; a failed `db` step was rolled back.
pub(crate) fn may_have_changes(status: StepStatus, kind: StepKind) -> bool {
    match status {
        StepStatus::Done | StepStatus::Undoing => true,
        StepStatus::Running | StepStatus::Failed => kind == StepKind::Effect,
        StepStatus::Pending | StepStatus::Undone | StepStatus::Skipped => false,
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::{
        lock::LockMode,
        record::{RollbackCause, pending_steps},
        view::ExecutionStatus,
    };
    use mainstay_model::{OperationId, Time};

    const PLAN: &[Step] = &[
        Step::db("choose", "Chooses", Undo::Required),
        Step::effect("look", "Looks", Undo::NotNeeded("reads only")),
        Step::effect("make", "Makes", Undo::Required),
        Step::db("record", "Records", Undo::Required),
    ];

    pub fn record(statuses: [StepStatus; 4]) -> OperationRecord {
        let mut steps = pending_steps(PLAN);
        steps.iter_mut().zip(statuses).for_each(|(s, status)| s.status = status);
        OperationRecord {
            id: OperationId::new(),
            kind: "toy".into(),
            version: 1,
            project: None,
            cluster: None,
            cluster_key: None,
            lock: LockMode::None,
            parent: None,
            child_key: None,
            status: ExecutionStatus::Running,
            rollback_cause: None,
            past_no_return: false,
            cancelled_by: None,
            state: serde_json::Value::Null,
            steps,
            percent: 0,
            sentence: String::new(),
            requested_by: String::new(),
            created_at: Time(0),
            finished_at: None,
            error: None,
            stuck_error: None,
            output: serde_json::Value::Null,
            generation: 1,
            owner: None,
            lease_until: Time(0),
        }
    }

    #[test]
    fn forward_is_the_first_unfinished_step() {
        use StepStatus::*;
        assert_eq!(next_action(&record([Pending; 4]), PLAN), NextAction::Do(0));
        assert_eq!(
            next_action(&record([Done, Running, Pending, Pending]), PLAN),
            NextAction::Do(1)
        );
        assert_eq!(next_action(&record([Done, Skipped, Failed, Pending]), PLAN), NextAction::Do(2));
        assert_eq!(next_action(&record([Done; 4]), PLAN), NextAction::End);
    }

    #[test]
    fn a_step_that_was_added_later_is_skipped() {
        use StepStatus::*;
        let new = Step::effect("new", "Is new", Undo::Required);
        let with = |step: Step| [PLAN[0], PLAN[1], step, PLAN[2], PLAN[3]];
        let mut old = record([Done, Done, Pending, Pending]);
        old.skip_added_steps(&with(new));
        assert_eq!(old.steps.len(), 4, "the step is not marked as added");
        old.skip_added_steps(&with(new.added())[..4]);
        assert_eq!(old.steps.len(), 4, "the record has an unknown step");
        for _ in 0..2 {
            old.skip_added_steps(&with(new.added()));
            let statuses: Vec<_> = old.steps.iter().map(|step| step.status).collect();
            assert_eq!(statuses, [Done, Done, Skipped, Pending, Pending]);
        }
        assert_eq!(next_action(&old, &with(new.added())), NextAction::Do(3));
    }

    #[test]
    fn a_cancel_turns_back_until_the_point_of_no_return() {
        let mut r = record([StepStatus::Pending; 4]);
        r.cancelled_by = Some("ann".into());
        assert_eq!(next_action(&r, PLAN), NextAction::StartRollback);
        r.past_no_return = true;
        assert_eq!(next_action(&r, PLAN), NextAction::Do(0));
    }

    #[test]
    fn backward_is_the_last_step_that_left_something() {
        use StepStatus::*;
        let back = |statuses| {
            let mut r = record(statuses);
            r.rollback_cause = Some(RollbackCause::Failed);
            next_action(&r, PLAN)
        };
        assert_eq!(
            back([Done, Done, Done, Failed]),
            NextAction::Undo(2),
            "a failed db step was rolled back"
        );
        assert_eq!(
            back([Done, Done, Failed, Pending]),
            NextAction::Undo(2),
            "a failed effect may have happened"
        );
        assert_eq!(back([Done, Done, Running, Pending]), NextAction::Undo(2));
        assert_eq!(
            back([Done, Failed, Pending, Pending]),
            NextAction::Undo(0),
            "nothing to undo in a look"
        );
        assert_eq!(back([Undoing, Done, Undone, Undone]), NextAction::Undo(0));
        assert_eq!(back([Undone, Done, Skipped, Undone]), NextAction::End);
    }
}
