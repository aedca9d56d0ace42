//! Runs a user's SQL script, such as a masking script, on restored data, and finds out what each
//! statement changed and in which databases.

use crate::{
    MariaDb,
    connect::{self, Session, ident},
    dialect::{Vendor, dialect},
    mask, parameters,
    split::{Splitter, without_comments},
    text_settings::{SQL_MODE, TIME_ZONE},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    script::{MaskReport, Masking, RowChange, ScriptRunner},
};
use mainstay_engine_support::script::{OpenTransaction, Statement, StatementKind};
use mainstay_model::{Error, ErrorCode};
use std::collections::{BTreeSet, VecDeque};

/// The settings that the script's session takes from the source, because they change what a
/// statement means or returns.
const CLIENT_SETTINGS: [&str; 3] = [SQL_MODE, TIME_ZONE, "group_concat_max_len"];
/// A statement that begins with one of these may have semicolons in its body.
const COMPOUND_KEYWORDS: [&str; 9] =
    ["CREATE", "ALTER", "BEGIN", "IF", "CASE", "FOR", "WHILE", "LOOP", "REPEAT"];
const MAX_BODY_STATEMENTS: usize = 1000;
const PARSE_ERROR: u16 = 1064;
const ACTION: &str = "running the script";

#[async_trait]
impl ScriptRunner for MariaDb {
    async fn run(&self, node: &Node, script: &str) -> Result<()> {
        run_script(node, &Masking::new(script)).await.map(drop)
    }

    /// Runs a script that replaces sensitive values. Databases in which it has not worked still
    /// have their original data, so they are deleted afterwards, except for `keep_databases`.
    async fn mask(&self, node: &Node, masking: &Masking) -> Result<MaskReport> {
        mask::before_script(node).await?;
        let (changes, masked) = run_script(node, masking).await?;
        let notes = mask::after_script(node, &masked, &masking.keep_databases).await?;
        Ok(MaskReport { changes, notes })
    }
}

/// Runs the script and commits it. Returns the changed rows, and the databases that count as
/// masked: those that the script has both selected, by default or with `USE`, and worked in. The
/// server commits early at a statement that changes a definition, which is harmless, as the caller
/// discards the data after an error.
async fn run_script(node: &Node, masking: &Masking) -> Result<(Vec<RowChange>, BTreeSet<String>)> {
    let mut session =
        connect::user_session(node, &session_settings(node, masking)?).await?.with_long_timeout();
    let default_database = node.plan.accounts.user.database.clone().unwrap_or_default();
    if !default_database.is_empty() {
        session.run("opening its database", &format!("USE {}", ident(&default_database))).await?;
    }
    let modes = session.scalar(ACTION, "SELECT @@sql_mode").await?;
    let mut rest = split(&masking.script, !modes.contains("NO_BACKSLASH_ESCAPES"))?;
    let mut current = default_database.clone();
    let mut selected = BTreeSet::from([default_database.clone()]);
    let mut targets = BTreeSet::new();
    let mut changes = vec![];
    let mut transaction = OpenTransaction::default();
    while let Some(mut statement) = rest.pop_front() {
        transaction.check(&statement)?;
        join_compound_statement(&mut session, &mut statement, &mut rest).await?;
        let rows = execute(node, &mut session, &statement).await?;
        transaction.record(&statement, rows);
        if statement.keyword == "USE" {
            current = session.scalar(ACTION, "SELECT DATABASE()").await?;
            selected.insert(current.clone());
        }
        targets.extend(target_database(&statement, rows, &current));
        changes.extend(statement.change(rows));
    }
    session.run("committing the script", "COMMIT").await?;
    // If the script has worked in no database, the default database counts as masked. Such a script
    // is refused later, unless the user wants the data as it is.
    if targets.is_empty() {
        targets.insert(default_database);
    }
    Ok((changes, targets.intersection(&selected).cloned().collect()))
}

