//! Splits a dump into statements as the engine's client does. It obeys `DELIMITER`, `USE` and `\g`,
//! and refuses the client's other commands and input that is not SQL.

use super::statement::tokens;
use crate::{
    migration::pipe::{MAX_STATEMENT_BYTES, find_bytes},
    split::{Span, Splitter, begins_comment},
};

/// Commands of the client, which it does not obey in binary mode. No statement begins with one of
/// these words.
const CLIENT_COMMANDS: [&str; 13] = [
    "charset",
    "connect",
    "exit",
    "nopager",
    "notee",
    "nowarning",
    "pager",
    "prompt",
    "quit",
    "status",
    "system",
    "tee",
    "warnings",
];
/// The starts of messages that the dump tools, or programs around them, may have printed into a
/// dump.
const TOOL_MESSAGES: [&str; 6] =
    ["mysqldump:", "mariadb-dump:", "/usr/bin/m", "Enter password:", "Usage:", "Warning:"];
/// The starts of the line that turns on the sandbox mode of MariaDB's client. Binary mode restricts
/// commands too, and refuses this line.
const SANDBOX: [&str; 2] = ["/*M!999999\\-", "/*!999999\\-"];
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

const SOURCE_COMMAND_ERROR: &str = "it reads another file with the client's command `source`; put the content of that file in place of the line";
const NOT_SQL_ERROR: &str = "it is not SQL, nor SQL compressed with gzip, or it is damaged: it has a zero byte outside of a value";
const CARRIAGE_RETURN_ERROR: &str = "its lines end with CR alone, so a comment hides all statements after it; convert it with tr '\\r' '\\n'";

#[derive(Debug, PartialEq)]
pub(super) enum DumpFragment<'a> {
    /// Whitespace, a comment or a `DELIMITER` command between two statements.
    Between(&'a [u8]),
    /// A statement without its delimiter.
    Statement(Vec<u8>),
}

/// Takes the next fragment from a line without its line end. `None` if the line is used up.
pub(super) fn next_fragment<'a>(
    splitter: &mut Splitter,
    line: &mut &'a [u8],
) -> Result<Option<DumpFragment<'a>>, String> {
    if line.is_empty() {
        return Ok(None);
    }
    if !splitter.is_in_statement() {
        if !splitter.is_in_comment()
            && let Some(length) = marker_length(line)
        {
            *line = &line[length..];
            return Ok(Some(DumpFragment::Between(b"")));
        }
        if let Some(length) = gap_length(splitter, line)? {
            return Ok(line.split_off(..length).map(DumpFragment::Between));
        }
        if let Some(length) = bare_use_length(splitter, line) {
            return Ok(line.split_off(..length).map(|text| DumpFragment::Statement(text.to_vec())));
        }
    }
    let (length, delimiter) = statement_length(splitter, line)?;
    splitter.append(&line[..length]);
    *line = &line[length + delimiter..];
    if splitter.len() as u64 > MAX_STATEMENT_BYTES {
        return Err("a statement is longer than 1 GB, which no server takes; dump again with --skip-extended-insert".into());
    }
    Ok((delimiter > 0).then(|| DumpFragment::Statement(splitter.take())))
}

