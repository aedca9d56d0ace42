//! Edits `CREATE` and `ALTER` statements so that the cluster's user can run them, and the cluster
//! can replicate the result.

use super::statement::{Statement, Token};
use crate::dialect::Vendor;
use std::ops::Range;

const OBJECT_KINDS: [&str; 13] = [
    "DATABASE",
    "EVENT",
    "FUNCTION",
    "INDEX",
    "PACKAGE",
    "PROCEDURE",
    "ROLE",
    "SCHEMA",
    "SEQUENCE",
    "TABLE",
    "TRIGGER",
    "USER",
    "VIEW",
];
/// The storage engines that store rows in their own files, and that InnoDB can replace.
pub(super) const CONVERTIBLE_ENGINES: [&str; 4] = ["MyISAM", "Aria", "ARCHIVE", "CSV"];
const SEQUENCE_FUNCTIONS: [&str; 3] = ["nextval", "lastval", "setval"];
/// The keywords that a table's name follows.
const BEFORE_A_TABLE: [&str; 8] =
    ["FROM", "JOIN", "STRAIGHT_JOIN", "INTO", "UPDATE", "TABLE", "VIEW", "REFERENCES"];

/// Returns the index of the token that says what a statement creates, alters or drops.
pub(super) fn object_kind_index(statement: &Statement<'_>) -> Option<usize> {
    if !statement.token(0).is_any(&["CREATE", "ALTER", "DROP"]) {
        return None;
    }
    let from = definer_tokens(statement).map_or(1, |account| account.end);
    (from..)
        .find(|at| !is_before_kind(statement.token(*at)))
        .filter(|at| statement.token(*at).is_any(&OBJECT_KINDS))
}

/// Whether the token can stand between the verb and the kind of object, like `OR REPLACE` in
/// `CREATE OR REPLACE VIEW`.
fn is_before_kind(token: Token<'_>) -> bool {
    token.is_any(&[
        "OR",
        "REPLACE",
        "TEMPORARY",
        "UNIQUE",
        "AGGREGATE",
        "ONLINE",
        "IGNORE",
        "(",
        ")",
    ]) || token.is_any(&[
        "ALGORITHM",
        "=",
        "UNDEFINED",
        "MERGE",
        "TEMPTABLE",
        "SQL",
        "SECURITY",
        "DEFINER",
        "INVOKER",
    ])
}

/// Whether a `;` ends the statement, because it has no body with statements of its own.
pub(super) fn has_no_body(statement: &Statement<'_>) -> bool {
    let verb = statement.token(0);
    verb.is_any(&[
        "SET", "USE", "DROP", "GRANT", "REVOKE", "FLUSH", "CHANGE", "START", "STOP", "RESET",
        "RENAME", "COMMIT", "LOCK", "UNLOCK",
    ]) || verb.is_any(&["INSERT", "REPLACE", "UPDATE", "DELETE"])
        || object_kind_index(statement).is_some_and(|at| {
            !statement.token(at).is_any(&["EVENT", "FUNCTION", "PACKAGE", "PROCEDURE", "TRIGGER"])
        })
}

/// Returns the tokens of the account after `DEFINER =`: a name, with a host unless it is a role. An
/// unquoted host may contain dots.
pub(super) fn definer_tokens(statement: &Statement<'_>) -> Option<Range<usize>> {
    let head =
        statement.tokens.iter().take(8).take_while(|token| !token.is_any(&OBJECT_KINDS)).count();
    let name = (1..head).find(|at| statement.has_words_at(*at, &["DEFINER", "="]))? + 2;
    if !statement.has_words_at(name + 1, &["@"]) {
        return Some(name..name + 1);
    }
    let mut end = name + 3;
    while statement.token(end).is_any(&[".", "-"]) {
        end += 2;
    }
    Some(name..end)
}

/// Gives an enabled event the status `DISABLE ON REPLICA`, because it would change the data while
/// that is loaded and compared. The cluster enables such events afterwards. Returns whether the
/// event had that status already. `replica` is the vendor's keyword: `REPLICA` or `SLAVE`.
pub(super) fn disable_event(statement: &mut Statement<'_>, replica: &str) -> bool {
    let Some(schedule) = statement.position(&["ON", "SCHEDULE"]) else { return false };
    let is_after_schedule = |at: &usize| {
        *at > schedule && statement.token(*at).is_any(&["ENABLE", "DISABLE", "COMMENT", "DO"])
    };
    let Some(at) = statement.top_level_indexes().into_iter().find(is_after_schedule) else {
        return false;
    };
    let disabled = format!("DISABLE ON {replica}");
    let was_disabled = statement.has_words_at(at, &["DISABLE", "ON"]);
    if was_disabled {
        statement.replace(at + 2..at + 3, replica);
    } else if statement.has_words_at(at, &["ENABLE"]) {
        statement.replace(at..at + 1, &disabled);
    } else if !statement.has_words_at(at, &["DISABLE"]) {
        statement.insert(at, &disabled);
    }
    was_disabled
}

