//! Parses the `psql` commands in a script. None is passed to `psql`, and none reads a file or
//! starts a program.

use mainstay_drivers::Result;
use mainstay_model::{Error, error::sanitize};

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Command<'a> {
    /// A command that changes only what `psql` prints.
    Ignored,
    /// `\restrict` (true) or `\unrestrict` (false).
    Restrict(bool),
    /// `\connect`, with the database as it is written. `None` stays in the same database.
    Connect(Option<&'a str>),
    Encoding(&'a str),
    /// `\copy`, as the statement that it stands for.
    Copy(String),
}

/// Parses a line that begins with a backslash. A command that is not supported is an error.
pub(super) fn parse(line: &str) -> Result<Command<'_>> {
    const SILENT: [&str; 5] = ["ON_ERROR_STOP", "QUIET", "ECHO", "VERBOSITY", "SHOW_CONTEXT"];
    let (word, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    let rest = rest.trim().trim_end_matches(';');
    let first = rest.split_whitespace().next().unwrap_or_default();
    let hint = match word {
        "\\restrict" | "\\unrestrict" => return Ok(Command::Restrict(word == "\\restrict")),
        // Another backslash begins another command.
        _ if rest.contains('\\') && word != "\\copy" => "remove it",
        "\\echo" | "\\qecho" | "\\warn" | "\\timing" | "\\pset" => return Ok(Command::Ignored),
        "\\set" | "\\unset" if SILENT.contains(&first) => return Ok(Command::Ignored),
        "\\c" | "\\connect" => {
            let name = rest.strip_prefix("-reuse-previous=on ").unwrap_or(first);
            return Ok(Command::Connect(Some(name).filter(|name| !["", "-"].contains(name))));
        }
        "\\encoding" if !first.is_empty() => {
            return Ok(Command::Encoding(first.trim_matches('\'')));
        }
        "\\copy" if rest.to_ascii_lowercase().contains(" from stdin") => {
            return Ok(Command::Copy(format!("COPY {rest}")));
        }
        "\\i" | "\\ir" | "\\include" | "\\include_relative" | "\\copy" => {
            "a dump is one file, so put the content of the other in its place"
        }
        _ => {
            "remove it, or run the script with psql on another server and load a dump of the result"
        }
    };
    Err(Error::invalid(
        "file",
        format!("the psql command {} is not allowed; {hint}", sanitize(word)),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_that_could_do_anything_are_refused() {
        assert_eq!(parse("\\c chinook;"), Ok(Command::Connect(Some("chinook"))));
        assert_eq!(parse("\\connect - admin"), Ok(Command::Connect(None)));
        assert_eq!(parse("\\set ON_ERROR_STOP on"), Ok(Command::Ignored));
        for bad in [
            "\\! id",
            "\\copy a from program 'id'",
            "\\i other.sql",
            "\\set name 1",
            "\\echo a \\\\ DELETE FROM t;",
            "\\.",
        ] {
            assert!(parse(bad).unwrap_err().message.contains("not allowed; "), "{bad}");
        }
    }
}
