//! A text for users, with the actions that it advises.

use crate::{Action, Error, sensitive, text};
use serde::{Deserialize, Serialize};
use std::{fmt, ops::Deref};
use utoipa::ToSchema;

/// A text for people, with its advice and its times as data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Message {
    /// The text. Its wording may change between versions.
    pub text: String,
    /// What `text` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<Action>,
    /// The RFC 3339 times in `text`, exactly as written there. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub times: Vec<String>,
}

impl Message {
    /// `actions` are those that the text quotes, and those of the messages that it embeds.
    pub fn new(text: impl Into<String>, actions: impl IntoIterator<Item = Action>) -> Message {
        Message::from(text.into()).with_actions(actions)
    }

    /// For a text that was stored without its actions, or apart from them: takes those of the
    /// `candidates` whose command is in the text.
    pub fn quoting(text: impl Into<String>, candidates: &[Action]) -> Message {
        Message::from(text.into()).with_quoted(candidates)
    }

    /// The texts of `parts` with a separator between them, and all their actions.
    pub fn join(parts: &[Message], separator: &str) -> Message {
        let texts: Vec<&str> = parts.iter().map(|part| part.text.as_str()).collect();
        Message::new(texts.join(separator), parts.iter().flat_map(|part| part.actions.clone()))
    }

    /// Adds an action, unless the message has it already.
    pub fn with_action(mut self, action: Action) -> Message {
        if !self.actions.contains(&action) {
            self.actions.push(action);
        }
        self
    }

    pub fn with_actions(self, actions: impl IntoIterator<Item = Action>) -> Message {
        actions.into_iter().fold(self, Message::with_action)
    }

    /// Adds those of the `candidates` whose command is in the text.
    pub fn with_quoted(self, candidates: &[Action]) -> Message {
        let is_quoted = |action: &&Action| self.text.contains(&action.command);
        let quoted: Vec<Action> = candidates.iter().filter(is_quoted).cloned().collect();
        self.with_actions(quoted)
    }

    /// Fills `times`. Only the API calls it, when it builds a response.
    pub fn with_times(self) -> Message {
        // A time in sensitive text may be the value of a row.
        Message { times: text::times_in(&sensitive::hide(&self.text)), ..self }
    }
}

impl<T: Into<String>> From<T> for Message {
    fn from(text: T) -> Message {
        Message { text: text.into(), actions: vec![], times: vec![] }
    }
}

/// The command of the action, in backticks.
impl From<Action> for Message {
    fn from(action: Action) -> Message {
        Message::new(action.to_string(), [action])
    }
}

impl From<Error> for Message {
    fn from(error: Error) -> Message {
        Message { text: error.message, actions: error.actions, times: vec![] }
    }
}

impl From<&Error> for Message {
    fn from(error: &Error) -> Message {
        Message { text: error.message.clone(), actions: error.actions.clone(), times: vec![] }
    }
}

impl Deref for Message {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl AsRef<str> for Message {
    fn as_ref(&self) -> &str {
        &self.text
    }
}

impl PartialEq<&str> for Message {
    fn eq(&self, text: &&str) -> bool {
        self.text == *text
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ActionKind, ErrorCode, Time};

    fn advice(kind: ActionKind) -> Message {
        let action = kind.on("shop");
        Message::new(format!("run {action}"), [action])
    }

    #[test]
    fn an_error_keeps_the_actions_of_its_parts() {
        let error = Error::conflict(ErrorCode::Locked, advice(ActionKind::StopCluster))
            .with_hint(advice(ActionKind::StartCluster))
            .context("it is locked");
        let message = Message::from(error);
        assert_eq!(
            message,
            "it is locked: run `mainstay cluster stop shop`; run `mainstay cluster start shop`"
        );
        let kinds = [ActionKind::StopCluster, ActionKind::StartCluster];
        assert_eq!(message.actions, kinds.map(|kind| kind.on("shop")));
    }

    #[test]
    fn an_action_is_listed_once() {
        let start = advice(ActionKind::StartCluster);
        assert_eq!(Message::join(&[start.clone(), start.clone()], "; ").actions, start.actions);
    }

    #[test]
    fn a_stored_text_gets_only_the_actions_that_it_quotes() {
        let start = advice(ActionKind::StartCluster);
        let candidates = [ActionKind::StopCluster.on("shop"), ActionKind::StartCluster.on("shop")];
        assert_eq!(Message::quoting(&start.text, &candidates), start);
    }

    #[test]
    fn the_times_are_those_outside_of_commands() {
        let (from, to) = (Time(0), Time(1));
        let restore = ActionKind::Restore.on("shop").until(Time(2));
        let text = format!("from {from} ({from}) to {to}. Run {restore} in zone Z");
        assert_eq!(Message::from(text).with_times().times, [from.to_string(), to.to_string()]);
    }
}
