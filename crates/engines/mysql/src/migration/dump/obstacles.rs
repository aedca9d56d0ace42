//! Finds the object that each error of a trial is about. A trial loads a dump without its rows into
//! a scratch server, and the client goes on after errors.

use super::{
    inventory::named_object,
    statement::{Statement, tokens},
};
use crate::migration::{
    advice::{NO_BREAK_SPACE, Obstacle, Refusal},
    pipe::find_bytes,
};
use std::collections::{BTreeMap, BTreeSet};

/// The errors that a statement may get only because the trial has no rows.
const ROW_ERRORS: [u16; 6] = [1048, 1231, 1329, 1451, 1452, 1644];
/// The errors about a missing table, view or routine.
const MISSING_OBJECT_ERRORS: [u16; 3] = [1146, 1305, 1824];

/// What is known about the statements that end on one line.
#[derive(Default)]
struct Subject {
    /// The object's description and its name in lower case. `None` if the statement is no
    /// definition.
    object: Option<(String, String)>,
    /// Whether the statement runs code, whose result may depend on rows.
    runs_code: bool,
    has_no_break_space: bool,
}

/// The statements that were passed to the client, by the line on which they end.
#[derive(Default)]
pub(super) struct TrialLog {
    subjects: BTreeMap<u64, Subject>,
}

impl TrialLog {
    /// Records a statement. Of several on one line, the first definition counts. `kind` is the
    /// index of the token that names the kind of the defined object, such as `TABLE`.
    pub fn record(&mut self, line: u64, statement: &Statement<'_>, kind: Option<usize>) {
        let subject = self.subjects.entry(line).or_default();
        subject.has_no_break_space |= has_no_break_space(statement);
        subject.runs_code |= statement.token(0).is_any(&["CALL", "DO", "SELECT", "EXECUTE"]);
        if subject.object.is_none() {
            let object = kind.map(|kind| named_object(statement, kind));
            subject.object = object.map(|object| (object.to_string(), object.name.to_lowercase()));
        }
    }

    /// Returns the first error of each object, without those that only follow from an earlier one.
    pub fn obstacles(&self, refusals: Vec<Refusal>) -> Vec<Obstacle> {
        let unknown = Subject::default();
        let mut failed = BTreeSet::new();
        let mut obstacles = vec![];
        for refusal in refusals {
            let subject =
                self.subjects.range(refusal.line..).next().map_or(&unknown, |found| found.1);
            let message = refusal.message.to_lowercase();
            let names = |name: &&String| {
                [format!(".{name}'"), format!("'{name}'"), format!(".{name} ")]
                    .iter()
                    .any(|quoted| message.contains(quoted))
            };
            if subject.runs_code && subject.object.is_none() && ROW_ERRORS.contains(&refusal.code) {
                continue;
            }
            let is_consequence =
                MISSING_OBJECT_ERRORS.contains(&refusal.code) && failed.iter().any(names);
            let is_new = subject.object.as_ref().is_none_or(|(_, name)| failed.insert(name));
            if is_new && !is_consequence {
                obstacles.push(Obstacle {
                    object: subject.object.as_ref().map(|(description, _)| description.clone()),
                    has_no_break_space: subject.has_no_break_space,
                    refusal,
                });
            }
        }
        obstacles
    }
}

/// Whether a trial leaves the statement out. One with a no-break space stays, so that its syntax
/// error is found.
pub(super) fn only_changes_rows(statement: &Statement<'_>) -> bool {
    statement.token(0).is_any(&["INSERT", "REPLACE"]) && !has_no_break_space(statement)
}

/// Whether the statement has a no-break space outside of quotes, as text that was copied from a web
/// page often does. The user gets special advice for such a statement.
fn has_no_break_space(statement: &Statement<'_>) -> bool {
    let has_one = |text: &[u8]| !text.is_ascii() && find_bytes(text, NO_BREAK_SPACE).is_some();
    has_one(statement.text)
        && tokens(statement.text, statement.backslash_escapes)
            .any(|token| !matches!(token.text, [b'\'' | b'"' | b'`', ..]) && has_one(token.text))
}