/// Returns the number of leading bytes that belong to no statement. Those are whitespace, a
/// comment, or a `DELIMITER` command, which is applied to `splitter`. `None` if a statement begins
/// here. Fails for any other command of the client.
fn gap_length(splitter: &mut Splitter, line: &[u8]) -> Result<Option<usize>, String> {
    if splitter.is_in_comment() {
        return Ok(Some(splitter.next_span(line).1));
    }
    if line[0].is_ascii_whitespace() {
        return Ok(Some(line.len() - line.trim_ascii_start().len()));
    }
    if line.starts_with(b"#") || line.starts_with(b"--") {
        return line_comment_length(line).map(Some);
    }
    if begins_comment(line) {
        splitter.open_comment();
        return Ok(Some(2));
    }
    let (word, after) = line.split_at(
        line.iter()
            .position(|byte| byte.is_ascii_whitespace() || *byte == b';')
            .unwrap_or(line.len()),
    );
    let is_command = |command: &str| word.eq_ignore_ascii_case(command.as_bytes());
    if is_command("delimiter") {
        let given = after.trim_ascii().split(u8::is_ascii_whitespace).next().unwrap_or_default();
        splitter.delimiter = match given {
            [] => return Err("DELIMITER lacks its argument; add it, or delete the line".into()),
            [first @ (b'\'' | b'"' | b'`'), inner @ .., last]
                if first == last && !inner.is_empty() =>
            {
                inner.to_vec()
            }
            _ => given.to_vec(),
        };
        return line_comment_length(line).map(Some);
    }
    if is_command("source") {
        return Err(SOURCE_COMMAND_ERROR.into());
    }
    if TOOL_MESSAGES.iter().any(|start| line.starts_with(start.as_bytes())) {
        return Err("it has a message of the dump tool; delete the line if it is a warning, else dump again with --result-file".into());
    }
    CLIENT_COMMANDS
        .into_iter()
        .find(|command| is_command(command))
        .map_or(Ok(None), |command| Err(client_command_error(command)))
}

/// Returns the length of `USE name` on a line without a delimiter. The client accepts that only
/// outside of binary mode.
fn bare_use_length(splitter: &Splitter, line: &[u8]) -> Option<usize> {
    let mut words = tokens(line, true);
    words.next().filter(|word| word.is("USE") && word.offset == 0)?;
    let name = words.next()?;
    if words.next().is_some() {
        return None;
    }
    let has_delimiter =
        name.text.windows(splitter.delimiter.len()).any(|window| window == splitter.delimiter);
    (!has_delimiter).then(|| name.end())
}

/// Returns how many bytes belong to the statement, and the length of its delimiter if that follows.
/// That length is 0 if the statement continues on the next line.
fn statement_length(splitter: &mut Splitter, line: &[u8]) -> Result<(usize, usize), String> {
    let mut at = 0;
    while at < line.len() {
        let rest = &line[at..];
        let (span, length) = splitter.next_span(rest);
        at += match (span, rest) {
            (Span::Delimiter, _) => return Ok((at, length)),
            (Span::LineComment, _) => line_comment_length(rest)?,
            (Span::Quoted | Span::Comment, _) => length,
            (_, [b'\\', b'g' | b'G', ..]) => return Ok((at, 2)),
            (_, [b'\\', b'.', ..]) => return Err(SOURCE_COMMAND_ERROR.into()),
            // `\N` is no command: it means NULL.
            (_, [b'\\', command @ b'!'..=b'~', ..]) if *command != b'N' => {
                return Err(client_command_error(&format!("\\{}", char::from(*command))));
            }
            (_, [0, ..]) => return Err(NOT_SQL_ERROR.into()),
            _ => length,
        };
    }
    Ok((line.len(), 0))
}

/// Returns the length of a leading sandbox line or byte-order mark, which is not SQL. Concatenated
/// files have a byte-order mark each.
fn marker_length(line: &[u8]) -> Option<usize> {
    if SANDBOX.iter().any(|start| line.starts_with(start.as_bytes())) {
        return find_bytes(line, "*/").map(|end| end + 2);
    }
    line.starts_with(BYTE_ORDER_MARK).then_some(BYTE_ORDER_MARK.len())
}

/// Returns the length of a comment that fills the rest of the line. Fails if it has a CR or a zero
/// byte, which show that the file is not an ordinary dump.
fn line_comment_length(comment: &[u8]) -> Result<usize, String> {
    match comment.trim_ascii_end() {
        text if text.contains(&b'\r') => Err(CARRIAGE_RETURN_ERROR.into()),
        text if text.contains(&0) => Err(NOT_SQL_ERROR.into()),
        _ => Ok(comment.len()),
    }
}

fn client_command_error(command: &str) -> String {
    format!(
        "it has the client's command `{command}`, and such commands are not run; delete the command"
    )
}
