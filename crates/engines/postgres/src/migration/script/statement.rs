//! Classifies a dump's statement by its keywords, and decides whether to run, skip or only try it.
//!
//! An index is the position of a token. `words` are keywords, separated by spaces, in any case.

pub(super) mod accounts;

use crate::console::Splitter;
use mainstay_model::error::sanitize;
use std::ops::Range;
use tokio_postgres::error::SqlState;

const ACCOUNTS_REASON: &str = "a dump does not change or drop the cluster's own roles";
const REPLICATION_REASON: &str = "publications and subscriptions are not copied";
const SERVER_REASON: &str = "it is about the old server";
pub(super) const DATABASE_REASON: &str = "the dump goes into the cluster's database";
pub(super) const STATISTICS_REASON: &str = "the statistics are computed again";
const TIMESCALE_REASON: &str = "TimescaleDB keeps its own catalogue";
const CRON_REASON: &str = "pg_cron's log of past runs is not copied";

/// How many tokens of an `INSERT` are kept, and of another statement. A token takes more memory than
/// its text, and only rows and lists of values make a statement longer than this.
const MAX_INSERT_TOKENS: usize = 1_000;
const MAX_TOKENS: usize = 1_000_000;

/// The beginnings of the statements that are never sent, grouped by the reason.
const SKIPPED: [(&str, &[&str]); 3] = [
    (ACCOUNTS_REASON, &["GRANT", "REVOKE", "REASSIGN OWNED", "DROP OWNED"]),
    (SERVER_REASON, &["SECURITY LABEL", "ALTER SYSTEM"]),
    (DATABASE_REASON, &["CREATE DATABASE", "DROP DATABASE"]),
];
/// The kinds of objects about which no statement is sent, grouped by the reason.
const SKIPPED_KINDS: [(&str, &[&str]); 3] = [
    (ACCOUNTS_REASON, &["ROLE", "USER", "GROUP"]),
    (REPLICATION_REASON, &["PUBLICATION", "SUBSCRIPTION"]),
    (SERVER_REASON, &["TABLESPACE"]),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DumpAction {
    Run,
    /// The statement is left out for this reason.
    Skip(&'static str),
    /// The statement runs, and this error only leads to a note.
    Try(ToleratedError),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ToleratedError {
    /// The statement needs a superuser, or a feature that this server lacks.
    Unavailable,
    /// The object belongs to an extension, and only a superuser may change it.
    Foreign,
    /// The object to drop does not exist, as with `pg_dump --clean`.
    Missing,
    /// The object exists already, as every database has it.
    Exists,
    /// The statement is about rights, and may name anything of the old server.
    Any,
}

impl ToleratedError {
    pub fn covers(self, code: &SqlState) -> bool {
        use SqlState as S;
        match self {
            ToleratedError::Unavailable => [
                S::INSUFFICIENT_PRIVILEGE,
                S::FEATURE_NOT_SUPPORTED,
                S::UNDEFINED_FILE,
                S::UNDEFINED_OBJECT,
            ]
            .contains(code),
            ToleratedError::Any => true,
            ToleratedError::Foreign => *code == S::INSUFFICIENT_PRIVILEGE,
            ToleratedError::Missing => [
                S::UNDEFINED_TABLE,
                S::UNDEFINED_OBJECT,
                S::UNDEFINED_FUNCTION,
                S::INVALID_SCHEMA_NAME,
            ]
            .contains(code),
            ToleratedError::Exists => [S::DUPLICATE_SCHEMA, S::DUPLICATE_OBJECT].contains(code),
        }
    }
}

pub(crate) struct Statement {
    pub text: String,
    /// A very long statement has only its first tokens here.
    tokens: Vec<Range<usize>>,
}

impl Statement {
    pub fn new(text: String, splitter: &Splitter) -> Statement {
        let verb = splitter.tokens(&text).next().map_or("", |range| &text[range]);
        let max_tokens =
            if verb.eq_ignore_ascii_case("INSERT") { MAX_INSERT_TOKENS } else { MAX_TOKENS };
        let tokens = splitter.tokens(&text).take(max_tokens).collect();
        Statement { text, tokens }
    }

    /// Returns the token at this index, or an empty text beyond the end.
    fn token(&self, index: usize) -> &str {
        self.tokens.get(index).map_or("", |range| &self.text[range.clone()])
    }

    /// Returns the token as the server reads a name or a plain string.
    pub fn value(&self, index: usize) -> String {
        let token = self.token(index);
        let inner = |quote: &str| {
            Some(token.strip_prefix(quote)?.strip_suffix(quote)?.replace(&quote.repeat(2), quote))
        };
        inner("\"").or_else(|| inner("'")).unwrap_or_else(|| token.to_ascii_lowercase())
    }

    /// Returns the index after `words`, if the tokens at `index` are those words.
    fn index_after(&self, index: usize, words: &str) -> Option<usize> {
        words.split(' ').try_fold(index, |index, word| {
            self.token(index).eq_ignore_ascii_case(word).then_some(index + 1)
        })
    }

    /// Returns the index after `words` if they are at `index`, and otherwise `index`.
    fn skip_optional(&self, index: usize, words: &str) -> usize {
        self.index_after(index, words).unwrap_or(index)
    }

    pub fn starts_with_words(&self, words: &str) -> bool {
        self.index_after(0, words).is_some()
    }

    pub fn starts_any(&self, alternatives: &[&str]) -> bool {
        alternatives.iter().any(|words| self.starts_with_words(words))
    }

    /// Returns the index of the name, if the statement creates, alters, comments on or drops an
    /// object of this kind.
    fn name_index(&self, kind: &str) -> Option<usize> {
        self.index_after(
            ["CREATE", "ALTER", "DROP", "COMMENT ON"]
                .iter()
                .find_map(|verb| self.index_after(0, verb))?,
            kind,
        )
    }

    /// Returns each index outside of parentheses at which these words begin.
    fn indexes_of(&self, words: &'static str) -> impl Iterator<Item = usize> {
        let mut depth = 0i64;
        (0..self.tokens.len()).filter(move |&index| {
            depth += i64::from(self.token(index) == "(") - i64::from(self.token(index) == ")");
            depth == 0
                && self.index_after(index, words).is_some()
                && (index == 0 || self.token(index - 1) != ".")
        })
    }

    fn has_words(&self, words: &'static str) -> bool {
        self.indexes_of(words).next().is_some()
    }

    /// Returns the name at this index with its schema, as it is written.
    fn qualified_name_at(&self, index: usize) -> Option<&str> {
        let last = (index..).step_by(2).find(|index| self.token(index + 1) != ".")?;
        Some(&self.text[self.tokens.get(index)?.start..self.tokens.get(last)?.end])
    }

    /// Returns the text with `words` in place of each range of tokens. The ranges must be in order.
    pub fn replace_tokens(&self, ranges: &[Range<usize>], words: &str) -> String {
        let mut text = self.text.clone();
        for range in ranges.iter().rev() {
            text.replace_range(
                self.tokens[range.start].start..self.tokens[range.end - 1].end,
                words,
            );
        }
        text
    }

    /// Returns the start of the statement for messages, up to the first string, which may be a
    /// password, or up to the values of its rows.
    pub fn heading(&self) -> String {
        let is_value = |index: usize| {
            self.token(index).ends_with(['\'', '$'])
                || self.token(index - 1).eq_ignore_ascii_case("VALUES")
        };
        let end =
            (1..self.tokens.len()).find(|&index| is_value(index)).unwrap_or(self.tokens.len());
        let Some(last) = end.checked_sub(1) else { return String::new() };
        let words: Vec<&str> = self.text[self.tokens[0].start..self.tokens[last].end]
            .split_whitespace()
            .take(40)
            .collect();
        sanitize(&(words.join(" ") + if end < self.tokens.len() { " …" } else { "" }))
    }

    /// Decides what to do with the statement. The first matching rule applies.
    /// `is_before_first_create` is true in the part in which `pg_dump --clean` drops objects.
    pub fn action(&self, is_before_first_create: bool) -> DumpAction {
        let is_about = |kinds: &[&str]| kinds.iter().any(|kind| self.name_index(kind).is_some());
        let only_drops =
            self.starts_with_words("ALTER") && self.has_words("DROP") && !self.has_words(",")
                || is_before_first_create && self.calls("lo_unlink");
        let languages =
            ["CREATE LANGUAGE", "CREATE PROCEDURAL LANGUAGE", "CREATE TRUSTED PROCEDURAL LANGUAGE"];
        let is_on_server =
            ["TABLESPACE", "PARAMETER", "LANGUAGE"].iter().any(|kind| self.is_on(kind))
                || self.is_grant_or_revoke() && self.has_words("pg_catalog");
        match self.reason_to_skip() {
            _ if is_on_server => DumpAction::Skip(SERVER_REASON),
            _ if self.is_user_mapping() || self.changes_privileges() => {
                DumpAction::Try(ToleratedError::Any)
            }
            Some(reason) => DumpAction::Skip(reason),
            None if is_about(&["EXTENSION", "EVENT TRIGGER", "DATABASE"])
                || self.starts_with_words("SET") =>
            {
                DumpAction::Try(ToleratedError::Unavailable)
            }
            None if self.starts_with_words("DROP") || only_drops => {
                DumpAction::Try(ToleratedError::Missing)
            }
            // A longer `CREATE SCHEMA` may create other objects too, which must not be skipped.
            None if self.starts_with_words("CREATE SCHEMA") && self.tokens.len() <= 5
                || self.starts_any(&languages) =>
            {
                DumpAction::Try(ToleratedError::Exists)
            }
            None if self.starts_with_words("COMMENT") || self.calls("setval") => {
                DumpAction::Try(ToleratedError::Foreign)
            }
            None => DumpAction::Run,
        }
    }

    /// Returns why the statement is never sent, or `None` if it is sent.
    fn reason_to_skip(&self) -> Option<&'static str> {
        let listed = SKIPPED.iter().find(|(_, starts)| self.starts_any(starts));
        let by_kind = || {
            SKIPPED_KINDS
                .iter()
                .find(|(_, kinds)| kinds.iter().any(|kind| self.name_index(kind).is_some()))
        };
        let setting = self.setting();
        let sets_other_than = |name: &str, usual: &str| {
            setting.as_ref().is_some_and(|(set, value)| set == name && value != usual)
        };
        let statistics = [
            "pg_restore_relation_stats",
            "pg_restore_attribute_stats",
            "pg_restore_extended_stats",
        ];
        match listed.or_else(by_kind) {
            Some((reason, _)) => Some(reason),
            None if sets_other_than("default_tablespace", "") => Some(SERVER_REASON),
            None if self.starts_with_words("ALTER DATABASE") && !self.sets_copied_setting() => {
                Some(DATABASE_REASON)
            }
            None if statistics.iter().any(|function| self.calls(function)) => {
                Some(STATISTICS_REASON)
            }
            None if self.touches_timescale_catalogue() => Some(TIMESCALE_REASON),
            None if self.touches_schema("cron") => Some(CRON_REASON),
            None => None,
        }
    }

    /// Whether the statement ends with `OWNER TO` and a name, and does nothing else.
    fn only_changes_owner(&self) -> bool {
        self.starts_with_words("ALTER")
            && self.indexes_of("OWNER TO").any(|index| index + 3 == self.tokens.len())
            && !self.has_words(",")
            && !self.has_words("RENAME")
    }

    /// Whether an `ALTER DATABASE` stores a setting that is copied. A source is read-only during
    /// its migration, but its copy must not be. [`REPLICATION_ROLE`] is left out too, so that it
    /// does not outlast the load.
    fn sets_copied_setting(&self) -> bool {
        const NOT_KEPT: [&str; 5] = [
            "tablespace",
            "default_tablespace",
            "role",
            "default_transaction_read_only",
            REPLICATION_ROLE,
        ];
        self.index_after(3, "SET").is_some_and(|index| {
            !NOT_KEPT.contains(&self.value(index).to_ascii_lowercase().as_str())
        })
    }

    /// Returns the index of the first argument in `SELECT function(…)`.
    fn arguments_index(&self, function: &str) -> Option<usize> {
        let index = self.skip_optional(self.index_after(0, "SELECT")?, "* FROM");
        self.index_after(
            self.index_after(self.skip_optional(index, "pg_catalog ."), function)?,
            "(",
        )
    }

    fn calls(&self, function: &str) -> bool {
        self.arguments_index(function).is_some()
    }

    fn touches_timescale_catalogue(&self) -> bool {
        let name = self
            .target_index()
            .or_else(|| self.arguments_index("setval"))
            .map(|index| self.value(index));
        let is_internal =
            name.is_some_and(|name| name.trim_start_matches('"').starts_with("_timescaledb_"));
        is_internal
            || self.calls("timescaledb_pre_restore")
            || self.calls("timescaledb_post_restore")
    }

    /// Whether the statement writes to a table of this schema, or sets one of its sequences.
    fn touches_schema(&self, schema: &str) -> bool {
        let is_table = |index: usize| self.value(index) == schema && self.token(index + 1) == ".";
        let is_sequence = |index: usize| self.value(index).starts_with(&format!("{schema}."));
        self.target_index().is_some_and(is_table)
            || self.arguments_index("setval").is_some_and(is_sequence)
    }

    /// Whether the statement is a `SELECT` that begins with a call of a function in this schema.
    pub fn calls_in_schema(&self, schema: &str) -> bool {
        self.starts_with_words("SELECT")
            && self.value(1) == schema
            && self.token(2) == "."
            && self.token(4) == "("
    }

    /// Returns the same statement for the table `other`, if it writes to this one.
    pub fn writing_to(&self, schema: &str, table: &str, other: &str) -> Option<Statement> {
        let index = self.target_index()?;
        let name = index..index + 3;
        let is_table = self.value(index) == schema
            && self.token(index + 1) == "."
            && self.value(index + 2) == table;
        is_table.then(|| Statement::new(self.replace_tokens(&[name], other), &Splitter::default()))
    }

    /// Whether the statement only writes rows or large objects, or computes from them.
    pub fn needs_rows(&self) -> bool {
        self.target_index().is_some() || self.calls("lowrite") || self.starts_with_words("REFRESH")
    }

    /// Whether a no-break space is outside of the statement's strings and quoted names.
    pub fn has_no_break_space(&self) -> bool {
        let gaps = self.tokens.windows(2).map(|pair| &self.text[pair[0].end..pair[1].start]);
        let code = gaps.filter(|gap| !gap.contains("--") && !gap.contains("/*"));
        let spaces = ['\u{a0}', '\u{2007}', '\u{202f}'];
        // The body of a routine is code too.
        let bodies = (0..self.tokens.len())
            .map(|index| self.token(index))
            .filter(|token| token.starts_with('$'));
        code.chain(bodies).any(|text| text.contains(spaces))
    }

    /// Returns the name of the object that the statement creates, without its schema.
    pub fn created_name(&self) -> Option<String> {
        const KINDS: [&str; 12] = [
            "TABLE",
            "VIEW",
            "FUNCTION",
            "PROCEDURE",
            "AGGREGATE",
            "TYPE",
            "DOMAIN",
            "SEQUENCE",
            "SERVER",
            "SCHEMA",
            "INDEX",
            "TRIGGER",
        ];
        let start = self.index_after(0, "CREATE")?;
        // Up to three words, such as `OR REPLACE` or `UNIQUE`, may come before the kind.
        let name = (start..start + 4)
            .find_map(|index| KINDS.iter().find_map(|kind| self.index_after(index, kind)))?;
        let name = self.skip_optional(name, "IF NOT EXISTS");
        Some(self.value(if self.token(name + 1) == "." { name + 2 } else { name }))
    }

    /// Returns the name of the setting that begins at `index`, which may have dots, and the index
    /// of its first value.
    fn setting_at(&self, index: usize) -> Option<(String, usize)> {
        let last = (index..).step_by(2).find(|index| self.token(index + 1) != ".")?;
        let name = (index..=last).map(|index| self.value(index)).collect();
        let value = self.index_after(last + 1, "=").or_else(|| self.index_after(last + 1, "TO"))?;
        Some((name, value))
    }

    /// Returns the names of the settings that the statement stores for a routine or the database.
    pub fn stored_settings(&self) -> Vec<String> {
        let kinds = [
            "CREATE FUNCTION",
            "CREATE PROCEDURE",
            "CREATE OR REPLACE",
            "ALTER FUNCTION",
            "ALTER PROCEDURE",
            "ALTER ROUTINE",
            "ALTER DATABASE",
        ];
        if !self.starts_any(&kinds) {
            return vec![];
        }
        self.indexes_of("SET")
            .filter_map(|index| self.setting_at(index + 1))
            .map(|(name, _)| name)
            .collect()
    }

    /// Whether the statement creates a chunk, or guards or registers a hypertable.
    pub fn involves_hypertable(&self) -> bool {
        self.starts_with_words("CREATE TABLE") && self.value(2) == "_timescaledb_internal"
            || self.starts_with_words("CREATE TRIGGER") && self.value(2) == "ts_insert_blocker"
            || self.starts_with_words("INSERT") && self.writes_hypertable_catalogue()
    }

    pub fn writes_hypertable_catalogue(&self) -> bool {
        self.target_index().is_some_and(|index| {
            self.value(index) == "_timescaledb_catalog" && self.value(index + 2) == "hypertable"
        })
    }

    /// Returns the name and the first value of a `SET`.
    pub fn setting(&self) -> Option<(String, String)> {
        let index =
            self.skip_optional(self.skip_optional(self.index_after(0, "SET")?, "SESSION"), "LOCAL");
        if let Some(value) = self.index_after(index, "NAMES") {
            return Some(("client_encoding".into(), self.value(value)));
        }
        let value =
            self.index_after(index + 1, "=").or_else(|| self.index_after(index + 1, "TO"))?;
        Some((self.value(index), self.value(value)))
    }

    pub fn is_copy_from_stdin(&self) -> bool {
        self.starts_with_words("COPY") && self.has_words("FROM STDIN")
    }

    /// Returns the index of the table's name in an `INSERT`, `COPY`, `UPDATE` or `DELETE`.
    fn target_index(&self) -> Option<usize> {
        let index = ["INSERT INTO", "COPY", "UPDATE", "DELETE FROM"]
            .iter()
            .find_map(|verb| self.index_after(0, verb))?;
        Some(self.skip_optional(index, "ONLY"))
    }

    /// Returns the table whose rows the statement writes.
    pub fn written_table(&self) -> Option<&str> {
        self.qualified_name_at(self.target_index()?)
    }

    /// Whether the statement writes a text that has a line end.
    pub fn writes_line_end(&self, splitter: &Splitter) -> bool {
        self.target_index().is_some()
            && splitter.tokens(&self.text).any(|range| self.text[range].contains('\n'))
    }

    /// Parses `DISABLE TRIGGER ALL` or `ENABLE TRIGGER ALL`. Returns the table, whether the
    /// triggers are disabled, and the same statement with `TRIGGER USER`.
    pub fn parse_trigger_all(&self) -> Option<(&str, bool, String)> {
        let table = self.qualified_name_at(self.skip_optional(
            self.skip_optional(self.index_after(0, "ALTER TABLE")?, "IF EXISTS"),
            "ONLY",
        ))?;
        let trigger_index = self.indexes_of("TRIGGER ALL").last()?;
        let is_disabled = self.value(trigger_index - 1) == "disable";
        let word_all = trigger_index + 1..trigger_index + 2;
        Some((table, is_disabled, self.replace_tokens(&[word_all], "USER")))
    }

    /// Returns the name and the schema of the extension that the statement creates.
    pub fn extension(&self) -> Option<(String, Option<String>)> {
        let index = self.skip_optional(self.index_after(0, "CREATE EXTENSION")?, "IF NOT EXISTS");
        Some((
            self.value(index),
            self.indexes_of("SCHEMA").last().map(|index| self.value(index + 1)),
        ))
    }

    /// Returns the text for the cluster, if the statement names the old database.
    pub fn rewrite_for_cluster(&self, database: &str) -> Option<String> {
        let index = self.name_index("DATABASE")?;
        let range = index..index + 1;
        (index < self.tokens.len()).then(|| self.replace_tokens(&[range], database))
    }

    /// Returns the `SET` clauses of the routine that the statement creates, each with the setting's
    /// name and its range of tokens.
    pub fn routine_settings(&self) -> Vec<(String, Range<usize>)> {
        let kind = self
            .index_after(0, "CREATE")
            .map(|index| self.value(self.skip_optional(index, "OR REPLACE")));
        if !matches!(kind.as_deref(), Some("function" | "procedure")) {
            return vec![];
        }
        let body = self.indexes_of("BEGIN ATOMIC").next().unwrap_or(self.tokens.len());
        // A clause is `SET name TO value, value, …`, so its first value is at `index + 3`. A
        // negative number is two tokens.
        let clause = |index: usize| {
            let last = (index + 3..).step_by(2).find(|index| self.token(index + 1) != ",")?;
            let last = if self.token(last) == "-" { last + 1 } else { last };
            (last < body).then(|| (self.value(index + 1), index..last + 1))
        };
        let mut clauses: Vec<_> = self.indexes_of("SET").filter_map(clause).collect();
        // A `SET` inside another clause is a name or a value, and no clause of its own.
        clauses.dedup_by(|next, before| next.1.start < before.1.end);
        clauses
    }
}

/// The setting whose value `replica` turns off ordinary triggers and the checks of foreign keys.
pub(crate) const REPLICATION_ROLE: &str = "session_replication_role";

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_testkit::next_seed;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    fn read(text: &str) -> Statement {
        Statement::new(text.into(), &Splitter::default())
    }

    #[test]
    fn statements_about_rights_are_tried_and_no_others() {
        for tried in [
            "ALTER TABLE public.rename OWNER TO app;",
            "/* for reports */ GRANT SELECT ON language TO reader;",
            "ALTER DEFAULT PRIVILEGES FOR ROLE app GRANT SELECT ON TABLES TO reader;",
        ] {
            assert_eq!(read(tried).action(false), DumpAction::Try(ToleratedError::Any), "{tried}");
        }
        assert_eq!(read("DROP ROLE shop;").action(false), DumpAction::Skip(ACCOUNTS_REASON));
        for run in [
            "ALTER TABLE public.a ADD CONSTRAINT c CHECK (t <> ' OWNER TO app');",
            "ALTER TABLE a RENAME COLUMN OWNER TO keeper;",
            "ALTER TABLE a ADD n int, OWNER TO app;",
            "ALTER TABLE a DROP n, ADD m int;",
            "CREATE TABLE public.grant_log (id int);",
            "SELECT pg_catalog.set_config('search_path', '', false);",
        ] {
            assert_eq!(read(run).action(false), DumpAction::Run, "{run}");
        }
    }

    #[test]
    fn rows_follow_a_copy_from_the_input_only() {
        assert!(read("COPY public.a (id, \"from\") FROM stdin;").is_copy_from_stdin());
        assert!(read("copy a from STDIN (FORMAT csv);").is_copy_from_stdin());
        assert!(!read("COPY public.a TO stdout;").is_copy_from_stdin());
        assert!(!read("COPY (SELECT * FROM stdin) TO 'a';").is_copy_from_stdin());
    }

    #[test]
    fn a_heading_has_no_password() {
        assert_eq!(
            read("CREATE ROLE a\n  PASSWORD 'secret';").heading(),
            "CREATE ROLE a PASSWORD …"
        );
    }

    #[test]
    fn no_order_of_words_panics() {
        let words: Vec<&str> =
            "CREATE ALTER TABLE FUNCTION SET TO , . ( ) - TRIGGER ALL DATABASE SCHEMA AUTHORIZATION COPY ON OWNER GRANTED BY IN ROLE é ' \" $$ /* --"
                .split(' ')
                .collect();
        let mut random = StdRng::seed_from_u64(next_seed());
        for _ in 0..20_000 {
            let start = [
                "",
                "CREATE FUNCTION",
                "ALTER TABLE",
                "ALTER DATABASE",
                "CREATE SCHEMA",
                "GRANT",
                "CREATE ROLE",
            ][random.random_range(0..7)];
            let rest: Vec<&str> = (0..random.random_range(0..9))
                .map(|_| words[random.random_range(0..words.len())])
                .collect();
            let statement = read(&format!("{start} {}", rest.join(" ")));
            let clauses: Vec<_> =
                statement.routine_settings().into_iter().map(|(_, clause)| clause).collect();
            assert!(statement.replace_tokens(&clauses, "").len() <= statement.text.len());
            let roles: Vec<_> = statement
                .role_tokens()
                .iter()
                .map(|token| (token.index, "r".to_string()))
                .collect();
            drop((
                statement.with_roles(&roles, "d"),
                statement.memberships_of_definition(),
                statement.stored_settings(),
                statement.created_name(),
                statement.action(true),
                statement.heading(),
                statement.written_table(),
                statement.parse_trigger_all(),
                statement.rewrite_for_cluster("d"),
            ));
        }
    }
}
