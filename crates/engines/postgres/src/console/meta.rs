//! The console's built-in commands: help, quit, and the error for unsupported `psql` commands.

use super::guard::loading_message;
use mainstay_drivers::{Result, console::ConsoleSink};
use mainstay_model::{
    Error, ErrorCode,
    console::{ConsoleDone, ConsoleOutput},
};

const HELP: &str = "\
End each statement with a semicolon; it can span several lines.
  BEGIN; … COMMIT;   one transaction; closing the terminal rolls back an open one
  Ctrl-C             cancels the running statement, or clears the input
  \\c NAME            changes to another database
  exit, quit, \\q     closes the terminal
  \\d NAME            shows the columns, constraints, indexes and triggers of a table
These commands accept a pattern, such as ord* or public.*:
  \\dt, \\dv, \\dm      list tables, views, materialized views; \\dt+ adds sizes
  \\di, \\ds, \\df      list indexes, sequences, functions
  \\l, \\dn, \\du, \\dx  list databases, schemas, roles, extensions";

/// Whether the line is a console command, and not SQL.
pub(super) fn is_command(line: &str) -> bool {
    let word = line.trim().trim_end_matches(';').trim();
    word.starts_with('\\') || ["exit", "quit", "help"].iter().any(|w| word.eq_ignore_ascii_case(w))
}

/// Returns the database that a line `\c NAME` names, with or without quotes.
pub(super) fn connect_target(line: &str) -> Option<String> {
    let (command, name) = line.trim().split_once(' ')?;
    let name = name.trim_end_matches(';').trim();
    let unquoted = name
        .strip_prefix('"')
        .and_then(|name| name.strip_suffix('"'))
        .map(|name| name.replace("\"\"", "\""));
    (["\\c", "\\connect"].contains(&command) && !name.contains('\0'))
        .then(|| unquoted.unwrap_or_else(|| name.into()))
}

/// Runs a console command other than `\c` and the listings. Quitting is reported as an error with
/// the code `ConsoleQuit`.
pub(super) async fn run_command(
    line: &str,
    cluster: &str,
    sink: &mut dyn ConsoleSink,
) -> Result<()> {
    let word = line.trim().trim_end_matches(';').trim().to_ascii_lowercase();
    match word.as_str() {
        "exit" | "quit" | "\\q" => Err(Error::conflict(ErrorCode::ConsoleQuit, "ended")),
        "help" | "\\?" | "\\h" => {
            sink.send(ConsoleOutput::Text { text: HELP.into() }).await?;
            sink.send(ConsoleOutput::Done(ConsoleDone::default())).await
        }
        // These are the first and the last line of a dump by `pg_dump`.
        dump if dump.starts_with("\\restrict") || dump.starts_with("\\unrestrict") => {
            sink.send(ConsoleOutput::refused(loading_message(cluster))).await
        }
        _ => {
            let shown =
                mainstay_model::error::sanitize(line.split_whitespace().next().unwrap_or_default());
            sink.send(ConsoleOutput::refused(format!(
                "{shown} is not one of the psql commands that this terminal has; `help` lists them"
            )))
            .await
        }
    }
}

#[cfg(test)]
mod tests {
    use super::is_command;

    #[test]
    fn commands_stand_alone_on_their_line() {
        for command in ["\\d", " \\! id", "exit", "QUIT;", "help", "\\q"] {
            assert!(is_command(command), "{command}");
        }
        for other in ["select 1; \\q", "exits", "select '\\d';", "", "help me"] {
            assert!(!is_command(other), "{other}");
        }
    }
}
