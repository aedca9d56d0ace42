//! Recognises the statements that give other rows when they are run again. `ALTER TABLE` is logged
//! as text, without the rows that it writes:
//!
//! - A new column with a default such as `uuid()` gets other values. MySQL refuses most of these.
//! - A `MEMORY` table has no rows in a backup, so it lacks them after a change of its engine.
//!
//! The log does not say which engine a table had, or whether it had rows, so both are tracked here.
//! In doubt, a statement counts as unrepeatable.

use crate::migration::dump::statement::{Token, tokens};
use mainstay_model::error::sanitize;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The functions whose result depends on something that the log lacks. `NOW()` is not among them,
/// because the log records the time.
#[rustfmt::skip]
const VOLATILE_FUNCTIONS: &[&str] = &[
    "UUID", "UUID_SHORT", "UUID_V4", "UUID_V7", "SYS_GUID", "RAND", "RANDOM_BYTES",
    "ENCRYPT", "AES_ENCRYPT", "AES_DECRYPT", "USER", "SYSTEM_USER", "VERSION", "LASTVAL", "SETVAL",
];
/// The same for those that need no parentheses, and for variables.
const VOLATILE_WORDS: &[&str] =
    &["SYSDATE", "CURRENT_USER", "SESSION_USER", "CURRENT_ROLE", "NEXTVAL", "CURRVAL", "@"];
/// The words with which a statement can put rows under a table's name, without row events.
const FILLING_WORDS: &[&str] =
    &["RENAME", "EXCHANGE", "CONVERT", "IMPORT", "INSERT", "REPLACE", "LOAD"];
const MEMORY_ENGINES: &[&str] = &["MEMORY", "HEAP"];
/// Only this many tokens of a statement are read. No table definition is longer.
const MAX_TOKENS: usize = 1_000_000;
/// Beyond this number, the empty tables are forgotten.
const MAX_EMPTY_TABLES: usize = 2000;

/// A database, and a table in it.
pub(super) type TableName = (String, String);

#[derive(Debug, PartialEq)]
pub(super) enum Unrepeatable {
    VolatileDefault(TableName),
    MemoryRows(TableName),
}

impl Unrepeatable {
    /// Returns the reason for the gap in the recovery window.
    pub fn reason(&self) -> String {
        let name = |(database, table): &TableName| sanitize(&format!("{database}.{table}"));
        match self {
            Unrepeatable::VolatileDefault(table) => format!(
                "ALTER TABLE has added a column to {} with a default such as uuid(), whose values are not in the binary log",
                name(table)
            ),
            Unrepeatable::MemoryRows(table) => format!(
                "ALTER TABLE has changed the engine of {}, and no earlier backup has the rows of a MEMORY table",
                name(table)
            ),
        }
    }
}

/// What is known about the tables at one place of the log. The keys are the names of tables in
/// lower case and without their database, so that no spelling hides a table.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Tables {
    /// The tables that may be `MEMORY` tables.
    memory: BTreeSet<String>,
    /// Whether any other table may be one too. The scan of the log sets this if it has lost its
    /// state, until it has reached the end of the log.
    pub are_engines_unknown: bool,
    /// False at first, and after a `CREATE TABLE` that names no engine. The next scan of the log
    /// then asks the server for its `MEMORY` tables, and calls [`Tables::add_server_list`].
    pub has_server_list: bool,
    /// The tables that have got no row since they were created.
    empty: BTreeMap<String, TableName>,
}

impl Tables {
    /// Adds the `MEMORY` tables that the server has listed.
    pub fn add_server_list(&mut self, tables: &[TableName]) {
        self.memory.extend(tables.iter().map(|(_, table)| table.to_lowercase()));
        self.has_server_list = true;
    }

    pub fn note_rows(&mut self, table: &[u8]) {
        if !self.empty.is_empty() {
            self.empty.remove(&String::from_utf8_lossy(table).to_lowercase());
        }
    }

    /// Notes that any table may have got rows.
    pub fn forget_empty(&mut self) {
        self.empty.clear();
    }

