//! Adapts a dump to the cluster, statement by statement: statements about the source server are
//! left out, and all objects get the loading account as their definer. Each kind of change is reported
//! in a note. All other bytes reach the client unchanged, on the same lines.
//!
//! This is not a security boundary: the client runs with that account's privileges, whatever passes
//! this filter.
//!
//! A `kind` is the index of the token that says what a statement defines, such as `TABLE`. A trial
//! is a load without rows into a scratch server, to find the statements that would be refused.

mod account_statements;
mod databases;
mod definition;
mod fragments;
mod inventory;
mod notes;
mod obstacles;
pub(crate) mod statement;
#[cfg(test)]
mod tests;
mod truncation;

use super::{
    advice::{Obstacle, Refusal},
    pipe::{Filter, MAX_STATEMENT_BYTES, find_bytes},
    rights::{Accounts, MovedDatabase},
};
use crate::{dialect::Vendor, split::Splitter};
use databases::{Databases, StatementAction};
use fragments::DumpFragment;
use inventory::Inventory;
use mainstay_engine_support::dump_file::{MAX_DUMP_STATEMENT_BYTES, long_statement_message};
use mainstay_model::{error::sanitize, migration::MigrationCheck};
use notes::Notes;
use obstacles::TrialLog;
use statement::{Statement, line_ends, tokens};
use std::{
    fs::File,
    io::{self, Write},
    ops::Range,
};
use truncation::TruncationCheck;

const SERVER_NOTE: &str =
    "statements about the old server, such as its settings and its replication, are left out";
const ACCOUNTS_NOTE: &str = "accounts, roles and grants are left out, and the cluster's user owns everything; to keep them, include roles (--with-roles)";
const DEFINERS_NOTE: &str =
    "views, routines, triggers and events belong to the cluster's user, whoever defined them";
const STRICT_MODE_NOTE: &str =
    "SET innodb_strict_mode is left out, so the cluster's setting applies";
const CONVERTED_NOTE: &str =
    "tables of other storage engines, such as MyISAM, are converted to InnoDB";
/// SQL modes that MySQL 8 has removed, and that have no effect on data or stored code.
const REMOVED_MODES: [&str; 4] =
    ["NO_AUTO_CREATE_USER", "NO_FIELD_OPTIONS", "NO_KEY_OPTIONS", "NO_TABLE_OPTIONS"];
const MAX_NOTES: usize = 30;

/// The options that apply only to a dump that a user has uploaded.
pub(super) struct Upload {
    /// The database for statements before any `USE`.
    pub database: String,
    /// Whether the dump may fill no other database than that one.
    pub is_only_database: bool,
    pub only_innodb: bool,
    /// Whether the file is in UTF-16. It arrives here converted to UTF-8.
    pub was_utf16: bool,
    /// See [`Filter::client_output`].
    pub client_output: Option<File>,
}

/// The filter that adapts a dump.
pub(super) struct DumpFilter {
    vendor: Vendor,
    /// Whether tables of other storage engines are converted.
    only_innodb: bool,
    /// `None` if the dump comes directly from the dump tool, and not from a user's file.
    upload: Option<(Upload, Databases)>,
    splitter: Splitter,
    truncation: TruncationCheck,
    pending_notes: Notes,
    /// The number of the last line that was read.
    line: u64,
    /// Whether that line had its line end.
    is_line_whole: bool,
    /// Whether the last line end outside of quotes was LF alone.
    has_bare_line_feeds: bool,
    /// Whether `SET NAMES` has chosen another character set than UTF-8.
    has_other_charset: bool,
    /// One sentence for each thing that was left out or changed. It is complete after the last
    /// line.
    pub notes: Vec<String>,
    /// Whether accounts and definers are set up after the load, so that no note calls them lost.
    pub keeps_accounts: bool,
    /// What an uploaded dump defines.
    pub inventory: Inventory,
    /// `None` unless this is a trial.
    trial: Option<TrialLog>,
    /// What the server refused in a trial.
    pub obstacles: Vec<Obstacle>,
}

/// Applies one line of `SHOW GRANTS` to `accounts`.
pub(super) fn read_grant(accounts: &mut Accounts, line: &str) {
    account_statements::read(accounts, &Statement::new(line.as_bytes(), true), "");
}

