//! Adapts a dump to the cluster, statement by statement: statements about the source server are
//! left out, and all objects get the cluster's user as their owner. Each kind of change is reported
//! in a note. All other bytes reach the client unchanged, on the same lines.
//!
//! This is not a security boundary: the client runs with that user's privileges, whatever passes
//! this filter.

mod databases;
mod definition;
mod pieces;
mod statement;
#[cfg(test)]
mod tests;
mod truncation;

use super::pipe::{Filter, find};
use crate::{dialect::Vendor, split::Splitter};
use databases::{Databases, StatementAction};
use pieces::DumpFragment;
use statement::{Statement, line_ends, tokens};
use std::{
    collections::BTreeSet,
    fs::File,
    io::{self, Write},
    ops::Range,
};
use truncation::TruncationCheck;

const OF_THE_SERVER: &str =
    "statements about the old server, such as its settings and its replication, are left out";
const OF_ACCOUNTS: &str =
    "accounts, roles and grants are left out: the cluster's user owns everything";
const CONVERTED: &str = "MyISAM, Aria, ARCHIVE and CSV tables are converted to InnoDB, as this cluster backs up or replicates only those";
/// SQL modes that MySQL 8 has removed, and that have no effect on data or stored code.
const REMOVED_MODES: [&str; 4] =
    ["NO_AUTO_CREATE_USER", "NO_FIELD_OPTIONS", "NO_KEY_OPTIONS", "NO_TABLE_OPTIONS"];
const MOST_NOTES: usize = 30;

/// The options that apply only to a dump that a user has uploaded.
pub(super) struct Upload {
    /// The database for statements before any `USE`.
    pub database: String,
    pub only_innodb: bool,
    /// Whether the file is in UTF-16. It arrives here converted to UTF-8.
    pub was_utf16: bool,
    /// See [`Filter::client_output`].
    pub answers: Option<File>,
}

/// The filter that adapts a dump.
pub(super) struct Dump {
    vendor: Vendor,
    /// Whether tables of other storage engines are converted.
    only_innodb: bool,
    upload: Option<(Upload, Databases)>,
    splitter: Splitter,
    ending: TruncationCheck,
    noted: Notes,
    /// The number of the last line that was read.
    line: u64,
    /// Whether that line had its line end.
    is_line_whole: bool,
    /// Whether the last line end outside of quotes was LF alone.
    has_bare_line_feeds: bool,
    /// Whether `SET NAMES` has chosen another character set than UTF-8.
    has_other_names: bool,
    /// One sentence for each thing that was left out or changed. It is complete after the last
    /// line.
    pub notes: Vec<String>,
}

/// Collects distinct notes, each with the line where it first applied.
#[derive(Default)]
struct Notes {
    /// The line on which the current statement begins.
    line: u64,
    seen: BTreeSet<String>,
    all: Vec<(String, u64)>,
}

impl Notes {
    fn add(&mut self, note: &str) {
        if self.seen.insert(note.into()) {
            self.all.push((note.into(), self.line));
        }
    }
}

impl Dump {
    /// Returns a filter for the output of the dump tool that is reading a source.
    pub fn new(vendor: Vendor, only_innodb: bool) -> Dump {
        Dump {
            vendor,
            only_innodb,
            upload: None,
            splitter: Splitter::default(),
            ending: TruncationCheck::default(),
            noted: Notes::default(),
            line: 0,
            is_line_whole: true,
            has_bare_line_feeds: false,
            has_other_names: false,
            notes: vec![],
        }
    }

    pub fn uploaded(vendor: Vendor, upload: Upload) -> Dump {
        let databases = Databases::new(&upload.database);
        let plain = Dump::new(vendor, upload.only_innodb);
        Dump { upload: Some((upload, databases)), ..plain }
    }

    fn refused(&self, why: impl std::fmt::Display) -> io::Error {
        io::Error::other(format!("line {}: {why}", self.line))
    }

