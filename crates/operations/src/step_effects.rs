//! Computes which changes an operation may have made so far, from the journal's record and the
//! operation's table.

use crate::{
    next_action::may_have_changes, operation::Step, record::OperationRecord, view::StepStatus,
};

/// The changes that an operation may have made so far.
#[derive(Debug, Clone, Default)]
pub(crate) struct StepEffects {
    /// Steps that may have had an effect that was not undone.
    pub may_have_run: Vec<&'static str>,
    /// Steps that are done or skipped. Empty once the rollback has begun.
    pub passed: Vec<&'static str>,
    /// Whether a step that disrupts clients was ever started.
    pub has_disrupted: bool,
    /// Whether node roles or data may differ from what is stored.
    pub is_diverged: bool,
}

impl StepEffects {
    /// Computes the possible changes from the step statuses in `record` and the declared steps in
    /// `plan`.
    pub fn new(record: &OperationRecord, plan: &[Step]) -> StepEffects {
        let steps = || plan.iter().zip(&record.steps);
        let is_passed = |status| {
            record.rollback_cause.is_none()
                && matches!(status, StepStatus::Done | StepStatus::Skipped)
        };
        let may_have_run: Vec<_> = steps()
            .filter(|(step, recorded)| may_have_changes(recorded.status, step.kind))
            .map(|(step, _)| step.name)
            .collect();
        let passed: Vec<_> = steps()
            .filter(|(_, recorded)| is_passed(recorded.status))
            .map(|(step, _)| step.name)
            .collect();
        let diverging_steps = || plan.iter().filter(|step| step.diverges);
        StepEffects {
            has_disrupted: steps()
                .any(|(step, recorded)| step.disrupts && recorded.started_at.is_some()),
            is_diverged: diverging_steps().any(|step| may_have_run.contains(&step.name))
                && !diverging_steps().all(|step| passed.contains(&step.name)),
            may_have_run,
            passed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{next_action::tests::record, operation::Undo, record::RollbackCause};

    const PLAN: &[Step] = &[
        Step::effect("hold", "Holds", Undo::Required).disrupts(),
        Step::effect("swap", "Swaps", Undo::Required).diverges(),
        Step::db("record", "Records", Undo::Required).diverges(),
        Step::effect("serve", "Serves", Undo::NotNeeded("forward")),
    ];

    #[test]
    fn an_operation_is_diverged_from_the_first_step_of_its_span_until_the_last_or_until_all_is_undone()
     {
        use StepStatus::*;
        for (statuses, turns_back, is_diverged) in [
            ([Done, Pending, Pending, Pending], false, false),
            ([Done, Running, Pending, Pending], false, true),
            ([Done, Done, Failed, Pending], false, true),
            ([Done, Done, Done, Failed], false, false),
            ([Done, Skipped, Done, Pending], false, false),
            ([Done, Done, Done, Pending], true, true),
            ([Done, Undoing, Undone, Pending], true, true),
            ([Undoing, Undone, Failed, Pending], true, false),
        ] {
            let mut record = record(statuses);
            record.rollback_cause = turns_back.then_some(RollbackCause::Failed);
            assert_eq!(
                StepEffects::new(&record, PLAN).is_diverged,
                is_diverged,
                "{statuses:?} {turns_back}"
            );
        }
    }
}
