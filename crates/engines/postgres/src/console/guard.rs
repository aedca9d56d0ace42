//! Refuses statements that would take the cluster's user or the server out of Mainstay's control,
//! recognised by their keywords. This only gives a better error, which names the `mainstay` command
//! to use: the server's privileges are the security boundary.

use super::split::Splitter;
use crate::access::{ADMIN, REPLICATION};

pub(super) struct SqlGuardContext {
    pub cluster: String,
    pub user: String,
}

const OWN_ACCOUNTS_MESSAGE: &str =
    "Mainstay needs its own accounts to run the cluster; they cannot be changed";

/// Returns the reason why a statement is refused, with the alternative to use.
pub(super) fn refusal_reason(context: &SqlGuardContext, statement: &str) -> Option<String> {
    let words = words(statement);
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let cluster = &context.cluster;
    match words.as_slice() {
        ["alter", "system", ..] => Some(format!(
            "change server settings with `mainstay cluster settings {cluster} --set NAME=VALUE`"
        )),
        ["alter", "role" | "user", name, rest @ ..]
            if is_cluster_user(context, name) && changes_login(rest) =>
        {
            Some(format!(
                "change the password of {} with `mainstay cluster rotate {cluster}`, so that Mainstay knows the new one",
                context.user
            ))
        }
        ["alter" | "drop" | "reassign", "role" | "user" | "group" | "owned", rest @ ..]
            if rest.iter().any(|word| is_mainstay_role(word)) =>
        {
            Some(OWN_ACCOUNTS_MESSAGE.into())
        }
        // Without `ON`, the statement grants or revokes the membership in a role.
        ["grant" | "revoke", rest @ ..]
            if !rest.contains(&"on") && rest.iter().any(|word| is_mainstay_role(word)) =>
        {
            Some(OWN_ACCOUNTS_MESSAGE.into())
        }
        ["set", "session", "authorization", ..] => Some(
            "a terminal always uses the cluster's user; change to one of its roles with SET ROLE"
                .into(),
        ),
        ["set", rest @ ..] if sets_mainstay_role(rest) => {
            Some("Mainstay's own accounts cannot be used here".into())
        }
        ["set", "client_encoding" | "names", ..]
        | ["set", "local" | "session", "client_encoding" | "names", ..] => {
            Some("a terminal always uses UTF-8".into())
        }
        ["copy", rest @ ..] => copy_refusal(rest, cluster),
        ["load", ..] => Some("a terminal cannot load libraries".into()),
        _ => None,
    }
}

/// Whether the statement deletes all rows of a table, or more than that.
pub(super) fn is_destructive(statement: &str) -> bool {
    let words = words(statement);
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match words.as_slice() {
        ["drop", "database" | "schema" | "table" | "owned", ..] | ["truncate", ..] => true,
        ["delete", "from", rest @ ..] => !rest.contains(&"where"),
        _ => false,
    }
}

/// Whether the words after `SET` are `[SESSION | LOCAL] ROLE mainstay…`.
fn sets_mainstay_role(rest: &[&str]) -> bool {
    match rest {
        ["session" | "local", rest @ ..] => sets_mainstay_role(rest),
        ["role", rest @ ..] => rest.iter().any(|word| is_mainstay_role(word)),
        _ => false,
    }
}

/// Refuses a `COPY` that uses a program, a file or standard input. Programs and files would be
/// accessed as the server's operating-system user.
fn copy_refusal(rest: &[&str], cluster: &str) -> Option<String> {
    let direction = rest.iter().rposition(|word| matches!(*word, "from" | "to"))?;
    match rest.get(direction + 1).copied() {
        Some("program") => Some("a terminal cannot start programs".into()),
        Some("stdout") => None,
        Some("stdin") => Some(loading_message(cluster)),
        _ => Some(
            "a terminal cannot access files on the host; use COPY … TO STDOUT, or your own client"
                .into(),
        ),
    }
}

/// Returns the message for an attempt to load data, such as a dump that is piped in.
pub(super) fn loading_message(cluster: &str) -> String {
    format!(
        "a terminal cannot load data; load a dump with `psql URL <FILE`; `mainstay cluster credentials {cluster}` shows the URL"
    )
}

fn is_cluster_user(context: &SqlGuardContext, name: &str) -> bool {
    name == context.user || matches!(name, "current_user" | "session_user" | "current_role")
}