/// Returns the `SET` statement for the script's session. It applies the source's settings, which
/// the isolated instance lacks.
fn session_settings(node: &Node, masking: &Masking) -> Result<String> {
    let settings =
        parameters::wanted_settings((dialect(node).parameters)(), &masking.source_settings)?;
    let chosen = settings
        .iter()
        .filter(|setting| setting.is_chosen && CLIENT_SETTINGS.contains(&setting.name));
    let mut assignments = vec!["autocommit = 0".to_string()];
    assignments.extend(chosen.map(|setting| setting.assignment(&setting.value)));
    Ok(format!("SET SESSION {}", assignments.join(", ")))
}

/// Splits the script at its delimiters, even inside the body of a routine: see
/// [`join_compound_statement`].
fn split(script: &str, backslash_escapes: bool) -> Result<VecDeque<Statement>> {
    let mut splitter = Splitter::default();
    splitter.backslash_escapes = backslash_escapes;
    let mut statements = VecDeque::new();
    let mut first_line = 1;
    // The last statement may lack its delimiter, so the final `None` adds a line with only that.
    for (number, line) in (1..).zip(script.split('\n').map(Some).chain([None])) {
        if !splitter.is_unfinished() {
            first_line = number;
        }
        let delimiter = String::from_utf8_lossy(&splitter.delimiter).into_owned();
        for text in splitter.push_console_line(line.unwrap_or(&delimiter)) {
            let code = without_comments(&text).join(";");
            statements.push_back(Statement::new(first_line, text, &code));
            first_line = number;
        }
    }
    if splitter.is_unfinished() {
        let message = format!(
            "the script cannot run: the statement in line {first_line} has no end; close its quotes and comments"
        );
        return Err(Error::failed(ErrorCode::ScriptFailed, message).with_field("script"));
    }
    Ok(statements)
}

/// Joins what was split inside the body of a routine or block. Only the server's parser knows where
/// such a body ends, and `PREPARE` asks it without running anything.
async fn join_compound_statement(
    session: &mut Session,
    statement: &mut Statement,
    rest: &mut VecDeque<Statement>,
) -> Result<()> {
    if !COMPOUND_KEYWORDS.contains(&statement.keyword.as_str()) {
        return Ok(());
    }
    for _ in 0..MAX_BODY_STATEMENTS {
        let text = hex::encode(&statement.sql);
        session
            .run(ACTION, &format!("SET @mainstay_sql = CONVERT(X'{text}' USING utf8mb4)"))
            .await?;
        let parsed = session.try_rows("PREPARE mainstay_sql FROM @mainstay_sql").await;
        if !parsed.is_err_and(|e| matches!(connect::server_error(&e), Some((PARSE_ERROR, _)))) {
            break;
        }
        let Some(next) = rest.pop_front() else { break };
        statement.sql.push_str("\n;");
        statement.sql.push_str(&next.sql);
    }
    Ok(())
}

/// Runs the statement, and returns the number of rows that it has written.
async fn execute(node: &Node, session: &mut Session, statement: &Statement) -> Result<u64> {
    let before = match statement.kind {
        StatementKind::Calls => Some(written_rows(node, session).await?),
        _ => None,
    };
    let rows = session.try_execute(&statement.sql).await.map_err(|e| match e {
        sqlx::Error::Database(_) => Error::failed(
            ErrorCode::ScriptFailed,
            format!(
                "the script failed in line {}, so the copied data is not used: {}",
                statement.line,
                connect::error_message(&e)
            ),
        ),
        _ => Error::unavailable(
            ErrorCode::EngineLost,
            format!("the connection was lost while the script ran: {}", connect::error_message(&e)),
        ),
    })?;
    match before {
        Some(before) => Ok(written_rows(node, session).await?.saturating_sub(before)),
        None => Ok(rows),
    }
}