impl DumpFilter {
    /// Returns a filter for the output of the dump tool that is reading a source.
    pub fn new(vendor: Vendor, only_innodb: bool) -> DumpFilter {
        DumpFilter {
            vendor,
            only_innodb,
            upload: None,
            splitter: Splitter::default(),
            truncation: TruncationCheck::default(),
            pending_notes: Notes::default(),
            line: 0,
            is_line_whole: true,
            has_bare_line_feeds: false,
            has_other_charset: false,
            notes: vec![],
            keeps_accounts: false,
            inventory: Inventory::new(vendor),
            trial: None,
            obstacles: vec![],
        }
    }

    pub fn for_upload(vendor: Vendor, upload: Upload) -> DumpFilter {
        let databases = Databases::new(&upload.database);
        let plain = DumpFilter::new(vendor, upload.only_innodb);
        DumpFilter { upload: Some((upload, databases)), ..plain }
    }

    /// Leaves out the rows, and lets the client go on after errors.
    pub fn begin_trial(&mut self) {
        self.trial = Some(TrialLog::default());
    }

    /// Returns the notes about accounts and definers as warnings, so that a check shows them
    /// beforehand. Outside of a trial there are none.
    pub fn account_warnings(&self) -> Vec<MigrationCheck> {
        let is_shown =
            |note: &&str| self.trial.is_some() && self.pending_notes.seen.contains(*note);
        let warning = |note: &str| {
            MigrationCheck::warning("accounts", note, "to keep them, include roles (--with-roles)")
        };
        [ACCOUNTS_NOTE, DEFINERS_NOTE].into_iter().filter(is_shown).map(warning).collect()
    }

    /// Returns the databases that an uploaded dump has filled.
    pub fn databases(&self, has_lower_case_names: bool) -> Vec<MovedDatabase> {
        let Some((upload, databases)) = &self.upload else { return vec![] };
        let moved = |name: &String| {
            MovedDatabase::new(databases.old_name_of(name), name, has_lower_case_names)
        };
        databases.others().chain([&upload.database]).map(moved).collect()
    }

    /// Fails if the dump goes into one database, and has named another.
    fn require_only_database(&self) -> io::Result<()> {
        let Some((upload, databases)) = &self.upload else { return Ok(()) };
        let Some(other) = databases.others().next().filter(|_| upload.is_only_database) else {
            return Ok(());
        };
        let other = sanitize(other);
        let wanted = sanitize(&upload.database);
        Err(self.error_at_line(format!(
            "it uses the database {other}, but may fill only {wanted}; load it into the further database {other} (--into {other}), or dump one database without --databases"
        )))
    }

    fn error_at_line(&self, reason: impl std::fmt::Display) -> io::Error {
        io::Error::other(format!("line {}: {reason}", self.line))
    }

    /// Reads the text of a `--` comment, which may name the dump's tool or database, or mark its
    /// end.
    fn read_comment(&mut self, comment: &[u8]) -> io::Result<()> {
        let text = String::from_utf8_lossy(comment.trim_ascii());
        if text == "PostgreSQL database dump" {
            return Err(io::Error::other(
                "it is a dump of PostgreSQL; load it into a PostgreSQL cluster",
            ));
        }
        if let Some((_, databases)) = &mut self.upload {
            databases.read_comment(&text);
        }
        self.truncation.read_comment(&text).map_err(io::Error::other)
    }

    /// Filters the text before a delimiter. With another delimiter than `;`, that may be several
    /// statements.
    fn filter_statements(&mut self, mut text: &[u8], output: &mut impl Write) -> io::Result<()> {
        while self.splitter.delimiter != b";" {
            let escapes = self.splitter.backslash_escapes;
            let Some(end) =
                tokens(text, escapes).find(|token| token.is(";")).map(|token| token.offset)
            else {
                break;
            };
            if !definition::has_no_body(&Statement::new(&text[..end], escapes)) {
                break;
            }
            self.filter_statement(&text[..end], output)?;
            text = &text[end + 1..];
            if text.trim_ascii().is_empty() {
                return output.write_all(text);
            }
        }
        self.filter_statement(text, output)
    }