    fn comment(&mut self, comment: &[u8]) -> io::Result<()> {
        let text = String::from_utf8_lossy(comment.trim_ascii());
        if text == "PostgreSQL database dump" {
            return Err(io::Error::other(
                "it is a dump of PostgreSQL; load it into a PostgreSQL cluster",
            ));
        }
        if let Some((_, databases)) = &mut self.upload {
            databases.comment(&text);
        }
        self.ending.comment(&text).map_err(io::Error::other)
    }

    /// Filters the text before a delimiter. With another delimiter than `;`, that may be several
    /// statements.
    fn statements(&mut self, mut text: &[u8], to: &mut impl Write) -> io::Result<()> {
        while self.splitter.delimiter != b";" {
            let escapes = self.splitter.backslash_escapes;
            let Some(end) = tokens(text, escapes).find(|token| token.is(";")).map(|token| token.at)
            else {
                break;
            };
            if !definition::is_simple(&Statement::new(&text[..end], escapes)) {
                break;
            }
            self.statement(&text[..end], to)?;
            text = &text[end + 1..];
            if text.trim_ascii().is_empty() {
                return to.write_all(text);
            }
        }
        self.statement(text, to)
    }

    fn statement(&mut self, text: &[u8], to: &mut impl Write) -> io::Result<()> {
        let was_utf16 = self.upload.as_ref().is_some_and(|(upload, _)| upload.was_utf16);
        if was_utf16
            && !text.is_ascii()
            && (self.has_other_names || find(text, "_binary").is_some())
        {
            return Err(self.refused("it was saved as UTF-16, which changed bytes that are not UTF-8 text; dump again with --result-file"));
        }
        let mut statement = Statement::new(text, self.splitter.backslash_escapes);
        self.ending.statement(&statement);
        let (before, after) = match self.fit(&mut statement) {
            StatementAction::LeftOut => return to.write_all(&line_ends(text)),
            StatementAction::Stays => (None, None),
            StatementAction::Between(before, after) => (before, after),
        };
        let whole = |added: Option<String>| {
            added
                .map(|added| [added.as_bytes(), &self.splitter.delimiter].concat())
                .unwrap_or_default()
        };
        to.write_all(&whole(before))?;
        statement.write(to)?;
        to.write_all(&self.splitter.delimiter)?;
        to.write_all(&whole(after))
    }

    /// Edits a statement for the cluster, and returns whether it is kept.
    fn fit(&mut self, statement: &mut Statement<'_>) -> StatementAction {
        let kind = definition::kind(statement);
        if let Some(note) = of_the_server(statement, kind) {
            self.noted.add(note);
            return StatementAction::LeftOut;
        }
        if statement.has(0, &["SET"]) && !statement.has(1, &["STATEMENT"]) {
            return self.adapt_set(statement);
        }
        let fate = self.upload.as_mut().map_or(StatementAction::Stays, |(_, databases)| {
            databases.statement(statement, kind, &mut self.noted)
        });
        if let Some(kind) = kind.filter(|_| !matches!(fate, StatementAction::LeftOut)) {
            self.definition(statement, kind);
        }
        fate
    }

    /// Edits the definer, event status and storage engine of a definition.
    fn definition(&mut self, statement: &mut Statement<'_>, kind: usize) {
        if let Some(account) = definition::definer(statement)
            .filter(|account| !statement.has(account.start, &["CURRENT_USER"]))
        {
            self.noted.add("views, routines, triggers and events belong to the cluster's user, whoever defined them");
            statement.replace(account, " CURRENT_USER ");
        }
        let replica = if self.vendor == Vendor::MySql { "REPLICA" } else { "SLAVE" };
        if statement.has(0, &["CREATE"])
            && statement.has(kind, &["EVENT"])
            && definition::put_to_sleep(statement, replica)
        {
            self.noted.add(
                "events that were disabled only because the old server was a replica are enabled",
            );
        }
        if statement.has(kind, &["TABLE"]) && self.only_innodb && definition::convert(statement) {
            self.noted.add(CONVERTED);
        }
    }

