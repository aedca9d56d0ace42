//! Runs a user's SQL script, such as a masking script, on restored data. A line `\c NAME` selects a
//! database, and each part between such lines is one transaction.

use crate::{
    Postgres,
    connect::{Session, cluster_database, connect_owner_to, sql},
    console::Splitter,
    mask, other_owners,
};
use async_trait::async_trait;
use futures::TryStreamExt;
use mainstay_drivers::{
    Result,
    engine::Node,
    script::{MaskReport, Masking, RowChange, ScriptRunner},
};
use mainstay_engine_support::script::{OpenTransaction, Statement, StatementKind};
use mainstay_model::{Error, ErrorCode, Sensitive, error::sanitize};
use std::pin::pin;
use tokio_postgres::{
    SimpleQueryMessage,
    error::{ErrorPosition, SqlState},
};

#[async_trait]
impl ScriptRunner for Postgres {
    async fn run(&self, node: &Node, script: &str) -> Result<()> {
        for section in split(script, cluster_database(node))? {
            section.run_with_advice(node, section.database).await?;
        }
        Ok(())
    }

    async fn mask(&self, node: &Node, masking: &Masking) -> Result<MaskReport> {
        let copy_name = cluster_database(node);
        let source_name = masking.source_names.get("database").map_or(copy_name, String::as_str);
        // The restore has renamed the source's own database to that of the copy.
        let name_on_copy =
            |name: &str| String::from(if name == source_name { copy_name } else { name });
        let sections = split(&masking.script, source_name)?;
        let mut masked: Vec<String> =
            sections.iter().map(|section| name_on_copy(section.database)).collect();
        masked.sort();
        masked.dedup();
        let unmasked: Vec<String> =
            masking.keep_databases.iter().map(|name| name_on_copy(name.as_str())).collect();
        let mut notes = mask::before_script(node, &masked, &unmasked).await?;
        let mut changes = vec![];
        for section in &sections {
            let database = name_on_copy(section.database);
            changes.extend(section.run_with_advice(node, &database).await?);
        }
        for database in &masked {
            notes.extend(mask::after_script(node, database).await?);
        }
        Ok(MaskReport { changes, notes })
    }
}

/// Returns how many rows of user tables were written so far. The server moves a session's counts to
/// the totals at any time, so both are added. The system's own tables have OIDs below 16384.
async fn written_rows(session: &Session) -> Result<i64> {
    const WRITTEN: &str = "
SELECT coalesce(sum(pg_stat_get_tuples_inserted(oid) + pg_stat_get_xact_tuples_inserted(oid)
                  + pg_stat_get_tuples_updated(oid) + pg_stat_get_xact_tuples_updated(oid)
                  + pg_stat_get_tuples_deleted(oid) + pg_stat_get_xact_tuples_deleted(oid)), 0)::bigint
  FROM pg_catalog.pg_class WHERE relkind = 'r' AND relpersistence <> 't' AND oid >= 16384";
    let action = "counting the changed rows";
    session.batch_execute("SELECT pg_stat_clear_snapshot()").await.map_err(sql(action))?;
    session.query_one_scalar(WRITTEN, &[]).await.map_err(sql(action))
}

/// Runs the statement, and returns the number of rows in the server's reply.
async fn execute(
    session: &Session,
    statement: &str,
) -> std::result::Result<u64, tokio_postgres::Error> {
    let mut replies = pin!(session.simple_query_raw(statement).await?);
    let mut rows = 0;
    while let Some(reply) = replies.try_next().await? {
        if let SimpleQueryMessage::CommandComplete(count) = reply {
            rows += count;
        }
    }
    Ok(rows)
}

/// Consecutive statements of a script that run in one database.
#[derive(Debug)]
struct ScriptSection<'a> {
    database: &'a str,
    statements: Vec<Statement>,
}