    /// Adapts one statement and writes it with its delimiter. A skipped statement leaves its line
    /// ends, so that the client's errors name the right line.
    fn filter_statement(&mut self, text: &[u8], output: &mut impl Write) -> io::Result<()> {
        let was_utf16 = self.upload.as_ref().is_some_and(|(upload, _)| upload.was_utf16);
        if was_utf16
            && !text.is_ascii()
            && (self.has_other_charset || find_bytes(text, "_binary").is_some())
        {
            return Err(self.error_at_line("it was saved as UTF-16, which changed bytes that are not UTF-8 text; dump again with --result-file"));
        }
        let mut statement = Statement::new(text, self.splitter.backslash_escapes);
        self.truncation.read_statement(&statement);
        let kind = definition::object_kind_index(&statement);
        let mut action = self.adapt(&mut statement, kind);
        self.require_only_database()?;
        if let Some(trial) = &mut self.trial {
            if obstacles::only_changes_rows(&statement) {
                action = StatementAction::Skip;
            } else {
                trial.record(self.line, &statement, kind);
            }
        }
        let (before, after) = match action {
            StatementAction::Skip => return output.write_all(&line_ends(text)),
            StatementAction::Keep => (None, None),
            StatementAction::Surround(before, after) => (before, after),
        };
        let with_delimiter = |added: Option<String>| {
            added
                .map(|added| [added.as_bytes(), &self.splitter.delimiter].concat())
                .unwrap_or_default()
        };
        output.write_all(&with_delimiter(before))?;
        statement.write(output)?;
        output.write_all(&self.splitter.delimiter)?;
        output.write_all(&with_delimiter(after))
    }

    /// Edits a statement for the cluster, and returns whether it is kept.
    fn adapt(&mut self, statement: &mut Statement<'_>, kind: Option<usize>) -> StatementAction {
        if is_account_statement(statement, kind) {
            if let Some((_, databases)) = &self.upload {
                let current = databases.resolve("");
                let accounts = &mut self.inventory.accounts;
                account_statements::read(accounts, statement, databases.old_name_of(&current));
            }
            if !self.keeps_accounts {
                self.pending_notes.add(ACCOUNTS_NOTE);
            }
            return StatementAction::Skip;
        }
        if is_server_statement(statement) {
            self.pending_notes.add(SERVER_NOTE);
            return StatementAction::Skip;
        }
        if statement.has_words_at(0, &["SET"]) && !statement.has_words_at(1, &["STATEMENT"]) {
            return self.adapt_set(statement);
        }
        let action = self.upload.as_mut().map_or(StatementAction::Keep, |(_, databases)| {
            databases.adapt_statement(statement, kind, &mut self.pending_notes)
        });
        let is_kept = !matches!(action, StatementAction::Skip);
        if is_kept && let Some(kind) = kind {
            self.adapt_definition(statement, kind);
        }
        action
    }

    /// Edits the definer, event status and storage engine of a definition.
    fn adapt_definition(&mut self, statement: &mut Statement<'_>, kind: usize) {
        if let Some((_, databases)) = &self.upload {
            let mut object = inventory::named_object(statement, kind);
            object.database = databases.resolve(&object.database);
            self.inventory.record(statement, object);
        }
        if let Some(account) = definition::definer_tokens(statement)
            .filter(|account| !statement.has_words_at(account.start, &["CURRENT_USER"]))
        {
            if !self.keeps_accounts {
                self.pending_notes.add(DEFINERS_NOTE);
            }
            statement.replace(account, " CURRENT_USER ");
        }
        let replica = if self.vendor == Vendor::MySql { "REPLICA" } else { "SLAVE" };
        if statement.has_words_at(0, &["CREATE"])
            && statement.has_words_at(kind, &["EVENT"])
            && definition::disable_event(statement, replica)
        {
            self.pending_notes.add(
                "events that were disabled only because the old server was a replica are enabled",
            );
        }
        if statement.has_words_at(kind, &["TABLE"])
            && self.only_innodb
            && definition::convert_to_innodb(statement, self.vendor)
        {
            self.pending_notes.add(CONVERTED_NOTE);
        }
    }

