//! Refuses statements for things that Mainstay manages, and names the `mainstay` command to use
//! instead. This only improves the error: the server's privileges are the security boundary. Also
//! handles the console's built-in commands, such as `help`.

use crate::{connect::ident, split};
use mainstay_drivers::{Result, console::ConsoleSink};
use mainstay_model::{
    Error, ErrorCode,
    console::{ConsoleDone, ConsoleOutput},
    error::sanitize,
};

const HELP: &str = "\
End each statement with a semicolon; it can span several lines. DELIMITER // changes that, for routines.
  START TRANSACTION; … COMMIT;   one transaction; closing the terminal rolls back an open one
  Ctrl-C                         cancels the running statement, or clears the input
  exit, quit, \\q                 closes the terminal
  \\dt, \\dv, SHOW TABLES;         list tables, views, or both
  \\d NAME, DESCRIBE NAME;        shows the columns of a table
  \\l, SHOW DATABASES;            lists databases
  \\c NAME, USE NAME;             changes to another database";

/// Returns the reason if the statement is refused.
pub(super) fn refusal_reason(cluster: &str, statement: &str) -> Option<String> {
    let words = words(statement);
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let instead = |verb: &str| Some(format!("this is not allowed here; use `mainstay {verb}`"));
    match words.as_slice() {
        ["set", "global" | "persist", ..] => {
            instead(&format!("cluster settings {cluster} --set NAME=VALUE"))
        }
        ["set", "password", ..] | ["alter", "user", ..] => {
            instead(&format!("cluster rotate {cluster}"))
        }
        ["create" | "drop", "user", ..] | ["grant" | "revoke", ..] => {
            instead(&format!("db-user create {cluster} NAME --access …"))
        }
        ["change", "master" | "replication", ..]
        | ["start" | "stop" | "reset", "slave" | "replica" | "master", ..] => {
            instead(&format!("node promote {cluster} NODE"))
        }
        ["shutdown", ..] => instead(&format!("cluster stop {cluster}")),
        ["set", "names" | "character", ..] => Some("a terminal always uses UTF-8".into()),
        ["load", "data", ..] | ["source", ..] => Some(format!(
            "a terminal cannot load files; use your own client; `mainstay cluster credentials {cluster}` shows the URL"
        )),
        _ => None,
    }
}

/// Whether the line is a console command and not SQL.
pub(super) fn is_command(line: &str) -> bool {
    line.trim_start().starts_with('\\')
        || ["exit", "quit", "help"].contains(&normalize_command(line).as_str())
}

/// Returns the statement for `\dt` or one of its relatives.
pub(super) fn expand_shortcut(line: &str) -> Option<String> {
    let line = line.trim().trim_end_matches(';').strip_prefix('\\')?;
    let (command, name) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    let quoted = |name: &str| ident(name.trim_matches('`'));
    Some(match (command, name.trim()) {
        ("d", "") => "SHOW FULL TABLES".to_string(),
        ("dt", "") => "SHOW FULL TABLES WHERE Table_type <> 'VIEW'".to_string(),
        ("dv", "") => "SHOW FULL TABLES WHERE Table_type = 'VIEW'".to_string(),
        ("l", "") => "SHOW DATABASES".to_string(),
        ("d", table) => {
            format!("DESCRIBE {}", Vec::from_iter(table.split('.').map(quoted)).join("."))
        }
        ("c" | "u", database) if !database.is_empty() => format!("USE {}", quoted(database)),
        _ => return None,
    })
}

fn normalize_command(line: &str) -> String {
    line.trim().trim_end_matches(';').trim_end().to_ascii_lowercase()
}

/// Runs a console command.
pub(super) async fn run_command(line: &str, sink: &mut dyn ConsoleSink) -> Result<()> {
    match normalize_command(line).as_str() {
        "exit" | "quit" | "\\q" => Err(Error::conflict(ErrorCode::ConsoleQuit, "ended")),
        "help" | "\\?" | "\\h" => {
            sink.send(ConsoleOutput::Text { text: HELP.into() }).await?;
            sink.send(ConsoleOutput::Done(ConsoleDone::default())).await
        }
        other if matches!(other.split_whitespace().next(), Some("\\dt" | "\\dv" | "\\l")) => {
            sink.send(ConsoleOutput::refused("this command takes no pattern here; use SHOW TABLES or SHOW DATABASES with LIKE 'ord%'")).await
        }
        _ => sink.send(ConsoleOutput::refused(format!("this terminal has no command {}; `help` lists its commands", sanitize(line)))).await,
    }
}

/// Whether the statement irreversibly deletes a whole table or database. DDL commits implicitly and
/// cannot be rolled back.
pub(super) fn is_destructive(statement: &str, in_transaction: bool) -> bool {
    let words = words(statement);
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match words.as_slice() {
        ["drop", "database" | "schema" | "table" | "tables", ..] | ["truncate", ..] => true,
        ["delete", "from", rest @ ..] => !in_transaction && !rest.contains(&"where"),
        _ => false,
    }
}

/// Returns the words of a statement in lower case, without its comments.
fn words(statement: &str) -> Vec<String> {
    let text = split::without_comments(statement).join(" ").to_ascii_lowercase();
    text.split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter(|w| !w.is_empty())
        .map(String::from)
        .collect()
}

/// Whether the session may be in another database afterwards.
pub(super) fn changes_database(statement: &str) -> bool {
    words(statement).first().is_some_and(|word| word == "use")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_sent_names_the_verb() {
        for (line, part) in [
            ("SET GLOBAL max_connections = 1", "cluster settings shop"),
            ("-- why\nalter user app identified by 'x'", "cluster rotate shop"),
            ("STOP SLAVE", "node promote shop"),
            ("CHANGE REPLICATION SOURCE TO SOURCE_HOST = 'x'", "node promote shop"),
            ("shutdown", "cluster stop shop"),
            ("load data infile 'x' into table t", "own client"),
        ] {
            assert!(
                refusal_reason("shop", line).unwrap_or_else(|| panic!("{line}")).contains(part),
                "{line}"
            );
        }
        for fine in [
            "select 'set global'",
            "set @a = 1",
            "start transaction",
            "reset query cache",
            "alter table users add a int",
        ] {
            assert_eq!(refusal_reason("shop", fine), None, "{fine}");
        }
    }

    #[test]
    fn commands_stand_alone_on_their_line() {
        assert!(["exit", " QUIT; ", "help"].into_iter().all(is_command));
        assert!(!["select 1; exit", "help select", ""].into_iter().any(is_command));
    }

    #[test]
    fn what_empties_a_table_is_asked_about() {
        for (statement, in_transaction, is_asked) in [
            ("drop table a", true, true),
            ("/* old */ DROP TABLE a", false, true),
            ("delete from a -- where n = 1", false, true),
            ("TRUNCATE a", false, true),
            ("delete from a", false, true),
            ("delete from a", true, false),
            ("delete from a where n = 1", false, false),
            ("select 'drop table a'", false, false),
        ] {
            assert_eq!(is_destructive(statement, in_transaction), is_asked, "{statement}");
        }
    }
}