/// Returns a counter of written rows, which the caller reads before and after a statement. MariaDB
/// has no InnoDB row counters, so its `Handler_` counters are used. On MySQL those would include
/// the internal tables of queries.
async fn written_rows(node: &Node, session: &mut Session) -> Result<u64> {
    let counters = match dialect(node).vendor {
        Vendor::MariaDb => "'Handler_write', 'Handler_update', 'Handler_delete'",
        Vendor::MySql => "'Innodb_rows_inserted', 'Innodb_rows_updated', 'Innodb_rows_deleted'",
    };
    let query = format!("SHOW SESSION STATUS WHERE Variable_name IN ({counters})");
    let rows = session.rows("counting the changed rows", &query).await?;
    Ok(rows.iter().filter_map(|row| row.get(1)?.as_ref()?.parse::<u64>().ok()).sum())
}

/// Returns the database of the first table or routine that the statement works on. A statement that
/// only reads or prepares has none, so that a preamble cannot make a database count as masked.
fn target_database(statement: &Statement, rows: u64, current: &str) -> Option<String> {
    const BEFORE_NAME: &str = "UPDATE INSERT REPLACE TRUNCATE CALL ALTER DROP LOW_PRIORITY IGNORE \
                               INTO FROM TABLE IF EXISTS";
    let code = without_comments(&statement.sql).join(";");
    let upper = code.to_ascii_uppercase();
    let keyword = statement.keyword.as_str();
    let is_work = match statement.kind {
        StatementKind::Writes | StatementKind::Truncates => true,
        StatementKind::Calls => rows > 0 || keyword == "CALL",
        _ => {
            matches!(keyword, "ALTER" | "DROP") && upper.split_whitespace().nth(1) == Some("TABLE")
        }
    };
    if !is_work {
        return None;
    }
    let start = if keyword == "DELETE" { upper.find("FROM").unwrap_or(0) } else { 0 };
    let mut rest = &code[start..];
    // The first word after the keywords is a database if a dot follows it. Otherwise it is a table
    // or routine in the current database.
    loop {
        let (name, after) = split_name(rest.trim_start());
        if after.trim_start().starts_with('.') {
            return Some(name.into());
        }
        if !BEFORE_NAME.split(' ').any(|word| word.eq_ignore_ascii_case(name)) {
            return Some(current.into());
        }
        rest = after;
    }
}

/// Returns the name or keyword with which the text begins, and what follows it.
fn split_name(text: &str) -> (&str, &str) {
    match text.chars().next() {
        Some(quote @ ('`' | '"')) => text[1..].split_once(quote).unwrap_or_default(),
        _ => {
            let end = text.find(|c: char| !c.is_alphanumeric() && !"_$".contains(c));
            text.split_at(end.unwrap_or(text.len()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{split, target_database};

    #[test]
    fn statements_are_found_with_their_lines() {
        let script =
            "-- use notes;\nuse Shop;\n/* USE old; */ UPDATE t\nSET a = '; use x'; # use y;\nDO 1";
        let found = split(script, true).unwrap();
        let found: Vec<_> =
            found.iter().map(|statement| (statement.line, statement.keyword.as_str())).collect();
        assert_eq!(found, [(2, "USE"), (3, "UPDATE"), (5, "DO")]);
    }

    #[test]
    fn a_backslash_escapes_as_the_sql_mode_says() {
        let script = "DO 'a';\nDO 'b\\';\nDO 1";
        assert_eq!(split(script, false).unwrap().len(), 3);
        assert!(split(script, true).is_err());
    }

    #[test]
    fn only_work_on_its_tables_makes_a_database_count() {
        for (sql, database) in [
            ("UPDATE people JOIN crm.names USING (id) SET a = b", Some("app")),
            ("update ignore `Odd Name` . people set a = 1", Some("Odd Name")),
            ("DELETE p FROM crm.people p", Some("crm")),
            ("ALTER TABLE people DROP mail", Some("app")),
            ("TRUNCATE TABLE crm.people", Some("crm")),
            ("SELECT 'masking'", None),
            ("SET foreign_key_checks = 0", None),
        ] {
            let statements = split(sql, true).unwrap();
            assert_eq!(target_database(&statements[0], 0, "app").as_deref(), database, "{sql}");
        }
    }
}
