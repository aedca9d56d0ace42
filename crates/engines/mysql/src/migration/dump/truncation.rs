//! Detects a truncated dump. A dump that is cut between two statements loads without an error, but
//! leaves something open, such as a transaction, a table lock or a saved setting.

use super::statement::{Statement, Token};

const COMPLETED: &str = "Dump completed";

/// Tracks what the dump has opened and not yet closed.
#[derive(Default)]
pub(super) struct TruncationCheck {
    has_statements: bool,
    /// The tool whose closing comment has not come yet.
    tool: Option<Tool>,
    /// The first variable in which the dump saved a setting, until that is restored.
    saved_variable: Option<String>,
    has_locks: bool,
    /// Whether foreign key checks are off. Some tools turn them on again with their last statement.
    /// Others never do, so this causes only a warning.
    is_without_key_checks: bool,
    /// Whether an explicit transaction is open. Only `COMMIT` or `ROLLBACK` counts as its end,
    /// because exports have DDL inside it.
    is_in_transaction: bool,
    is_without_autocommit: bool,
    /// Whether rows were changed without autocommit, and nothing has committed them since.
    has_uncommitted_rows: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Tool {
    /// `mysqldump` or `mariadb-dump`.
    MySqlDump,
    Adminer,
}

impl TruncationCheck {
    /// Reads the text of a comment between statements.
    pub fn read_comment(&mut self, text: &str) -> Result<(), String> {
        if text.starts_with("MySQL dump ") || text.starts_with("MariaDB dump ") {
            // The tool's own header has a version here. Several dumps may be concatenated.
            if text
                .split(' ')
                .nth(2)
                .is_some_and(|version| version.starts_with(|c: char| c.is_ascii_digit()))
            {
                self.require_closing_comment()?;
                self.tool = Some(Tool::MySqlDump);
            }
        } else if text.starts_with("Adminer ") && text.ends_with(" dump") {
            self.tool = Some(Tool::Adminer);
        } else if text.starts_with(COMPLETED) {
            self.tool = None;
            self.saved_variable = None;
            self.has_locks = false;
            self.is_without_key_checks = false;
        } else if self.tool == Some(Tool::Adminer)
            && text.get(..10).is_some_and(|date| date.parse::<jiff::civil::Date>().is_ok())
        {
            // Adminer ends its dump with a comment that begins with the date.
            self.tool = None;
            self.is_without_key_checks = false;
        }
        Ok(())
    }

    /// Tracks the transactions and table locks that a statement begins or ends.
    pub fn read_statement(&mut self, statement: &Statement<'_>) {
        let verb = statement.token(0);
        let next = statement.token(1);
        self.has_statements |= !verb.text.is_empty();
        if statement.has_words_at(0, &["START", "TRANSACTION"])
            || verb.is("BEGIN") && !next.is("NOT")
        {
            self.is_in_transaction = true;
            self.has_uncommitted_rows = false;
        } else if verb.is_any(&["COMMIT", "ROLLBACK"]) && statement.position(&["TO"]).is_none() {
            self.is_in_transaction = false;
            self.has_uncommitted_rows = false;
        } else if verb.is_any(&["INSERT", "REPLACE", "UPDATE", "DELETE"]) {
            self.has_uncommitted_rows |= self.is_without_autocommit;
        } else if verb.is_any(&["LOCK", "UNLOCK"]) {
            // `LOCK` commits implicitly. `UNLOCK` does so only if tables are locked.
            self.has_uncommitted_rows &= verb.is("UNLOCK") && !self.has_locks;
            self.has_locks = verb.is("LOCK");
        } else if verb
            .is_any(&["CREATE", "ALTER", "DROP", "RENAME", "TRUNCATE", "ANALYZE", "OPTIMIZE"])
            && !next.is("TEMPORARY")
        {
            // DDL commits implicitly.
            self.has_uncommitted_rows = false;
        }
    }

    /// Reads one assignment of a `SET`. `name` is in lower case, with `@` for a user variable.
    /// Dumps save a setting with `@OLD_X = @@X`, and restore it near their end with `X = @OLD_X`.
    pub fn read_assignment(&mut self, name: &str, value: &[Token<'_>]) {
        let last = value.last().copied().unwrap_or_default();
        if self
            .saved_variable
            .as_ref()
            .is_some_and(|saved| value.iter().any(|token| token.is(&saved[1..])))
        {
            self.saved_variable = None;
        } else if self.saved_variable.is_none()
            && name.starts_with("@old_")
            && matches!(value, [a, b, ..] if a.is("@") && b.is("@"))
        {
            self.saved_variable = Some(name.into());
        }
        let is_off = last.names_any(&["0", "OFF", "FALSE"]);
        if name == "autocommit" {
            self.is_without_autocommit = is_off;
            self.has_uncommitted_rows &= is_off;
        } else if name == "foreign_key_checks" {
            self.is_without_key_checks = is_off;
        }
    }

    fn require_closing_comment(&self) -> Result<(), String> {
        match self.tool {
            Some(Tool::MySqlDump) => {
                Err(missing_end_error(&format!("its last line, \"-- {COMPLETED}\", is missing")))
            }
            Some(Tool::Adminer) => {
                Err(missing_end_error("its last line, a comment with the date, is missing"))
            }
            None => Ok(()),
        }
    }

    /// Returns a warning for a sign of truncation that some complete dumps have too.
    pub fn warning(&self) -> Option<String> {
        self.is_without_key_checks.then(|| "the dump does not turn FOREIGN_KEY_CHECKS on again; make sure that it is not cut off".into())
    }

    /// Fails if the dump, which has ended, is empty or truncated.
    pub fn require_complete(&self) -> Result<(), String> {
        self.require_closing_comment()?;
        if !self.has_statements {
            return Err("it has no statements; the command that made it has probably failed, so run it again".into());
        }
        if self.is_in_transaction || self.has_uncommitted_rows {
            return Err(incomplete_error("it ends in a transaction, without COMMIT", "COMMIT;"));
        }
        if self.has_locks {
            return Err(missing_end_error("it ends before UNLOCK TABLES"));
        }
        let not_restored = |name: &String| {
            Err(missing_end_error(&format!(
                "it ends before it restores the setting that it saved in {}",
                name.to_uppercase()
            )))
        };
        self.saved_variable.as_ref().map_or(Ok(()), not_restored)
    }
}

fn missing_end_error(sign: &str) -> String {
    incomplete_error(sign, &format!("-- {COMPLETED}"))
}

/// Returns the message for a truncated dump. `sign` says what shows the truncation, and `end` is
/// the line that a complete dump would end with.
pub(super) fn incomplete_error(sign: &str, end: &str) -> String {
    format!(
        "it is not complete: {sign}. Dump or copy it again. Only a script that you wrote or shortened yourself may just lack the line \"{end}\" at its end"
    )
}