impl ScriptSection<'_> {
    /// Runs the statements as the cluster's user. Tables of other roles can make them fail in many
    /// ways, so a failure names the statement that gives access to those. A syntax error, which is
    /// recognized by its `field`, gets no such advice.
    async fn run_with_advice(&self, node: &Node, database: &str) -> Result<Vec<RowChange>> {
        let session = connect_owner_to(node, database).await?;
        match self.run(&session).await {
            Err(e) if e.code == ErrorCode::ScriptFailed && e.field.is_none() => {
                Err(other_owners::advise_grant(e, node, database, "first in the script").await)
            }
            changes => changes,
        }
    }

    /// Runs the statements in one transaction, unless the script ends it itself. A single statement
    /// runs without one, so that it can call a procedure that commits. After a `COMMIT` or a
    /// `ROLLBACK` of the script, the next statement begins a new transaction.
    async fn run(&self, session: &Session) -> Result<Vec<RowChange>> {
        let Some(last) = self.statements.last() else { return Ok(vec![]) };
        let mut changes = vec![];
        let mut must_begin = self.statements.len() > 1;
        let mut transaction = OpenTransaction::default();
        for statement in &self.statements {
            transaction.check(statement)?;
            if must_begin {
                session
                    .batch_execute("BEGIN")
                    .await
                    .map_err(|e| self.statement_error(statement, &e))?;
            }
            must_begin = matches!(statement.keyword.as_str(), "COMMIT" | "END")
                || statement.kind == StatementKind::RollsBack;
            // The reply to a call does not count the rows that it wrote, but the statistics do.
            let before = match statement.kind {
                StatementKind::Calls => Some(written_rows(session).await?),
                _ => None,
            };
            let mut rows = execute(session, &statement.sql)
                .await
                .map_err(|e| self.statement_error(statement, &e))?;
            if let Some(before) = before {
                rows = u64::try_from(written_rows(session).await? - before).unwrap_or(0);
            }
            transaction.record(statement, rows);
            changes.extend(statement.change(rows));
        }
        session.batch_execute("COMMIT").await.map_err(|e| self.statement_error(last, &e))?;
        Ok(changes)
    }

    fn statement_error(&self, statement: &Statement, e: &tokio_postgres::Error) -> Error {
        let Some(db_error) = e.as_db_error() else {
            return Error::unavailable(
                ErrorCode::EngineLost,
                format!("the connection was lost while the script ran: {e}"),
            );
        };
        let code = db_error.code().code();
        let reason = Sensitive(db_error.message());
        let database = sanitize(self.database);
        let offset = match db_error.position() {
            Some(ErrorPosition::Original(offset)) => *offset as usize,
            _ => 0,
        };
        let line =
            statement.line + statement.sql.chars().take(offset).filter(|c| *c == '\n').count();
        let message = format!(
            "the script failed in line {line} in database {database}, so the copied data is not used: {reason} ({code})"
        );
        let error = Error::failed(ErrorCode::ScriptFailed, message);
        if db_error.code() == &SqlState::UNDEFINED_TABLE {
            error.with_hint(
                "if the table is in another database, select that database with a line \\c NAME",
            )
        } else if db_error.code() == &SqlState::SYNTAX_ERROR {
            error.with_field("script")
        } else {
            error
        }
    }
}

/// Splits the script into sections. A script without `\c` is one section in `default_database`. Any
/// other must name all its databases, so that a preamble such as `SET …` cannot make the default
/// database count as masked.
fn split<'a>(script: &'a str, default_database: &'a str) -> Result<Vec<ScriptSection<'a>>> {
    let refusal = |reason: String| {
        Error::failed(ErrorCode::ScriptFailed, format!("the script cannot run: {reason}"))
            .with_field("script")
    };
    let mut splitter = Splitter::default();
    let mut section = ScriptSection { database: default_database, statements: vec![] };
    let mut sections: Vec<ScriptSection<'a>> = vec![];
    let mut first_line = 1;
    // The last statement may lack its semicolon.
    for (number, line) in (1..).zip(script.split('\n').chain([";"])) {
        if !splitter.is_unfinished() {
            first_line = number;
        }
        if splitter.is_unfinished() || !line.trim_start().starts_with('\\') {
            for text in splitter.push_line(line) {
                let words: Vec<&str> =
                    splitter.tokens(&text).take(2).map(|range| &text[range]).collect();
                let first_words = words.join(" ");
                section.statements.push(Statement::new(first_line, text, &first_words));
                first_line = number;
            }
            continue;
        }
        // The line begins with a backslash outside a statement, so it is a psql command.
        let unsupported = || {
            refusal(format!(
                "line {number} is not \\c NAME, the only psql command that is supported"
            ))
        };
        let database = selected_database(line).ok_or_else(unsupported)?;
        if sections.is_empty() && !section.statements.is_empty() {
            return Err(refusal(format!(
                "it has statements before its first \\c; if they mask database {0}, put \\c {0} first",
                sanitize(default_database)
            )));
        }
        sections
            .push(std::mem::replace(&mut section, ScriptSection { database, statements: vec![] }));
    }
    if splitter.is_unfinished() {
        return Err(refusal(format!(
            "the statement in line {first_line} has no end; close its quotes, comments and parentheses"
        )));
    }
    if sections.is_empty() {
        return Ok(vec![section]);
    }
    sections.push(section);
    sections.retain(|section| !section.statements.is_empty());
    if sections.is_empty() { Err(refusal("it has no statement".into())) } else { Ok(sections) }
}

/// Returns the database of a line `\c NAME`. It accepts no user, host or connection string.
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
        let parts = split(script, "shop").unwrap();
        parts.iter().map(|part| (part.database, part.statements[0].line)).collect()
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
    fn statements_keep_their_text() {
        let parts =
            split("/* a */ UPDATE t SET a = ';\n';\n\n-- b\nTRUNCATE t -- c", "shop").unwrap();
        let found: Vec<_> = parts[0]
            .statements
            .iter()
            .map(|statement| (statement.line, statement.keyword.as_str()))
            .collect();
        assert_eq!(found, [(1, "UPDATE"), (5, "TRUNCATE")]);
        assert_eq!(parts[0].statements[0].sql, "/* a */ UPDATE t SET a = ';\n';");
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
            "SELECT 'open",
        ] {
            assert!(split(&format!("{start}\nDELETE FROM t;"), "shop").is_err(), "{start}");
        }
        assert!(split("\\c orders\n", "shop").is_err());
    }
}