    /// Takes the next statement of the log, which ran in `database`.
    pub fn read_statement(&mut self, database: &str, text: &[u8]) -> Option<Unrepeatable> {
        let all: Vec<Token<'_>> = tokens(text, true).take(MAX_TOKENS).collect();
        // MariaDB logs `SET STATEMENT … FOR` with the statement.
        let words = match all.iter().position(|word| word.is("FOR")) {
            Some(at) if all[0].is("SET") => &all[at + 1..],
            _ => &all[..],
        };
        let target = parse_target(database, words);
        let found = match &target {
            Some((name, rest)) if words[0].is("ALTER") => self.judge_alter(name, rest),
            _ => None,
        };
        let has_any = |wanted: &[&str]| words.iter().any(|word| word.is_any(wanted));
        let names = || words.iter().map(|word| word.value().to_lowercase());
        if has_any(FILLING_WORDS) {
            for name in names() {
                self.empty.remove(&name);
            }
        }
        if has_any(&["RENAME"]) && names().any(|name| self.memory.contains(&name)) {
            self.memory.extend(names());
        }
        let (name, rest) = target?;
        let key = name.1.to_lowercase();
        let engine = new_engine(rest);
        let is_copy = has_any(&["LIKE"]) && names().any(|name| self.memory.contains(&name));
        if is_copy || engine.is_some_and(|engine| engine.names_any(MEMORY_ENGINES)) {
            self.memory.insert(key.clone());
        }
        if words[0].is("CREATE") {
            self.has_server_list &= engine.is_some();
            if self.empty.len() >= MAX_EMPTY_TABLES {
                self.forget_empty();
            }
            // Other names may be in the client's character set here, and in UTF-8 with their rows.
            if key.is_ascii() && !has_any(&["EXISTS", "SELECT"]) {
                self.empty.insert(key, name);
            }
        }
        found
    }

    /// Judges `ALTER TABLE`. `rest` is all that follows the table's name.
    fn judge_alter(&self, name: &TableName, rest: &[Token<'_>]) -> Option<Unrepeatable> {
        let key = name.1.to_lowercase();
        if self.empty.get(&key) == Some(name) {
            return None;
        }
        if adds_volatile_column(rest) {
            return Some(Unrepeatable::VolatileDefault(name.clone()));
        }
        let may_be_memory = self.are_engines_unknown || self.memory.contains(&key);
        let is_converted = new_engine(rest).is_some_and(|engine| !engine.names_any(MEMORY_ENGINES));
        (may_be_memory && is_converted).then(|| Unrepeatable::MemoryRows(name.clone()))
    }
}

/// Returns the words from the first one that is none of `skipped`.
fn skip<'a, 'b>(words: &'a [Token<'b>], skipped: &[&str]) -> &'a [Token<'b>] {
    &words[words.iter().take_while(|word| word.is_any(skipped)).count()..]
}

/// Returns the table of `CREATE TABLE` or `ALTER TABLE`, and the words after its name.
fn parse_target<'a, 'b>(
    database: &str,
    words: &'a [Token<'b>],
) -> Option<(TableName, &'a [Token<'b>])> {
    let (verb, rest) = words.split_first()?;
    let (kind, rest) = skip(rest, &["ONLINE", "IGNORE", "OR", "REPLACE"]).split_first()?;
    if !verb.is_any(&["CREATE", "ALTER"]) || !kind.is("TABLE") {
        return None;
    }
    match skip(rest, &["IF", "NOT", "EXISTS"]) {
        [named, dot, table, rest @ ..] if dot.is(".") => {
            Some(((named.value(), table.value()), rest))
        }
        [table, rest @ ..] => Some(((database.to_string(), table.value()), rest)),
        [] => None,
    }
}

/// Returns the name after the last `ENGINE`. An earlier one may be the name of a column.
fn new_engine<'a>(words: &[Token<'a>]) -> Option<Token<'a>> {
    let at = words.iter().rposition(|word| word.is("ENGINE"))?;
    skip(&words[at + 1..], &["="]).first().copied()
}

