//! Classifies the statements of a masking script by their first words, to count their changes. That
//! is a user's SQL script which anonymizes restored data before clients can connect.

use mainstay_drivers::{Result, script::RowChange};
use mainstay_model::{Error, ErrorCode};

/// The effect of a statement on rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatementKind {
    /// The server's reply has the number of rows that the statement wrote.
    Writes,
    /// The statement may run code that writes rows, which only the server's counters show.
    Calls,
    /// The statement empties tables, and no server counts their rows.
    Truncates,
    /// The statement discards the changes of the open transaction.
    RollsBack,
    /// The statement discards the changes after a savepoint.
    RollsBackToSavepoint,
    /// The statement discards a two-phase transaction, or leaves one uncommitted.
    Discards,
    Other,
}

/// One statement of a script.
#[derive(Debug, Clone)]
pub struct Statement {
    /// The line of the script in which it begins.
    pub line: usize,
    pub sql: String,
    /// The statement's first word, in upper case.
    pub keyword: String,
    pub kind: StatementKind,
}

impl Statement {
    /// `code` is the statement, or at least its first two words, without comments.
    pub fn new(line: usize, sql: String, code: &str) -> Statement {
        let mut words = code
            .split(|c: char| !c.is_ascii_alphabetic())
            .filter(|word| !word.is_empty())
            .map(str::to_ascii_uppercase);
        let keyword = words.next().unwrap_or_default();
        let second = words.next().unwrap_or_default();
        let kind = match (keyword.as_str(), second.as_str()) {
            ("INSERT" | "UPDATE" | "DELETE" | "MERGE" | "REPLACE", _) => StatementKind::Writes,
            ("SELECT" | "WITH" | "DO" | "CALL" | "EXECUTE", _) => StatementKind::Calls,
            // MariaDB runs blocks and loops outside of routines.
            ("BEGIN", "NOT") | ("IF" | "CASE" | "FOR" | "WHILE" | "LOOP" | "REPEAT", _) => {
                StatementKind::Calls
            }
            ("TRUNCATE", _) => StatementKind::Truncates,
            ("ROLLBACK", "TO") => StatementKind::RollsBackToSavepoint,
            ("ROLLBACK" | "ABORT", _) => StatementKind::RollsBack,
            ("XA", "ROLLBACK") | ("PREPARE", "TRANSACTION") => StatementKind::Discards,
            _ => StatementKind::Other,
        };
        Statement { line, sql, keyword, kind }
    }

    /// Returns the statement's entry in the report, or `None` if it is not one that changes rows.
    pub fn change(&self, rows: u64) -> Option<RowChange> {
        let rows = match self.kind {
            StatementKind::Writes | StatementKind::Calls => Some(rows),
            StatementKind::Truncates => None,
            _ => return None,
        };
        Some(RowChange { line: self.line, keyword: self.keyword.clone(), rows })
    }
}

/// The changes that a script's session has made since its last `COMMIT`. If they were rolled back,
/// the script would succeed without changes that its report lists.
#[derive(Debug, Default)]
pub struct OpenTransaction {
    /// The line of its first change.
    first_change: Option<usize>,
    has_savepoint: bool,
    /// The line of its first change after the first savepoint.
    change_after_savepoint: Option<usize>,
}

impl OpenTransaction {
    /// Fails if the statement could discard a change.
    pub fn check(&self, statement: &Statement) -> Result<()> {
        let change = |line: usize| format!("the changes of line {line}");
        let lost = match statement.kind {
            StatementKind::RollsBack => self.first_change.map(change),
            StatementKind::RollsBackToSavepoint => self.change_after_savepoint.map(change),
            StatementKind::Discards => Some("its changes".into()),
            _ => None,
        };
        let Some(lost) = lost else { return Ok(()) };
        let message = format!(
            "the script cannot run: {} in line {} could discard {lost}; remove that statement",
            statement.keyword, statement.line
        );
        Err(Error::failed(ErrorCode::ScriptFailed, message).with_field("script"))
    }

    /// Records a statement that has run and has written `rows` rows. Any statement that is not
    /// known to be harmless counts as a change, because a script can also mask a column by dropping
    /// it.
    pub fn record(&mut self, statement: &Statement, rows: u64) {
        match statement.keyword.as_str() {
            "COMMIT" | "END" => *self = OpenTransaction::default(),
            "SAVEPOINT" => self.has_savepoint = true,
            "START" | "RELEASE" | "ROLLBACK" | "ABORT" | "SHOW" | "USE" => {}
            // This `BEGIN` starts a transaction. MariaDB's `BEGIN NOT ATOMIC` runs code.
            "BEGIN" if statement.kind == StatementKind::Other => {}
            "SELECT" if rows == 0 => {}
            _ => {
                self.first_change.get_or_insert(statement.line);
                if self.has_savepoint {
                    self.change_after_savepoint.get_or_insert(statement.line);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{OpenTransaction, Statement, StatementKind};

    #[test]
    fn a_rollback_is_refused_only_if_it_could_discard_a_change() {
        for (script, refused_line) in [
            ("UPDATE t; COMMIT; BEGIN; SELECT 1; ROLLBACK", None),
            ("UPDATE t; SAVEPOINT a; SELECT 1; ROLLBACK TO a", None),
            ("XA START a; UPDATE t; XA END a; XA PREPARE a; XA COMMIT a", None),
            ("UPDATE t; SELECT 1; ROLLBACK", Some(3)),
            ("ALTER TABLE t DROP mail; ABORT", Some(2)),
            ("SAVEPOINT a; UPDATE t; SAVEPOINT b; ROLLBACK TO a", Some(4)),
            ("UPDATE t; SAVEPOINT a; ROLLBACK TO a; ROLLBACK", Some(4)),
            ("XA START a; UPDATE t; XA END a; XA PREPARE a; COMMIT; XA ROLLBACK a", Some(6)),
        ] {
            let mut open = OpenTransaction::default();
            let refused = (1..).zip(script.split("; ")).find(|(line, code)| {
                let statement = Statement::new(*line, code.to_string(), code);
                let is_refused = open.check(&statement).is_err();
                open.record(&statement, 0);
                is_refused
            });
            assert_eq!(refused.map(|(line, _)| line), refused_line, "{script}");
        }
    }

    #[test]
    fn the_first_words_decide_how_a_statement_is_counted() {
        for (code, kind) in [
            ("update`t`set a = 1", StatementKind::Writes),
            ("(select mask())", StatementKind::Calls),
            ("BEGIN NOT ATOMIC DELETE FROM t", StatementKind::Calls),
            ("BEGIN", StatementKind::Other),
            ("truncate t", StatementKind::Truncates),
            ("rollback", StatementKind::RollsBack),
            ("PREPARE TRANSACTION 'a'", StatementKind::Discards),
            ("PREPARE a AS SELECT 1", StatementKind::Other),
        ] {
            assert_eq!(Statement::new(1, code.into(), code).kind, kind, "{code}");
        }
    }
}
