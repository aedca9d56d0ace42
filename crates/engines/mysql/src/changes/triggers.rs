//! Keeps triggers from repeating what they did when the rows were first written.
//!
//! The server cannot turn triggers off. One that has a writing statement is refused before it fires,
//! as a rollback would leave its rows in tables without transactions. What its text does not show,
//! such as the writes of a function, is found by the session's counters.

use crate::{
    analysis::statement::tokens,
    config::first_two_values,
    connect::{Session, literal},
    split::without_comments,
};
use mainstay_drivers::Result;
use mainstay_engine_support::{analysis::tokens::is_any, tables::Table};
use mainstay_model::error::sanitize;

const ACTION: &str = "checking the triggers";
/// The user variable that is set while rows are restored, so that a trigger can skip its work.
pub(super) const RESTORE_VARIABLE: &str = "mainstay_restore";

#[derive(PartialEq)]
pub(super) struct Trigger {
    name: String,
    body: String,
}

impl Trigger {
    /// Whether its body has a statement that can write, and does not look at [`RESTORE_VARIABLE`].
    pub fn may_write(&self) -> bool {
        let statements = without_comments(&self.body);
        let mut words = vec![""];
        words.extend(
            statements.iter().flat_map(|statement| tokens(statement).into_iter().chain([";"])),
        );
        words.push("");
        // The same words are in `FOR UPDATE`, `NEW.delete` and the function `REPLACE(…)`.
        let is_statement = |three: &[&str]| {
            is_any(three[1], &["INSERT", "REPLACE", "UPDATE", "DELETE", "CALL"])
                && !is_any(three[0], &["FOR", ".", "@"])
                && three[2] != "("
        };
        words.windows(3).any(is_statement)
            && !words.iter().any(|word| word.eq_ignore_ascii_case(RESTORE_VARIABLE))
    }
}

/// Reads the triggers that an `event` fires: `INSERT`, `UPDATE` or `DELETE`.
pub(super) async fn read(
    session: &mut Session,
    table: &Table<()>,
    event: &str,
) -> Result<Vec<Trigger>> {
    let query = format!(
        "SELECT TRIGGER_NAME, ACTION_STATEMENT FROM information_schema.TRIGGERS
         WHERE EVENT_OBJECT_SCHEMA = {} AND EVENT_OBJECT_TABLE = {} AND EVENT_MANIPULATION LIKE '%{event}%'
         ORDER BY TRIGGER_NAME",
        literal(&table.schema),
        literal(&table.name)
    );
    let rows = session.rows(ACTION, &query).await?;
    let pairs = rows.into_iter().filter_map(first_two_values);
    Ok(pairs.map(|(name, body)| Trigger { name, body }).collect())
}

pub(super) fn names(triggers: &[Trigger]) -> String {
    Vec::from_iter(triggers.iter().map(|trigger| sanitize(&trigger.name))).join(", ")
}

/// Says how to keep these triggers from acting on restored rows.
pub(super) fn advice(triggers: &[Trigger]) -> String {
    format!(
        "enclose its body in IF @{RESTORE_VARIABLE} IS NULL THEN … END IF, or drop it until the rows are back ({})",
        names(triggers)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_statements_count_as_writes() {
        for (body, may_write) in [
            ("insert into log values (1)", true),
            ("BEGIN IF NEW.n > 1 THEN CALL note(NEW.n); END IF; END", true),
            ("IF @mainstay_restore IS NULL THEN UPDATE stock SET n = n - 1; END IF", false),
            ("SET NEW.name = REPLACE(NEW.name, 'delete it', NEW.update) /* INSERT it */", false),
            ("BEGIN -- keep a log\n INSERT INTO log VALUES (1); END", true),
            ("SELECT n INTO @n FROM stock FOR UPDATE", false),
        ] {
            let trigger = Trigger { name: "t".into(), body: body.into() };
            assert_eq!(trigger.may_write(), may_write, "{body}");
        }
    }
}