/// Converts a table to InnoDB, and removes the options that InnoDB refuses. Returns whether it had
/// another engine.
pub(super) fn convert_to_innodb(statement: &mut Statement<'_>, vendor: Vendor) -> bool {
    // `options` are the indexes of the tokens that may begin an option: those outside of
    // parentheses, and all from `PARTITION BY` on, as each partition can name an engine. They end
    // at a `SELECT`.
    let mut options = statement.top_level_indexes();
    options.truncate(
        options.iter().position(|at| statement.token(*at).is("SELECT")).unwrap_or(options.len()),
    );
    if let Some(partitions) =
        options.iter().copied().find(|at| statement.has_words_at(*at, &["PARTITION", "BY"]))
    {
        options.retain(|at| *at < partitions);
        options.extend(
            (partitions..statement.tokens.len())
                .take_while(|at| !statement.token(*at).is("SELECT")),
        );
    }
    // Returns the index of an option's value. The `=` before it is optional.
    let value = |at: usize| at + 1 + usize::from(statement.has_words_at(at + 1, &["="]));
    let has_option = |at: usize, name: &str, values: &[&str]| {
        statement.token(at).is(name) && statement.token(value(at)).names_any(values)
    };
    // MariaDB converts tables only for Galera, which refuses `MEMORY` tables too.
    let memory: &[&str] = if vendor == Vendor::MariaDb { &["MEMORY", "HEAP"] } else { &[] };
    let convertible = [&CONVERTIBLE_ENGINES[..], memory].concat();
    let engines: Vec<usize> = options
        .iter()
        .filter(|at| has_option(**at, "ENGINE", &convertible))
        .map(|at| value(*at))
        .collect();
    let is_refused = |at: &usize| {
        has_option(*at, "ROW_FORMAT", &["FIXED", "PAGE"])
            || has_option(*at, "PAGE_CHECKSUM", &["0", "1"])
            || has_option(*at, "TRANSACTIONAL", &["0", "1"])
    };
    let refused: Vec<Range<usize>> =
        options.into_iter().filter(is_refused).map(|at| at..value(at) + 1).collect();
    if engines.is_empty() {
        return false;
    }
    for at in engines {
        statement.replace(at..at + 1, "InnoDB");
    }
    for option in refused {
        let has_comma = statement.has_words_at(option.start - 1, &[","]);
        statement.replace(option.start - usize::from(has_comma)..option.end, "");
    }
    true
}

/// Returns the indexes of the database tokens in `nextval(database.sequence)`.
pub(super) fn databases_of_sequences(statement: &Statement<'_>) -> Vec<usize> {
    let is_call = |at: usize| {
        statement.token(at - 2).is_any(&SEQUENCE_FUNCTIONS)
            && statement.has_words_at(at - 1, &["("])
    };
    (2..statement.tokens.len())
        .filter(|at| {
            statement.has_words_at(at + 1, &["."])
                && (is_call(*at) || statement.has_words_at(at - 2, &["VALUE", "FOR"]))
        })
        .collect()
}

/// Returns the indexes of the tokens where this name is certainly a database, and not a table or an
/// alias.
pub(super) fn database_qualifiers(statement: &Statement<'_>, database: &str) -> Vec<usize> {
    let trigger_head = statement.position(&["FOR", "EACH", "ROW"]).unwrap_or(0);
    let is_database = |at: &usize| {
        let before = statement.tokens[..*at].iter().rev().find(|token| !token.is("("));
        let is_table = before.is_some_and(|word| word.is_any(&BEFORE_A_TABLE))
            && !is_in_function(statement, *at);
        // The name is a database before a table, in the head of a trigger, in `name.table.column`,
        // and in `name.function(`.
        is_table || *at < trigger_head || statement.token(at + 3).is_any(&[".", "("])
    };
    let is_named = |at: &usize| {
        statement.has_words_at(at + 1, &["."])
            && !statement.has_words_at(at - 1, &["."])
            && statement.token(*at).value() == database
    };
    (1..statement.tokens.len()).filter(is_named).filter(is_database).collect()
}

/// Whether the token is inside a function such as `EXTRACT(YEAR FROM t.c)`, whose `FROM` names no
/// table.
fn is_in_function(statement: &Statement<'_>, at: usize) -> bool {
    let mut depth = 0;
    let opens = |at: &usize| {
        depth += i32::from(statement.has_words_at(*at, &[")"]))
            - i32::from(statement.has_words_at(*at, &["("]));
        depth < 0
    };
    (1..at).rev().find(opens).is_some_and(|at| {
        statement.token(at - 1).is_any(&["EXTRACT", "TRIM", "SUBSTRING", "SUBSTR"])
    })
}
