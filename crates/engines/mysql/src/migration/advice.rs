//! Reads the errors of the engine's client, and says what to do about each.
//!
//! A trial loads the definitions into a scratch server before the migration, and reports each
//! refused statement as an obstacle.

use mainstay_drivers::engine::Node;
use mainstay_engine_support::migrating::sanitize_server_message;
use mainstay_model::{ActionKind, Error, Sensitive, migration::MigrationCheck};

pub(super) const NO_BREAK_SPACE: &str = "\u{a0}";
/// The name of the checks that a trial returns.
pub(super) const DEFINITIONS_CHECK: &str = "definitions";

const SYNTAX_ERROR: u16 = 1064;
const ROW_TOO_LARGE: u16 = 1118;

const NO_BREAK_SPACE_ADVICE: &str = "the statement has no-break spaces (U+00A0), as text from a web page often does; replace them with ordinary spaces";

/// The advice for a dump, for each of these server error codes.
const DUMP_ADVICE: [(&[u16], &str); 14] = [
    (
        &[1044, 1045, 1142, 1227],
        "a dump is loaded with no more rights than the cluster's user has, and in a further database (--into) it can change only that one; delete this statement from the dump",
    ),
    (
        &[1049, 1146],
        "if the statement names the dump's old database, add CREATE DATABASE and USE with that name at the top, or dump with --databases",
    ),
    (
        &[1062],
        "the rows may differ only in a way that the collation ignores, or the dump has them twice; correct the rows or the key",
    ),
    (
        &[1064],
        "if the dump is of another engine or version, change this statement to what the cluster's version knows",
    ),
    (&[1067, 1292], "for zero dates, add SET sql_mode = ''; at the top of the dump"),
    (
        &[1075],
        "InnoDB needs an index that begins with the AUTO_INCREMENT column; add one to the table in the dump",
    ),
    (
        &[1100],
        "a table uses a sequence or another table that the dump does not lock; dump again with --skip-add-locks",
    ),
    (&[1305], "if the dump lacks its functions and procedures, dump again with --routines"),
    (
        &[1906, 3105],
        "the dump has values for a generated column; dump again without --compact, with the tool of the source's version",
    ),
    (&[1118], "change wide VARCHAR columns of this table to TEXT, or give it ROW_FORMAT=DYNAMIC"),
    (
        &[1115, 1273],
        "replace that name in the dump with one that this server has, such as utf8mb4_unicode_520_ci for a collation",
    ),
    (&[1231], "this version does not know that value; remove it from the statement"),
    (
        &[1366],
        "if the dump is not in UTF-8, name its character set at the top, such as SET NAMES latin1;",
    ),
    (
        &[1148, 2068, 3948, 4166],
        "a dump cannot read other files; dump the rows as INSERT statements",
    ),
];

/// The advice for a definition of a running source.
const SOURCE_ADVICE: [(&[u16], &str); 6] = [
    (
        &[1044, 1049, 1142, 1146, 1305, 1356],
        "if it uses another database, migrate that one first, and then this one as a further database (--into); otherwise repair or drop it at the source",
    ),
    (
        &[1064],
        "the cluster's version may reserve a word that it uses; quote that word at the source, or create a cluster with the source's version",
    ),
    (
        &[1075],
        "InnoDB needs an index that begins with the AUTO_INCREMENT column; add one at the source",
    ),
    (&[1118], "at the source, change wide VARCHAR columns to TEXT, or use ROW_FORMAT=DYNAMIC"),
    (
        &[1115, 1273],
        "at the source, convert it to a character set and collation that the cluster has",
    ),
    (&[1286], "the cluster lacks this storage engine; convert the table to InnoDB at the source"),
];

/// Where the statements come from.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Origin {
    Dump,
    Source,
}

/// A statement that the server refused.
#[derive(Debug, PartialEq)]
pub(super) struct Refusal {
    pub code: u16,
    /// The line of the client's input on which the statement begins.
    pub line: u64,
    pub message: String,
}

impl Refusal {
    /// Parses text that begins with `ERROR 1146 (42S02) at line 3: `.
    pub fn parse(text: &str) -> Option<Refusal> {
        let (head, message) = text.strip_prefix("ERROR ")?.split_once(": ")?;
        let code = head.split(' ').next()?.parse().ok()?;
        let line = head.split_once(" at line ")?.1.parse().ok()?;
        Some(Refusal { code, line, message: sanitize_server_message(message) })
    }

    fn advice(&self, origin: Origin, has_no_break_space: bool) -> Option<&'static str> {
        if self.code == SYNTAX_ERROR && has_no_break_space {
            return Some(NO_BREAK_SPACE_ADVICE);
        }
        let table: &[(&[u16], &str)] =
            if origin == Origin::Dump { &DUMP_ADVICE } else { &SOURCE_ADVICE };
        table.iter().find(|(codes, _)| codes.contains(&self.code)).map(|(_, advice)| *advice)
    }
}

/// Adds the advice to an error that quotes the client.
pub(super) fn with_advice(error: Error, origin: Origin) -> Error {
    let refusal = error.message.find("ERROR ").and_then(|at| Refusal::parse(&error.message[at..]));
    match refusal
        .and_then(|refusal| refusal.advice(origin, refusal.message.contains(NO_BREAK_SPACE)))
    {
        Some(advice) => error.with_hint(advice),
        None => error,
    }
}

/// A statement that the server refused in a trial, with what the filter knows about it.
pub(super) struct Obstacle {
    /// What the statement defines, such as "table orders".
    pub object: Option<String>,
    pub has_no_break_space: bool,
    pub refusal: Refusal,
}

impl Obstacle {
    pub fn to_check(&self, node: &Node, origin: Origin) -> MigrationCheck {
        let Refusal { code, line, message } = &self.refusal;
        let subject = match (&self.object, origin) {
            (Some(object), Origin::Source) => format!("the {object}"),
            (Some(object), Origin::Dump) => format!("the {object} in line {line}"),
            (None, Origin::Source) => "a statement".into(),
            (None, Origin::Dump) => format!("the statement in line {line}"),
        };
        let general = match origin {
            Origin::Dump => "change or delete this statement in the dump",
            Origin::Source => {
                "change or drop it at the source, or create a cluster with the source's version"
            }
        };
        let mut fix =
            self.refusal.advice(origin, self.has_no_break_space).unwrap_or(general).to_string();
        if *code == ROW_TOO_LARGE {
            let settings = ActionKind::ChangeSettings.on(&node.plan.cluster_name);
            let command = settings.with_args("--set innodb_strict_mode=off").command;
            fix += &format!("; if the old server ran without strict mode, run: {command}");
        }
        let detail = format!("the cluster refuses {subject}: {message} (error {code})");
        MigrationCheck::stop(DEFINITIONS_CHECK, Sensitive(detail).to_string(), &fix)
    }
}