fn is_mainstay_role(word: &str) -> bool {
    [ADMIN, REPLICATION].contains(&word)
}

/// Whether the options of `ALTER ROLE` affect the role's login: its password, its name, `NOLOGIN`,
/// `VALID UNTIL` or `CONNECTION LIMIT`.
fn changes_login(rest: &[&str]) -> bool {
    rest.iter()
        .any(|word| matches!(*word, "password" | "nologin" | "valid" | "rename" | "connection"))
}

/// Returns the statement's words outside of strings and comments, in lower case. Quoted names keep
/// their case.
fn words(statement: &str) -> Vec<String> {
    /// The keywords that matter are within this many words.
    const MAX_WORDS: usize = 400;
    let to_word = |token: &str| match token.strip_prefix('"') {
        Some(quoted) => quoted.strip_suffix('"').map(|name| name.replace("\"\"", "\"")),
        None => {
            let is_word = token.starts_with(|c: char| c.is_alphanumeric() || c == '_');
            (is_word && !token.ends_with('\'')).then(|| token.to_lowercase())
        }
    };
    let tokens = Splitter::default().tokens(statement);
    tokens.filter_map(|range| to_word(&statement[range])).take(MAX_WORDS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(statement: &str) -> Option<String> {
        refusal_reason(
            &SqlGuardContext { cluster: "my-shop".into(), user: "my_shop".into() },
            statement,
        )
    }

    #[test]
    fn what_empties_a_table_is_asked_about() {
        for destructive in [
            "DROP TABLE t;",
            "drop /* x */ schema public cascade;",
            "DROP DATABASE d;",
            "TRUNCATE t;",
            "DELETE FROM t;",
            "DELETE FROM t RETURNING $$ where $$, E'\\' where';",
        ] {
            assert!(is_destructive(destructive), "{destructive}");
        }
        for harmless in [
            "DELETE FROM t WHERE a = 1;",
            "DROP INDEX i;",
            "SELECT 'drop table t';",
            "INSERT INTO t VALUES (1);",
            "",
        ] {
            assert!(!is_destructive(harmless), "{harmless}");
        }
    }

    #[test]
    fn what_is_not_asked_names_the_verb() {
        for (statement, part) in [
            ("ALTER SYSTEM SET work_mem = '1GB';", "cluster settings my-shop"),
            ("alter /* x */ role my_shop\n password 'secret';", "cluster rotate my-shop"),
            ("ALTER USER \"my_shop\" NOLOGIN;", "cluster rotate my-shop"),
            ("ALTER ROLE CURRENT_USER WITH PASSWORD NULL;", "cluster rotate my-shop"),
            ("DROP ROLE mainstay_replication;", "own accounts"),
            ("GRANT mainstay_replication TO my_shop;", "own accounts"),
            ("SET ROLE mainstay;", "own accounts"),
            ("SET LOCAL ROLE 'x', \"mainstay_replication\";", "own accounts"),
            ("SET SESSION AUTHORIZATION mainstay;", "SET ROLE"),
            ("COPY t TO PROGRAM 'id';", "cannot start programs"),
            ("COPY (SELECT 'from stdin') TO '/tmp/x';", "cannot access files"),
            ("COPY t FROM STDIN;", "cluster credentials my-shop"),
            ("COPY t FROM '/etc/passwd';", "cannot access files"),
            ("LOAD 'x';", "cannot load libraries"),
            ("SET client_encoding = 'LATIN1';", "UTF-8"),
        ] {
            let reason = refused(statement).unwrap_or_else(|| panic!("{statement}"));
            assert!(reason.contains(part), "{statement}: {reason}");
        }
    }

    #[test]
    fn everything_else_is_the_servers_to_judge() {
        for fine in [
            "SELECT pg_read_file('/etc/passwd');",
            "ALTER ROLE reader PASSWORD 'x';",
            "ALTER ROLE my_shop SET search_path = public;",
            "SET ROLE reader;",
            "SET work_mem = '1MB';",
            "COPY t TO STDOUT WITH CSV;",
            "COPY (SELECT a FROM t) TO STDOUT;",
            "INSERT INTO t VALUES ('alter system');",
            "SELECT 'SET ROLE mainstay';",
            "CREATE TABLE mainstays (a int);",
            "DROP TABLE mainstay;",
            "GRANT SELECT ON mainstay TO reader;",
            "",
        ] {
            assert_eq!(refused(fine), None, "{fine}");
        }
    }
}