/// Whether the clauses of `ALTER TABLE` add a column with a volatile default. Another clause than
/// its `ADD` may give it that default.
fn adds_volatile_column(words: &[Token<'_>]) -> bool {
    let mut depth = 0;
    let ends_clause = |word: &Token<'_>| {
        depth += i32::from(word.is("(")) - i32::from(word.is(")"));
        depth == 0 && word.is(",")
    };
    let clauses: Vec<&[Token<'_>]> = words.split(ends_clause).collect();
    let added: Vec<String> = clauses.iter().copied().filter_map(added_column).collect();
    clauses.into_iter().filter(|clause| has_volatile_default(clause)).any(|clause| {
        let column = column_after(clause, &["ALTER", "MODIFY", "CHANGE"]);
        added_column(clause).is_some() || column.is_some_and(|column| added.contains(&column))
    })
}

fn added_column(clause: &[Token<'_>]) -> Option<String> {
    column_after(clause, &["ADD"])
}

/// Returns the name, in lower case, that follows one of these verbs in a clause.
fn column_after(clause: &[Token<'_>], verbs: &[&str]) -> Option<String> {
    let at = clause.iter().position(|word| word.is_any(verbs))?;
    let name = skip(&clause[at + 1..], &["COLUMN", "IF", "NOT", "EXISTS"]).first()?;
    Some(name.value().to_lowercase())
}

fn has_volatile_default(clause: &[Token<'_>]) -> bool {
    let Some(at) = clause.iter().position(|word| word.is("DEFAULT")) else { return false };
    let words = &clause[at..];
    let has_word = words.iter().any(|word| word.is_any(VOLATILE_WORDS));
    let reads_sequence = words.windows(2).any(|pair| pair[0].is("VALUE") && pair[1].is("FOR"));
    // `REFERENCES user (id)` is no call.
    let has_call = words.windows(3).any(|three| {
        three[2].is("(") && three[1].names_any(VOLATILE_FUNCTIONS) && !three[0].is("REFERENCES")
    });
    has_word || reads_sequence || has_call
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether the last of these statements is unrepeatable. `m` is a `MEMORY` table, and
    /// `rows NAME` stands for row events.
    fn is_found(statements: &str) -> bool {
        let mut tables = Tables::default();
        tables.add_server_list(&[("d".into(), "m".into())]);
        let mut found = None;
        for statement in statements.split("; ") {
            match statement.strip_prefix("rows ") {
                Some(table) => tables.note_rows(table.as_bytes()),
                None => found = tables.read_statement("d", statement.as_bytes()),
            }
        }
        found.is_some()
    }

    #[test]
    fn statements_that_write_unlogged_values_are_found() {
        for statements in [
            "ALTER TABLE t ADD c char(36) DEFAULT uuid()",
            "/* x */ alter online table `d`.`t` add column (a int, c double default (1 + rand()))",
            "SET STATEMENT sql_mode = '' FOR ALTER TABLE t NOWAIT ADD c text DEFAULT current_user",
            "ALTER TABLE t ADD c int DEFAULT (NEXT VALUE FOR s)",
            "ALTER TABLE t ADD c int DEFAULT (@v)",
            "ALTER TABLE t ADD c char(36), ALTER C SET DEFAULT (uuid())",
            "CREATE TABLE t (n int); rows t; ALTER TABLE t ADD c text DEFAULT uuid()",
            "CREATE TABLE IF NOT EXISTS t (n int); ALTER TABLE t ADD c text DEFAULT uuid()",
            "CREATE TABLE other.t (n int); ALTER TABLE t ADD c text DEFAULT uuid()",
            "CREATE TABLE t (n int); RENAME TABLE t TO a, b TO t; ALTER TABLE t ADD c text DEFAULT uuid()",
            "ALTER TABLE m ENGINE = InnoDB",
            "ALTER TABLE d.M ADD n int, engine 'MyISAM'",
            "RENAME TABLE m TO t; ALTER TABLE t ENGINE=InnoDB",
            "CREATE TABLE t LIKE m; rows t; ALTER TABLE t ENGINE=InnoDB",
            "ALTER TABLE t ENGINE=HEAP; ALTER TABLE t ENGINE=InnoDB",
        ] {
            assert!(is_found(statements), "{statements}");
        }
    }

    #[test]
    fn statements_that_give_the_same_rows_again_are_not() {
        for statements in [
            "",
            "BEGIN",
            "ALTER TABLE t ADD c datetime DEFAULT now(6), ADD uuid text DEFAULT 'uuid()'",
            "ALTER TABLE t MODIFY id char(36) DEFAULT uuid(), ADD PRIMARY KEY (id)",
            "ALTER TABLE t ADD c int DEFAULT NULL REFERENCES user (id)",
            "CREATE TABLE t (c text DEFAULT uuid())",
            "CREATE TABLE t (n int); rows other; ALTER TABLE d.t ADD c text DEFAULT uuid()",
            "CREATE TABLE t (n int) ENGINE = MEMORY; ALTER TABLE t ENGINE = InnoDB",
            "ALTER TABLE t ENGINE = InnoDB",
            "ALTER TABLE m ADD n int, ENGINE = MEMORY",
        ] {
            assert!(!is_found(statements), "{statements}");
        }
    }
}