    /// Removes the assignments that concern the whole server or its binary log from a `SET`. A
    /// scope such as `GLOBAL` applies until the next one.
    fn adapt_set(&mut self, statement: &mut Statement<'_>) -> StatementAction {
        if statement.token(1).is_any(&["NAMES", "CHARSET", "CHARACTER"]) {
            self.has_other_charset = !statement
                .tokens
                .iter()
                .any(|name| name.names_any(&["utf8", "utf8mb3", "utf8mb4"]));
        }
        // Each assignment ends at a comma or at the end of the statement.
        let ends: Vec<usize> = statement
            .top_level_indexes()
            .into_iter()
            .filter(|at| statement.has_words_at(*at, &[","]))
            .chain([statement.tokens.len()])
            .collect();
        let mut start = 1;
        let mut is_global = false;
        let mut is_any_kept = false;
        for end in ends {
            let first = statement.token(start);
            is_global = first.is_any(&["GLOBAL", "PERSIST", "PERSIST_ONLY"])
                || is_global && !first.is_any(&["SESSION", "LOCAL"]);
            let (name, value) = parse_assignment(statement, start..end);
            self.truncation.read_assignment(&name, &statement.tokens[value.clone()]);
            let has_global_prefix = statement.has_words_at(start, &["@", "@"])
                && statement.token(start + 2).is_any(&["GLOBAL", "PERSIST", "PERSIST_ONLY"]);
            let is_for_server =
                is_global && !first.is("@") || has_global_prefix || name == "sql_log_bin";
            // In MySQL, only an administrator may set this for a session.
            let is_strict_mode = self.vendor == Vendor::MySql && name == "innodb_strict_mode";
            if is_for_server || is_strict_mode {
                self.pending_notes.add(if is_for_server { SERVER_NOTE } else { STRICT_MODE_NOTE });
                // One adjacent comma is removed with the assignment.
                statement.replace(if is_any_kept { start - 1..end } else { start..end + 1 }, "");
            } else {
                is_any_kept = true;
                self.adapt_assignment(statement, &name, value);
            }
            start = end + 1;
        }
        if is_any_kept { StatementAction::Keep } else { StatementAction::Skip }
    }

    /// Edits an assignment of `default_storage_engine` or `sql_mode`.
    fn adapt_assignment(&mut self, statement: &mut Statement<'_>, name: &str, value: Range<usize>) {
        if name == "default_storage_engine"
            && self.only_innodb
            && statement.token(value.start).names_any(&definition::CONVERTIBLE_ENGINES)
        {
            self.pending_notes.add(CONVERTED_NOTE);
            statement.replace(value, "InnoDB");
        } else if name == "sql_mode" {
            let has_mode = |at: usize| {
                statement.token(at).value().to_ascii_uppercase().contains("NO_BACKSLASH_ESCAPES")
            };
            // `REPLACE(@@sql_mode, 'NO_BACKSLASH_ESCAPES', '')` names the mode only to turn it off.
            let is_taken_out = statement.has_words_at(value.start, &["REPLACE"]);
            self.splitter.backslash_escapes = is_taken_out || !value.clone().any(has_mode);
            let token = statement.token(value.start);
            let modes = token.value();
            let (removed, remaining): (Vec<&str>, Vec<&str>) = modes.split(',').partition(|mode| {
                REMOVED_MODES.iter().any(|removed| mode.trim().eq_ignore_ascii_case(removed))
            });
            if self.vendor == Vendor::MySql && token.is_text() && !removed.is_empty() {
                self.pending_notes.add(&format!(
                    "the SQL mode {} is left out, as MySQL no longer has it",
                    removed.join(",")
                ));
                statement.replace(
                    value.start..value.start + 1,
                    &format!("'{}'", remaining.join(",").replace(['\'', '\n'], "")),
                );
            }
        }
    }

