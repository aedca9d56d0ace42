//! Classifies a dump's statement by its keywords, and decides whether to run, skip or only try it.

use crate::console::Splitter;
use mainstay_model::error::sanitize;
use std::ops::Range;
use tokio_postgres::error::SqlState;

const ACCOUNTS: &str =
    "roles, owners and privileges are not copied; everything belongs to the cluster's user";
const REPLICATION: &str = "publications and subscriptions are not copied";
const SERVER: &str = "it is about the old server";
pub(super) const DATABASE: &str = "the dump goes into the cluster's database";
const STATISTICS: &str = "the statistics are computed again";
const TIMESCALE: &str = "TimescaleDB keeps its own catalogue";

/// How statements begin that are never sent, and why.
const SKIPPED: [(&str, &[&str]); 4] = [
    (ACCOUNTS, &["GRANT", "REVOKE", "ALTER DEFAULT PRIVILEGES", "REASSIGN OWNED", "DROP OWNED"]),
    (
        ACCOUNTS,
        &[
            "SET ROLE",
            "SET LOCAL ROLE",
            "SET SESSION ROLE",
            "SET SESSION AUTHORIZATION",
            "SET LOCAL SESSION AUTHORIZATION",
        ],
    ),
    (SERVER, &["SECURITY LABEL", "ALTER SYSTEM"]),
    (DATABASE, &["CREATE DATABASE", "DROP DATABASE"]),
];
/// The same for all statements about a kind of object.
const SKIPPED_KINDS: [(&str, &[&str]); 3] = [
    (ACCOUNTS, &["ROLE", "USER", "GROUP"]),
    (REPLICATION, &["PUBLICATION", "SUBSCRIPTION"]),
    (SERVER, &["TABLESPACE"]),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DumpAction {
    Run,
    /// With the reason.
    Skip(&'static str),
    /// The load goes on, with a note, if the server refuses it for this reason.
    Try(ToleratedError),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ToleratedError {
    /// Only a superuser may do it, or this server lacks it.
    Unavailable,
    /// The object is an extension's, and only a superuser may change it.
    Foreign,
    /// What is to be dropped is not there, as with `pg_dump --clean`.
    Missing,
    /// Every database has it.
    Exists,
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

pub(super) struct Statement {
    pub text: String,
    tokens: Vec<Range<usize>>,
}

impl Statement {
    pub fn new(text: String, splitter: &Splitter) -> Statement {
        Statement { tokens: splitter.tokens(&text).collect(), text }
    }

    /// Empty beyond the end.
    fn token(&self, at: usize) -> &str {
        self.tokens.get(at).map_or("", |range| &self.text[range.clone()])
    }

    /// The token as the server reads a name or a plain string.
    pub fn value(&self, at: usize) -> String {
        let token = self.token(at);
        let inner = |quote: &str| {
            Some(token.strip_prefix(quote)?.strip_suffix(quote)?.replace(&quote.repeat(2), quote))
        };
        inner("\"").or_else(|| inner("'")).unwrap_or_else(|| token.to_ascii_lowercase())
    }

    /// Where it goes on after these words, if they are at `at`.
    fn after(&self, at: usize, words: &str) -> Option<usize> {
        words
            .split(' ')
            .try_fold(at, |at, word| self.token(at).eq_ignore_ascii_case(word).then_some(at + 1))
    }

    fn skip(&self, at: usize, words: &str) -> usize {
        self.after(at, words).unwrap_or(at)
    }

    pub fn starts(&self, words: &str) -> bool {
        self.after(0, words).is_some()
    }

    fn starts_any(&self, all: &[&str]) -> bool {
        all.iter().any(|words| self.starts(words))
    }

    /// Where the name is in a statement that creates, changes, describes or drops an object of this
    /// kind.
    fn about(&self, kind: &str) -> Option<usize> {
        self.after(
            ["CREATE", "ALTER", "DROP", "COMMENT ON"]
                .iter()
                .find_map(|verb| self.after(0, verb))?,
            kind,
        )
    }

    /// Each place outside of parentheses where these words are.
    fn places(&self, words: &'static str) -> impl Iterator<Item = usize> {
        let mut depth = 0i64;
        (0..self.tokens.len()).filter(move |&at| {
            depth += i64::from(self.token(at) == "(") - i64::from(self.token(at) == ")");
            depth == 0 && self.after(at, words).is_some() && (at == 0 || self.token(at - 1) != ".")
        })
    }

    fn has(&self, words: &'static str) -> bool {
        self.places(words).next().is_some()
    }

    /// A name with its schema, as it is written.
    fn name(&self, at: usize) -> Option<&str> {
        let last = (at..).step_by(2).find(|at| self.token(at + 1) != ".")?;
        Some(&self.text[self.tokens.get(at)?.start..self.tokens.get(last)?.end])
    }

    /// The text with other words in place of some tokens, which are in order.
    pub fn with(&self, places: &[Range<usize>], words: &str) -> String {
        let mut text = self.text.clone();
        for place in places.iter().rev() {
            text.replace_range(
                self.tokens[place.start].start..self.tokens[place.end - 1].end,
                words,
            );
        }
        text
    }

    /// For messages: up to the first string, which may be a password.
    pub fn heading(&self) -> String {
        let end = (1..self.tokens.len())
            .find(|&at| self.token(at).ends_with(['\'', '$']))
            .unwrap_or(self.tokens.len());
        let Some(last) = end.checked_sub(1) else { return String::new() };
        let words: Vec<&str> = self.text[self.tokens[0].start..self.tokens[last].end]
            .split_whitespace()
            .take(40)
            .collect();
        sanitize(&(words.join(" ") + if end < self.tokens.len() { " …" } else { "" }))
    }

    /// `is_first`: the dump has created nothing yet.
    pub fn treat(&self, is_first: bool) -> DumpAction {
        let is_tried = |kinds: &[&str]| kinds.iter().any(|kind| self.about(kind).is_some());
        let only_drops = self.starts("ALTER") && self.has("DROP") && !self.has(",")
            || is_first && self.calls("lo_unlink");
        let languages =
            ["CREATE LANGUAGE", "CREATE PROCEDURAL LANGUAGE", "CREATE TRUSTED PROCEDURAL LANGUAGE"];
        match self.reason_to_skip() {
            Some(why) => DumpAction::Skip(why),
            None if is_tried(&["EXTENSION", "EVENT TRIGGER", "DATABASE"]) || self.starts("SET") => {
                DumpAction::Try(ToleratedError::Unavailable)
            }
            None if self.starts("DROP") || only_drops => DumpAction::Try(ToleratedError::Missing),
            None if self.starts("CREATE SCHEMA") && self.tokens.len() <= 5
                || self.starts_any(&languages) =>
            {
                DumpAction::Try(ToleratedError::Exists)
            }
            None if self.starts("COMMENT") || self.calls("setval") => {
                DumpAction::Try(ToleratedError::Foreign)
            }
            None => DumpAction::Run,
        }
    }

    fn reason_to_skip(&self) -> Option<&'static str> {
        let listed = SKIPPED.iter().find(|(_, starts)| self.starts_any(starts));
        let of_kind = || {
            SKIPPED_KINDS
                .iter()
                .find(|(_, kinds)| kinds.iter().any(|kind| self.about(kind).is_some()))
        };
        let setting = self.setting();
        let is_set = |name: &str, usual: &str| {
            setting.as_ref().is_some_and(|(set, value)| set == name && value != usual)
        };
        let statistics = [
            "pg_restore_relation_stats",
            "pg_restore_attribute_stats",
            "pg_restore_extended_stats",
        ];
        match listed.or_else(of_kind) {
            Some((why, _)) => Some(why),
            None if self.gives_away() => Some(ACCOUNTS),
            None if is_set("default_tablespace", "") => Some(SERVER),
            None if self.starts("ALTER DATABASE") && !self.sets_database() => Some(DATABASE),
            None if statistics.iter().any(|function| self.calls(function)) => Some(STATISTICS),
            None if self.is_of_timescale() => Some(TIMESCALE),
            None => None,
        }
    }

    /// Ends with `OWNER TO` and a name, and does nothing else.
    fn gives_away(&self) -> bool {
        self.starts("ALTER")
            && self.places("OWNER TO").any(|at| at + 3 == self.tokens.len())
            && !self.has(",")
            && !self.has("RENAME")
    }

    /// A source is read-only while it is moved; its copy must not be. Nor may the right to act as a
    /// replica outlast the load.
    fn sets_database(&self) -> bool {
        const NOT_KEPT: [&str; 5] = [
            "tablespace",
            "default_tablespace",
            "role",
            "default_transaction_read_only",
            AS_REPLICA,
        ];
        self.after(3, "SET")
            .is_some_and(|at| !NOT_KEPT.contains(&self.value(at).to_ascii_lowercase().as_str()))
    }

    /// Where the arguments begin in `SELECT function(…)`.
    fn arguments(&self, function: &str) -> Option<usize> {
        let at = self.skip(self.after(0, "SELECT")?, "* FROM");
        self.after(self.after(self.skip(at, "pg_catalog ."), function)?, "(")
    }

    fn calls(&self, function: &str) -> bool {
        self.arguments(function).is_some()
    }

    fn is_of_timescale(&self) -> bool {
        let name = self.target_at().or_else(|| self.arguments("setval")).map(|at| self.value(at));
        let is_own =
            name.is_some_and(|name| name.trim_start_matches('"').starts_with("_timescaledb_"));
        is_own || self.calls("timescaledb_pre_restore") || self.calls("timescaledb_post_restore")
    }

    /// It creates a chunk, or guards or registers a hypertable.
    pub fn shows_hypertable(&self) -> bool {
        self.starts("CREATE TABLE") && self.value(2) == "_timescaledb_internal"
            || self.starts("CREATE TRIGGER") && self.value(2) == "ts_insert_blocker"
            || self.starts("INSERT") && self.lists_hypertables()
    }

    pub fn lists_hypertables(&self) -> bool {
        self.target_at().is_some_and(|at| {
            self.value(at) == "_timescaledb_catalog" && self.value(at + 2) == "hypertable"
        })
    }

    /// The name and the first value of a `SET`.
    pub fn setting(&self) -> Option<(String, String)> {
        let at = self.skip(self.skip(self.after(0, "SET")?, "SESSION"), "LOCAL");
        if let Some(value) = self.after(at, "NAMES") {
            return Some(("client_encoding".into(), self.value(value)));
        }
        let value = self.after(at + 1, "=").or_else(|| self.after(at + 1, "TO"))?;
        Some((self.value(at), self.value(value)))
    }

    pub fn takes_rows(&self) -> bool {
        self.starts("COPY") && self.has("FROM STDIN")
    }

    fn target_at(&self) -> Option<usize> {
        let at = ["INSERT INTO", "COPY", "UPDATE", "DELETE FROM"]
            .iter()
            .find_map(|verb| self.after(0, verb))?;
        Some(self.skip(at, "ONLY"))
    }

    /// The table whose rows it writes.
    pub fn target(&self) -> Option<&str> {
        self.name(self.target_at()?)
    }

    /// It writes a text that has a line end.
    pub fn writes_lines(&self) -> bool {
        self.target_at().is_some() && (0..self.tokens.len()).any(|at| self.token(at).contains('\n'))
    }

    /// For `DISABLE TRIGGER ALL` or `ENABLE TRIGGER ALL`: the table, whether they are disabled, and
    /// the same for its own triggers.
    pub fn all_triggers(&self) -> Option<(&str, bool, String)> {
        let table =
            self.name(self.skip(self.skip(self.after(0, "ALTER TABLE")?, "IF EXISTS"), "ONLY"))?;
        let verb = self.places("TRIGGER ALL").last()?;
        let all = verb + 1..verb + 2;
        Some((table, self.value(verb - 1) == "disable", self.with(&[all], "USER")))
    }

    /// The name and the schema of an extension that it creates.
    pub fn extension(&self) -> Option<(String, Option<String>)> {
        let at = self.skip(self.after(0, "CREATE EXTENSION")?, "IF NOT EXISTS");
        Some((self.value(at), self.places("SCHEMA").last().map(|at| self.value(at + 1))))
    }

    /// A `CREATE POLICY`, with the spaces and capitals of `pg_dump`.
    pub fn policy(&self) -> Option<String> {
        let spelled = |token: &str| {
            if token.starts_with('"') { token.into() } else { token.to_ascii_uppercase() }
        };
        self.starts("CREATE POLICY").then(|| {
            (0..self.tokens.len()).map(|at| spelled(self.token(at))).collect::<Vec<_>>().join(" ")
        })
    }

    /// The text for the cluster, where it names the old database or the owner of a schema.
    pub fn localized(&self, database: &str) -> Option<String> {
        let owner = self
            .starts("CREATE SCHEMA")
            .then(|| self.places("AUTHORIZATION").find(|at| *at > 2))
            .flatten();
        let (at, name) = self
            .about("DATABASE")
            .map(|at| (at, database))
            .or(owner.map(|at| (at + 1, "CURRENT_USER")))?;
        let place = at..at + 1;
        (at < self.tokens.len()).then(|| self.with(&[place], name))
    }

    /// The `SET` clauses of a routine that it creates: the name of the setting, and the tokens of
    /// the clause.
    pub fn routine_settings(&self) -> Vec<(String, Range<usize>)> {
        let kind = self.after(0, "CREATE").map(|at| self.value(self.skip(at, "OR REPLACE")));
        if !matches!(kind.as_deref(), Some("function" | "procedure")) {
            return vec![];
        }
        let body = self.places("BEGIN ATOMIC").next().unwrap_or(self.tokens.len());
        let clause = |at: usize| {
            let last = (at + 3..).step_by(2).find(|at| self.token(at + 1) != ",")?;
            let last = if self.token(last) == "-" { last + 1 } else { last };
            (last < body).then(|| (self.value(at + 1), at..last + 1))
        };
        let mut clauses: Vec<_> = self.places("SET").filter_map(clause).collect();
        clauses.dedup_by(|next, before| next.1.start < before.1.end);
        clauses
    }
}

pub(crate) const AS_REPLICA: &str = "session_replication_role";

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_testkit::next_seed;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    fn read(text: &str) -> Statement {
        Statement::new(text.into(), &Splitter::default())
    }

    #[test]
    fn statements_about_accounts_are_skipped_and_no_others() {
        for skipped in [
            "ALTER TABLE public.rename OWNER TO app;",
            "alter function public.f(integer, text)\r\n owner to \"my app\";",
            "/* for reports */ GRANT SELECT ON TABLE public.a TO reader;",
            "ALTER DEFAULT PRIVILEGES FOR ROLE app GRANT SELECT ON TABLES TO reader;",
            "ALTER USER shop PASSWORD 'other';",
        ] {
            assert_eq!(read(skipped).treat(false), DumpAction::Skip(ACCOUNTS), "{skipped}");
        }
        for run in [
            "ALTER TABLE public.a ADD CONSTRAINT c CHECK (t <> ' OWNER TO app');",
            "ALTER TABLE a RENAME COLUMN OWNER TO keeper;",
            "ALTER TABLE a ADD n int, OWNER TO app;",
            "ALTER TABLE a DROP n, ADD m int;",
            "CREATE TABLE public.grant_log (id int);",
            "SELECT pg_catalog.set_config('search_path', '', false);",
        ] {
            assert_eq!(read(run).treat(false), DumpAction::Run, "{run}");
        }
    }

    #[test]
    fn rows_follow_a_copy_from_the_input_only() {
        assert!(read("COPY public.a (id, \"from\") FROM stdin;").takes_rows());
        assert!(read("copy a from STDIN (FORMAT csv);").takes_rows());
        assert!(!read("COPY public.a TO stdout;").takes_rows());
        assert!(!read("COPY (SELECT * FROM stdin) TO 'a';").takes_rows());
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
            "CREATE ALTER TABLE FUNCTION SET TO , . ( ) - TRIGGER ALL DATABASE SCHEMA AUTHORIZATION COPY é ' \" $$ /* --"
                .split(' ')
                .collect();
        let mut random = StdRng::seed_from_u64(next_seed());
        for _ in 0..20_000 {
            let start = ["", "CREATE FUNCTION", "ALTER TABLE", "ALTER DATABASE", "CREATE SCHEMA"]
                [random.random_range(0..5)];
            let rest: Vec<&str> = (0..random.random_range(0..9))
                .map(|_| words[random.random_range(0..words.len())])
                .collect();
            let statement = read(&format!("{start} {}", rest.join(" ")));
            let clauses: Vec<_> =
                statement.routine_settings().into_iter().map(|(_, clause)| clause).collect();
            assert!(statement.with(&clauses, "").len() <= statement.text.len());
            drop((
                statement.treat(true),
                statement.heading(),
                statement.target(),
                statement.all_triggers(),
                statement.localized("d"),
            ));
        }
    }
}
