//! Actions: what a message advises, as data. The message quotes the command of an action, and the
//! dashboard shows a button or a link in its place.

mod kind;

pub use kind::ActionKind;

use crate::{Time, open_enum::OpenEnum};
use serde::{Deserialize, Serialize};
use std::fmt::{self, Display};
use strum::VariantArray;
use utoipa::ToSchema;

const PROGRAM: &str = "mainstay ";

/// Something that a message advises. Unlike a remedy, it was not checked: its request may be
/// refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Action {
    /// What to do or to look at.
    #[schema(value_type = ActionKind)]
    pub kind: OpenEnum<ActionKind>,
    /// Name of the cluster. Absent if the action is about no cluster, or the message names none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// Name or ID of the object that `kind` is about, such as a node, host, storage, backup or
    /// operation. Absent if the message names none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// The point in time of a restore. Otherwise absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub until: Option<Time>,
    /// The command or option, exactly as the message quotes it, without backticks. It may be
    /// incomplete, and words in capitals are for the user to fill in.
    pub command: String,
}

impl ActionKind {
    /// The action without a cluster or a target.
    pub fn action(self) -> Action {
        let kind = OpenEnum::Known(self);
        Action { kind, cluster: None, target: None, until: None, command: String::new() }.rendered()
    }

    /// The action on a cluster.
    pub fn on(self, cluster: impl Display) -> Action {
        Action { cluster: Some(cluster.to_string()), ..self.action() }.rendered()
    }

    /// The action on an object that needs no cluster, such as a host or a backup.
    pub fn target(self, target: impl Display) -> Action {
        self.action().target(target)
    }
}

/// `target`, `until` and `without_names` write the command anew, so call them before the methods
/// that edit it.
impl Action {
    pub fn target(self, target: impl Display) -> Action {
        Action { target: Some(target.to_string()), ..self }.rendered()
    }

    pub fn until(self, until: Time) -> Action {
        Action { until: Some(until), ..self }.rendered()
    }

    /// Leaves the cluster and the target out of the command. The fields keep them.
    pub fn without_names(self) -> Action {
        let Some(kind) = self.kind.known() else { return self };
        Action { command: kind.action().command, ..self }
    }

    /// Leaves `mainstay` out of the command.
    pub fn without_program(self) -> Action {
        let command = self.command.strip_prefix(PROGRAM).unwrap_or(&self.command).to_string();
        Action { command, ..self }
    }

    /// Only names the command, as in `backup undelete`.
    pub fn short(self) -> Action {
        self.without_names().without_program()
    }

    /// Appends arguments to the command.
    pub fn with_args(self, args: impl Display) -> Action {
        Action { command: format!("{} {args}", self.command), ..self }
    }

    /// Fills the template. An empty slot is left out, with the option that it is the value of.
    fn rendered(self) -> Action {
        let Some(kind) = self.kind.known() else { return self };
        let until = self.until.map(Time::format_for_flag);
        let mut words: Vec<&str> = vec![];
        for word in kind.template().split(' ') {
            let value = match word {
                "{cluster}" => self.cluster.as_deref(),
                "{target}" => self.target.as_deref(),
                "{until}" => until.as_deref(),
                _ => Some(word),
            };
            match value {
                Some(value) => words.push(value),
                None => _ = words.pop_if(|last| last.starts_with("--")),
            }
        }
        let program = if kind.option_of().is_some() { "" } else { PROGRAM };
        let command = format!("{program}{}", words.join(" "));
        Action { command, ..self }
    }
}

/// The command in backticks.
impl Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`", self.command)
    }
}

/// An action of every kind with all slots filled, for tests of the command line. An option follows
/// the command that it belongs to. Values that a message leaves to the user are missing.
pub fn samples() -> Vec<Action> {
    let filled = |kind: ActionKind| kind.on("shop").target("7");
    let sample = |kind: &ActionKind| {
        let action = filled(*kind).until(Time(0));
        let command = match kind.option_of() {
            // This option takes the place of a backup.
            Some(parent) if *kind == ActionKind::OptionNewerTime => parent.on("shop").command + " ",
            Some(parent) => filled(parent).command + " ",
            None => String::new(),
        };
        Action { command: command + &action.command, ..action }
    };
    ActionKind::VARIANTS.iter().map(sample).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Error, ErrorCode};
    use serde_json::json;

    #[test]
    fn every_kind_renders_with_and_without_its_slots() {
        assert_eq!(samples().len(), ActionKind::VARIANTS.len());
        for (kind, sample) in ActionKind::VARIANTS.iter().zip(samples()) {
            assert_eq!(sample.kind, *kind);
            assert!(sample.command.starts_with(PROGRAM), "{sample}");
            for action in [sample, kind.action(), kind.on("shop"), kind.target("7")] {
                let command = action.command;
                assert!(!command.contains(['{', '}', '`']), "{command}");
                assert!(!command.contains("  ") && command.trim() == command, "{command}");
            }
            let is_named_option = json!(kind).as_str().unwrap().starts_with("option_");
            assert_eq!(kind.option_of().is_some(), is_named_option, "{kind:?}");
            assert_eq!(kind.template().starts_with("--"), is_named_option, "{kind:?}");
        }
    }

    #[test]
    fn a_command_has_the_slots_that_are_filled() {
        let rewind = || ActionKind::Rewind.on("shop").target("shop-2");
        for (action, command) in [
            (rewind(), "mainstay cluster resync shop --node shop-2 --rewind"),
            (ActionKind::Rewind.on("shop"), "mainstay cluster resync shop --rewind"),
            (rewind().without_names(), "mainstay cluster resync --rewind"),
            (rewind().without_program(), "cluster resync shop --node shop-2 --rewind"),
            (rewind().short(), "cluster resync --rewind"),
            (
                ActionKind::AddNode.on("shop").with_args("--host a"),
                "mainstay node add shop --host a",
            ),
            (ActionKind::OptionRemoveWithDataLoss.on("shop").target("shop-2"), "--allow-data-loss"),
            (
                ActionKind::OptionNewerTime.on("shop").until(Time(0)),
                "--from-cluster shop --until 1970-01-01T00:00:00.000000+00:00",
            ),
        ] {
            assert_eq!(action.to_string(), format!("`{command}`"));
        }
        let short = rewind().short();
        assert_eq!((short.cluster, short.target), (rewind().cluster, rewind().target));
    }

    #[test]
    fn an_error_with_a_kind_of_a_later_version_is_read() {
        let mut written = json!(Error::conflict(ErrorCode::Locked, "run `mainstay later`"));
        assert_eq!(written.get("actions"), None);
        written["actions"] = json!([{ "kind": "later", "command": "mainstay later" }]);
        let error: Error = serde_json::from_value(written.clone()).unwrap();
        assert_eq!(error.actions[0].kind, OpenEnum::Unknown("later"));
        assert_eq!(json!(error), written);
    }
}