    /// Returns the line end to write. The client turns each CR LF into LF, except in binary mode.
    /// So a value keeps its CR only if the lines around it have none.
    fn line_end(&mut self, end: &'static [u8]) -> &'static [u8] {
        if !self.splitter.is_in_quotes() {
            self.has_bare_line_feeds = end == b"\n";
        }
        if end != b"\r\n" || self.upload.is_none() || self.has_bare_line_feeds {
            return end;
        }
        if self.splitter.is_in_quotes() {
            self.pending_notes.add("the lines of the dump end with CR LF; in values that becomes LF, as with the engine's own client");
        }
        b"\n"
    }
}

/// Whether the statement is about accounts or their rights.
fn is_account_statement(statement: &Statement<'_>, kind: Option<usize>) -> bool {
    let verb = statement.token(0);
    let is_account = kind.is_some_and(|at| statement.token(at).is_any(&["USER", "ROLE"]))
        || statement.has_words_at(0, &["RENAME", "USER"]);
    let is_login = verb.is("SET") && statement.token(1).is_any(&["PASSWORD", "ROLE", "DEFAULT"]);
    is_account || is_login || verb.is_any(&["GRANT", "REVOKE"])
}

/// Whether only an administrator of the old server could run the statement.
fn is_server_statement(statement: &Statement<'_>) -> bool {
    let verb = statement.token(0);
    let is_replication = verb.is_any(&["CHANGE", "START", "STOP", "RESET"])
        && statement.token(1).is_any(&[
            "MASTER",
            "REPLICATION",
            "SLAVE",
            "REPLICA",
            "ALL",
            "BINARY",
        ]);
    is_replication || verb.is("FLUSH")
}

/// Parses an assignment into the variable's name in lower case, with `@` for a user variable, and
/// the tokens of its value.
fn parse_assignment(statement: &Statement<'_>, tokens: Range<usize>) -> (String, Range<usize>) {
    let Some(equals) = tokens.clone().find(|at| statement.has_words_at(*at, &["="])) else {
        return (String::new(), tokens.end..tokens.end);
    };
    let name = statement
        .token(equals - 1 - usize::from(statement.has_words_at(equals - 1, &[":"])))
        .value()
        .to_ascii_lowercase();
    let is_user_variable = statement.has_words_at(tokens.start, &["@"])
        && !statement.has_words_at(tokens.start + 1, &["@"]);
    (if is_user_variable { format!("@{name}") } else { name }, equals + 1..tokens.end)
}

impl Filter for DumpFilter {
    fn line(&mut self, line: &[u8], output: &mut impl Write) -> io::Result<()> {
        let end =
            [&b"\r\n"[..], b"\n"].into_iter().find(|end| line.ends_with(end)).unwrap_or_default();
        let mut rest = &line[..line.len() - end.len()];
        self.line += 1;
        self.is_line_whole = !end.is_empty();
        if self.upload.is_some() && self.splitter.len() + line.len() > MAX_DUMP_STATEMENT_BYTES {
            let is_continued = self.splitter.is_in_statement();
            let first_line = if is_continued { self.pending_notes.line } else { self.line };
            let reason = long_statement_message("dump again with --skip-extended-insert");
            return Err(io::Error::other(format!("line {first_line}: {reason}")));
        }
        loop {
            if !self.splitter.is_in_statement() {
                self.pending_notes.line = self.line;
            }
            match fragments::next_fragment(&mut self.splitter, &mut rest)
                .map_err(|reason| self.error_at_line(reason))?
            {
                Some(DumpFragment::Statement(text)) => self.filter_statements(&text, output)?,
                Some(DumpFragment::Between(text)) => {
                    text.strip_prefix(b"-- ")
                        .map_or(Ok(()), |comment| self.read_comment(comment))?;
                    output.write_all(text)?;
                }
                None => break,
            }
        }
        let end = self.line_end(end);
        if !self.splitter.is_in_statement() {
            return output.write_all(end);
        }
        self.splitter.append(end);
        Ok(())
    }

    /// The client runs a last statement that lacks its delimiter. One that also lacks its line end
    /// may have been cut anywhere.
    fn finish(&mut self, output: &mut impl Write) -> io::Result<()> {
        let Some(last) = self.splitter.take_unterminated() else {
            let location =
                format!("a value, a name or a comment from line {} on", self.pending_notes.line);
            return Err(io::Error::other(format!(
                "it is not complete: it ends in {location}; dump again"
            )));
        };
        if !last.is_empty() {
            if !self.is_line_whole {
                let delimiter = String::from_utf8_lossy(&self.splitter.delimiter);
                return Err(io::Error::other(truncation::incomplete_error(
                    "it ends in the middle of a statement",
                    &delimiter,
                )));
            }
            self.pending_notes
                .add("the last statement has no delimiter; make sure that the dump is not cut off");
            self.filter_statements(&last, output)?;
        }
        self.truncation.require_complete().map_err(io::Error::other)?;
        let location = |line: &u64| {
            if self.upload.is_some() { format!(" (first at line {line})") } else { String::new() }
        };
        let mut notes: Vec<String> = self
            .pending_notes
            .all
            .iter()
            .map(|(note, line)| format!("{note}{}", location(line)))
            .collect();
        if notes.len() > MAX_NOTES {
            let more = notes.split_off(MAX_NOTES).len();
            notes.push(format!("{more} more notes like these are not shown"));
        }
        notes.extend(self.truncation.warning());
        self.notes = notes;
        Ok(())
    }

    /// One byte beyond the limit of an upload shows that its line is too long.
    fn max_line_bytes(&self) -> u64 {
        if self.upload.is_some() {
            MAX_DUMP_STATEMENT_BYTES as u64 + 1
        } else {
            MAX_STATEMENT_BYTES
        }
    }

    fn has_printed_definitions(&self) -> bool {
        self.upload.is_none()
    }

    fn is_trial(&self) -> bool {
        self.trial.is_some()
    }

    fn record_refusals(&mut self, refusals: Vec<Refusal>) {
        if let Some(trial) = &self.trial {
            self.obstacles = trial.obstacles(refusals);
        }
    }

    fn client_output(&mut self) -> Option<File> {
        self.upload.as_mut()?.0.client_output.take()
    }
}