    /// Removes the assignments that concern the whole server or its binary log from a `SET`. A
    /// scope such as `GLOBAL` applies until the next one.
    fn adapt_set(&mut self, statement: &mut Statement<'_>) -> StatementAction {
        if statement.token(1).is_any(&["NAMES", "CHARSET", "CHARACTER"]) {
            self.has_other_names = !statement
                .tokens
                .iter()
                .any(|name| name.names_any(&["utf8", "utf8mb3", "utf8mb4"]));
        }
        let ends: Vec<usize> = statement
            .outermost()
            .into_iter()
            .filter(|at| statement.has(*at, &[","]))
            .chain([statement.tokens.len()])
            .collect();
        let mut start = 1;
        let mut is_global = false;
        let mut is_any_kept = false;
        for end in ends {
            let first = statement.token(start);
            is_global = first.is_any(&["GLOBAL", "PERSIST", "PERSIST_ONLY"])
                || is_global && !first.is_any(&["SESSION", "LOCAL"]);
            let (name, value) = assignment(statement, start..end);
            self.ending.set(&name, &statement.tokens[value.clone()]);
            let is_scoped = statement.has(start, &["@", "@"])
                && statement.token(start + 2).is_any(&["GLOBAL", "PERSIST", "PERSIST_ONLY"]);
            if is_global && !first.is("@") || is_scoped || name == "sql_log_bin" {
                self.noted.add(OF_THE_SERVER);
                // One adjacent comma is removed with the assignment.
                statement.replace(if is_any_kept { start - 1..end } else { start..end + 1 }, "");
            } else {
                is_any_kept = true;
                self.setting(statement, &name, value);
            }
            start = end + 1;
        }
        if is_any_kept { StatementAction::Stays } else { StatementAction::LeftOut }
    }

