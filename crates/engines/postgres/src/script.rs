//! Runs a user's SQL script, such as a masking script, on restored data. A line `\c NAME` selects a
//! database, and each part between such lines is one transaction.

use crate::{
    Postgres,
    connect::{as_owner_in, own_database},
    console::Splitter,
    mask,
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, script::ScriptRunner};
use mainstay_model::{Error, ErrorCode, error::sanitize};
use tokio_postgres::error::{ErrorPosition, SqlState};

#[async_trait]
impl ScriptRunner for Postgres {
    async fn run(&self, node: &Node, script: &str) -> Result<()> {
        for part in split(script, own_database(node))? {
            let session = as_owner_in(node, part.database).await?;
            // Statements that are sent together are one transaction, unless the script ends it
            // itself.
            session.batch_execute(&part.sql).await.map_err(|e| part.failure(&e))?;
            // A transaction that the script begins and does not end would change nothing.
            session.batch_execute("COMMIT").await.map_err(|e| part.failure(&e))?;
        }
        Ok(())
    }

    async fn mask(&self, node: &Node, script: &str, keep: &[String]) -> Result<Vec<String>> {
        let mut masked: Vec<String> = split(script, own_database(node))?
            .iter()
            .map(|part| part.database.to_string())
            .collect();
        masked.sort();
        masked.dedup();
        let mut notes = mask::before_script(node, &masked, keep).await?;
        self.run(node, script).await?;
        for database in &masked {
            notes.extend(mask::after_script(node, database).await?);
        }
        Ok(notes)
    }
}

/// Consecutive lines of a script that run in one database.
#[derive(Debug)]
struct ScriptSection<'a> {
    database: &'a str,
    first_line: usize,
    sql: String,
    has_statement: bool,
}

impl<'a> ScriptSection<'a> {
    fn new(database: &'a str, first_line: usize) -> Self {
        ScriptSection { database, first_line, sql: String::new(), has_statement: false }
    }

    fn failure(&self, e: &tokio_postgres::Error) -> Error {
        let Some(refused) = e.as_db_error() else {
            return Error::unavailable(
                ErrorCode::EngineLost,
                format!("the connection was lost while the script ran: {e}"),
            );
        };
        let code = refused.code().code();
        let why = refused.message();
        let database = sanitize(self.database);
        let line = match refused.position() {
            Some(ErrorPosition::Original(at)) => {
                format!(
                    " in line {}",
                    self.sql.chars().take(*at as usize).filter(|c| *c == '\n').count()
                        + self.first_line
                )
            }
            _ => String::new(),
        };
        let message = format!(
            "the script failed{line} in database {database}, so the copied data was discarded: {why} ({code})"
        );
        let error = Error::failed(ErrorCode::ScriptFailed, message);
        if refused.code() == &SqlState::UNDEFINED_TABLE {
            error.with_hint(
                "if the table is in another database, select that database with a line \\c NAME",
            )
        } else if refused.code() == &SqlState::SYNTAX_ERROR {
            error.with_field("script")
        } else {
            error
        }
    }
}

/// A script without `\c` is one part in the database `own`. Any other has to name all its
/// databases, so that a preamble such as `SET …` cannot make `own` count as masked.
fn split<'a>(script: &'a str, own: &'a str) -> Result<Vec<ScriptSection<'a>>> {
    let refusal = |why: String| {
        Error::failed(ErrorCode::ScriptFailed, format!("the script cannot run: {why}"))
            .with_field("script")
    };
    let mut splitter = Splitter::default();
    let mut part = ScriptSection::new(own, 1);
    let mut parts: Vec<ScriptSection<'a>> = vec![];
    for (index, line) in script.split_inclusive('\n').enumerate() {
        if splitter.is_unfinished() || !line.trim_start().starts_with('\\') {
            part.has_statement |= !splitter.line(line).is_empty();
            part.sql.push_str(line);
            continue;
        }
        let unsupported = || {
            refusal(format!(
                "line {} is not \\c NAME, the only psql command that is supported",
                index + 1
            ))
        };
        let database = selected_database(line).ok_or_else(unsupported)?;
        if parts.is_empty() && part.has_statement {
            return Err(refusal(format!(
                "it has statements before its first \\c; if they mask database {0}, put \\c {0} first",
                sanitize(own)
            )));
        }
        parts.push(std::mem::replace(&mut part, ScriptSection::new(database, index + 2)));
    }
    if parts.is_empty() {
        return Ok(vec![part]);
    }
    part.has_statement |= splitter.is_unfinished();
    parts.push(part);
    parts.retain(|part| part.has_statement);
    if parts.is_empty() { Err(refusal("it has no statement".into())) } else { Ok(parts) }
}

/// Only a name is accepted, and no user, host or connection string.
fn selected_database(line: &str) -> Option<&str> {
    let (command, name) = line.trim().trim_end_matches(';').split_once(char::is_whitespace)?;
    let name = name.trim();
    let (name, is_valid) = match name.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(quoted) => (quoted, !quoted.contains('"')),
        None => (
            name,
            !name.starts_with('-')
                && name.chars().all(|c| c.is_alphanumeric() || "_-.$".contains(c)),
        ),
    };
    (matches!(command, "\\c" | "\\connect") && is_valid && !name.is_empty()).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::split;

    fn databases(script: &str) -> Vec<(&str, usize)> {
        split(script, "shop").unwrap().iter().map(|part| (part.database, part.first_line)).collect()
    }

    #[test]
    fn only_databases_with_statements_count_as_masked() {
        assert_eq!(databases("DELETE FROM t"), [("shop", 1)]);
        assert_eq!(
            databases("-- note\n\\c orders\r\nDELETE FROM t;\n\\c shop\n/* later */;"),
            [("orders", 3)]
        );
        assert_eq!(
            databases("\\c shop;\nDELETE FROM t;\n \\connect \"Odd Name\"\nDELETE FROM t"),
            [("shop", 2), ("Odd Name", 4)]
        );
        assert_eq!(databases("/*\n\\c a\n*/ SELECT '\n\\c b\n', $$\n\\c c\n$$;"), [("shop", 1)]);
    }

    #[test]
    fn unclear_scripts_are_refused() {
        for start in [
            "SET work_mem = 64;\n\\c orders",
            "\\c",
            "\\c -",
            "\\c orders admin",
            "\\c dbname=orders",
            "\\i other.sql",
        ] {
            assert!(split(&format!("{start}\nDELETE FROM t;"), "shop").is_err(), "{start}");
        }
        assert!(split("\\c orders\n", "shop").is_err());
    }
}
