//! Tells from the first words of a statement in a user's SQL script how its changes are counted.

use mainstay_drivers::{Result, script::RowChange};
use mainstay_model::{Error, ErrorCode};

/// What a statement does to rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatementKind {
    /// The server's reply has the number of rows that it wrote.
    Writes,
    /// It may run code that writes rows, which only the server's counters show.
    Calls,
    /// It empties tables, and no server counts their rows.
    Truncates,
    /// It discards changes that were counted already, or leaves them uncommitted.
    Discards,
    Other,
}

/// One statement of a script.
#[derive(Debug, Clone)]
pub struct Statement {
    /// The line of the script in which it begins.
    pub line: usize,
    pub sql: String,
    /// Its first word, in upper case.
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
            ("ROLLBACK" | "ABORT" | "XA", _) | ("PREPARE", "TRANSACTION") => {
                StatementKind::Discards
            }
            _ => StatementKind::Other,
        };
        Statement { line, sql, keyword, kind }
    }

    /// Fails if the statement would let a script end well without its changes.
    pub fn refuse_discarding(&self) -> Result<()> {
        if self.kind != StatementKind::Discards {
            return Ok(());
        }
        let sentence = format!(
            "the script cannot run: {} in line {} could discard its changes; remove that statement",
            self.keyword, self.line
        );
        Err(Error::failed(ErrorCode::ScriptFailed, sentence).with_field("script"))
    }

    /// Returns the statement's entry in the report, or `None` if it is not one that changes rows.
    pub fn change(&self, rows: u64) -> Option<RowChange> {
        let rows = match self.kind {
            StatementKind::Writes | StatementKind::Calls => Some(rows),
            StatementKind::Truncates => None,
            StatementKind::Discards | StatementKind::Other => return None,
        };
        Some(RowChange { line: self.line, keyword: self.keyword.clone(), rows })
    }
}

#[cfg(test)]
mod tests {
    use super::{Statement, StatementKind};

    #[test]
    fn the_first_words_decide_how_a_statement_is_counted() {
        for (code, kind) in [
            ("update`t`set a = 1", StatementKind::Writes),
            ("(select mask())", StatementKind::Calls),
            ("BEGIN NOT ATOMIC DELETE FROM t", StatementKind::Calls),
            ("BEGIN", StatementKind::Other),
            ("truncate t", StatementKind::Truncates),
            ("rollback", StatementKind::Discards),
            ("PREPARE TRANSACTION 'a'", StatementKind::Discards),
            ("PREPARE a AS SELECT 1", StatementKind::Other),
        ] {
            assert_eq!(Statement::new(1, code.into(), code).kind, kind, "{code}");
        }
    }
}
