//! The message about an operation that did not succeed. The command line, the dashboard, events and
//! alerts all show it.

use crate::{ExecutionStatus, OperationView, Wording, run::stuck_hint};
use mainstay_model::{Action, ErrorKind, Message, text::kind_in_words};

impl OperationView {
    /// What failed and why, or `None` unless the operation has failed or is stuck.
    pub fn failure_message(&self) -> Option<Message> {
        let outlook = match self.status {
            ExecutionStatus::Failed => String::new(),
            ExecutionStatus::Stuck => {
                format!("; the operation is stuck{} and needs attention", self.at_step())
            }
            _ => return None,
        };
        let name = self.cluster_name().unwrap_or("the cluster");
        let is_damage = self.error.as_ref().is_some_and(|e| e.kind == ErrorKind::Integrity);
        let failure = failure_phrase(&self.kind, self.wording, name, is_damage);
        let text = format!("{failure}: {}{outlook}", self.reason());
        Some(Message::quoting(text, &self.actions()))
    }

    /// What the operation's error advises, and what a user can do if it is stuck.
    pub fn actions(&self) -> Vec<Action> {
        let mut actions = self.error.as_ref().map(|e| e.actions.clone()).unwrap_or_default();
        if self.status == ExecutionStatus::Stuck {
            actions.extend(stuck_hint(&self.id).actions);
        }
        actions
    }

    /// Describes the outcome of an operation that did not succeed, as text to follow a subject such
    /// as "the backup of shop".
    pub fn outcome_phrase(&self) -> Message {
        let text = match self.status {
            ExecutionStatus::Cancelled => "was cancelled".into(),
            ExecutionStatus::Stuck => format!("is stuck{}: {}", self.at_step(), self.reason()),
            _ => format!("failed: {}", self.reason()),
        };
        Message::quoting(text, &self.actions())
    }

    fn reason(&self) -> &str {
        self.error.as_ref().map_or(self.sentence.as_str(), |e| e.message.as_str())
    }

    fn at_step(&self) -> String {
        let step = self.steps.iter().find(|step| self.step.as_ref() == Some(&step.name));
        step.map(|step| format!(" at the step \"{}\"", step.title)).unwrap_or_default()
    }
}

/// The beginning of a failure message, such as "could not back up shop". If the operation found
/// damaged data, the wording's phrase for that is preferred.
fn failure_phrase(kind: &str, wording: Option<&Wording>, name: &str, is_damage: bool) -> String {
    let Some(wording) = wording else {
        return format!("the operation \"{}\" failed", kind_in_words(kind));
    };
    let phrase = match wording.damage {
        Some(damage) if is_damage => damage,
        _ => wording.failure,
    };
    phrase.replace("{}", name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_names_its_goal_and_its_subject() {
        let resize = Wording::new("Resize", "could not resize {}");
        let group = Wording::new("Back up group", "could not back up the group {}");
        let restore_test = Wording::new("Restore test", "a backup of {} was not checked")
            .on_damage("a backup of {} failed its restore test");
        for (wording, is_damage, expected) in [
            (Some(&resize), false, "could not resize shop"),
            (Some(&resize), true, "could not resize shop"),
            (Some(&group), false, "could not back up the group shop"),
            (Some(&restore_test), true, "a backup of shop failed its restore test"),
            (Some(&restore_test), false, "a backup of shop was not checked"),
            (None, false, "the operation \"new kind\" failed"),
        ] {
            assert_eq!(failure_phrase("new_kind", wording, "shop", is_damage), expected);
        }
    }
}