    /// Edits an assignment of `default_storage_engine` or `sql_mode`.
    fn setting(&mut self, statement: &mut Statement<'_>, name: &str, value: Range<usize>) {
        if name == "default_storage_engine"
            && self.only_innodb
            && statement.token(value.start).names_any(&definition::CONVERTED)
        {
            self.noted.add(CONVERTED);
            statement.replace(value, "InnoDB");
        } else if name == "sql_mode" {
            let has_mode = |at: usize| {
                statement.token(at).value().to_ascii_uppercase().contains("NO_BACKSLASH_ESCAPES")
            };
            let is_taken_out = statement.has(value.start, &["REPLACE"]);
            self.splitter.backslash_escapes = is_taken_out || !value.clone().any(has_mode);
            let given = statement.token(value.start);
            let modes = given.value();
            let (removed, kept): (Vec<&str>, Vec<&str>) = modes.split(',').partition(|mode| {
                REMOVED_MODES.iter().any(|removed| mode.trim().eq_ignore_ascii_case(removed))
            });
            if self.vendor == Vendor::MySql && given.is_text() && !removed.is_empty() {
                self.noted.add(&format!(
                    "the SQL mode {} is left out, as MySQL no longer has it",
                    removed.join(",")
                ));
                statement.replace(
                    value.start..value.start + 1,
                    &format!("'{}'", kept.join(",").replace(['\'', '\n'], "")),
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
            self.noted.add("the lines of the dump end with CR LF; in values that becomes LF, as with the engine's own client");
        }
        b"\n"
    }
}

/// Returns the note for a statement that only an administrator of the old server could run.
fn of_the_server(statement: &Statement<'_>, kind: Option<usize>) -> Option<&'static str> {
    let verb = statement.token(0);
    let next = statement.token(1);
    let is_account = kind.is_some_and(|at| statement.token(at).is_any(&["USER", "ROLE"]))
        || statement.has(0, &["RENAME", "USER"]);
    let is_login = verb.is("SET") && next.is_any(&["PASSWORD", "ROLE", "DEFAULT"]);
    if is_account || is_login || verb.is_any(&["GRANT", "REVOKE"]) {
        return Some(OF_ACCOUNTS);
    }
    let is_replication = verb.is_any(&["CHANGE", "START", "STOP", "RESET"])
        && next.is_any(&["MASTER", "REPLICATION", "SLAVE", "REPLICA", "ALL", "BINARY"]);
    (is_replication || verb.is("FLUSH")).then_some(OF_THE_SERVER)
}

/// Parses an assignment into the variable's name in lower case, with `@` for a user variable, and
/// the tokens of its value.
fn assignment(statement: &Statement<'_>, tokens: Range<usize>) -> (String, Range<usize>) {
    let Some(equals) = tokens.clone().find(|at| statement.has(*at, &["="])) else {
        return (String::new(), tokens.end..tokens.end);
    };
    let name = statement
        .token(equals - 1 - usize::from(statement.has(equals - 1, &[":"])))
        .value()
        .to_ascii_lowercase();
    let is_users = statement.has(tokens.start, &["@"]) && !statement.has(tokens.start + 1, &["@"]);
    (if is_users { format!("@{name}") } else { name }, equals + 1..tokens.end)
}

impl Filter for Dump {
    fn line(&mut self, line: &[u8], to: &mut impl Write) -> io::Result<()> {
        let end =
            [&b"\r\n"[..], b"\n"].into_iter().find(|end| line.ends_with(end)).unwrap_or_default();
        let mut rest = &line[..line.len() - end.len()];
        self.line += 1;
        self.is_line_whole = !end.is_empty();
        loop {
            if !self.splitter.is_in_statement() {
                self.noted.line = self.line;
            }
            match pieces::next(&mut self.splitter, &mut rest).map_err(|why| self.refused(why))? {
                Some(DumpFragment::Statement(text)) => self.statements(&text, to)?,
                Some(DumpFragment::Between(text)) => {
                    text.strip_prefix(b"-- ").map_or(Ok(()), |comment| self.comment(comment))?;
                    to.write_all(text)?;
                }
                None => break,
            }
        }
        let end = self.line_end(end);
        if !self.splitter.is_in_statement() {
            return to.write_all(end);
        }
        self.splitter.go_on(end);
        Ok(())
    }

    /// The client runs a last statement that lacks its delimiter. One that also lacks its line end
    /// may have been cut anywhere.
    fn rest(&mut self, to: &mut impl Write) -> io::Result<()> {
        let Some(last) = self.splitter.rest() else {
            let place = format!("a value, a name or a comment from line {} on", self.noted.line);
            return Err(io::Error::other(format!(
                "it is not complete: it ends in {place}; dump again"
            )));
        };
        if !last.is_empty() {
            if !self.is_line_whole {
                let delimiter = String::from_utf8_lossy(&self.splitter.delimiter);
                return Err(io::Error::other(truncation::incomplete(
                    "it ends in the middle of a statement",
                    &delimiter,
                )));
            }
            self.noted
                .add("the last statement has no delimiter; make sure that the dump is not cut off");
            self.statements(&last, to)?;
        }
        self.ending.judge().map_err(io::Error::other)?;
        let place = |line: &u64| {
            if self.upload.is_some() { format!(" (first at line {line})") } else { String::new() }
        };
        let mut notes: Vec<String> =
            self.noted.all.iter().map(|(note, line)| format!("{note}{}", place(line))).collect();
        if notes.len() > MOST_NOTES {
            let more = notes.split_off(MOST_NOTES).len();
            notes.push(format!("{more} more notes like these are not shown"));
        }
        notes.extend(self.ending.doubt());
        self.notes = notes;
        Ok(())
    }

    fn keeps_comments(&self) -> bool {
        self.upload.is_none()
    }

    fn answers(&mut self) -> Option<File> {
        self.upload.as_mut()?.0.answers.take()
    }
}
