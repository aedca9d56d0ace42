//! Cuts a dump into statements where the engine's client does. A dump is bytes: its values may be binary, or in any character set.

use super::statement::{begins_comment, tokens};
use crate::migration::pipe::{LONGEST, find};

/// Commands of the client, which it does not obey in binary mode. No statement begins with one of these words.
const COMMANDS: [&str; 13] =
    ["charset", "connect", "exit", "nopager", "notee", "nowarning", "pager", "prompt", "quit", "status", "system", "tee", "warnings"];
/// How the dump tools, and programs around them, begin their own messages.
const MESSAGES: [&str; 6] = ["mysqldump:", "mariadb-dump:", "/usr/bin/m", "Enter password:", "Usage:", "Warning:"];
/// Restricts the commands of MariaDB's client. Binary mode does that too, and refuses this one.
const SANDBOX: [&str; 2] = ["/*M!999999\\-", "/*!999999\\-"];
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

const OTHER_FILE: &str = "it reads another file with the client's command `source`; put the content of that file in place of the line";
const BINARY: &str = "it is not SQL, nor SQL compressed with gzip, or it is damaged: it has a zero byte outside of a value";
const CARRIAGE_RETURNS: &str = "its lines end with CR alone, so a comment hides all statements after it; convert it with tr '\\r' '\\n'";

#[derive(Debug, PartialEq)]
pub(super) enum Piece<'a> {
    /// Space, a comment or a change of the delimiter, between two statements.
    Between(&'a [u8]),
    /// Without its delimiter.
    Statement(Vec<u8>),
}

/// What stands around the next byte.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Plain,
    Quote(u8),
    Comment,
}

pub(super) struct Splitter {
    pub delimiter: Vec<u8>,
    /// Not with the SQL mode `NO_BACKSLASH_ESCAPES`.
    pub backslash_escapes: bool,
    statement: Vec<u8>,
    place: Place,
}

impl Splitter {
    pub fn new() -> Splitter {
        Splitter { delimiter: b";".to_vec(), backslash_escapes: true, statement: vec![], place: Place::Plain }
    }

    pub fn is_in_statement(&self) -> bool {
        !self.statement.is_empty()
    }

    pub fn is_in_quotes(&self) -> bool {
        matches!(self.place, Place::Quote(_))
    }

    /// The statement that lacks its delimiter at the end of the dump; `None` if a quote or a comment is still open.
    pub fn rest(&mut self) -> Option<Vec<u8>> {
        (self.place == Place::Plain).then(|| std::mem::take(&mut self.statement))
    }

    /// The statement goes on in the next line.
    pub fn go_on(&mut self, line_end: &[u8]) {
        self.statement.extend_from_slice(line_end);
    }

    /// Takes the next piece from a line without its line end. `None` if the line is used up.
    pub fn next<'a>(&mut self, line: &mut &'a [u8]) -> Result<Option<Piece<'a>>, String> {
        if line.is_empty() {
            return Ok(None);
        }
        if !self.is_in_statement() {
            if let Some(length) = left_out(line).filter(|_| self.place == Place::Plain) {
                *line = &line[length..];
                return Ok(Some(Piece::Between(b"")));
            }
            if let Some(length) = self.between(line)? {
                return Ok(line.split_off(..length).map(Piece::Between));
            }
            if let Some(length) = self.bare_use(line) {
                return Ok(line.split_off(..length).map(|text| Piece::Statement(text.to_vec())));
            }
        }
        let (length, delimiter) = self.within(line)?;
        self.statement.extend_from_slice(&line[..length]);
        *line = &line[length + delimiter..];
        if self.statement.len() as u64 > LONGEST {
            return Err("a statement is longer than 1 GB, which no server takes; dump again with --skip-extended-insert".into());
        }
        Ok((delimiter > 0).then(|| Piece::Statement(std::mem::take(&mut self.statement))))
    }

    /// How many bytes come next that belong to no statement.
    fn between(&mut self, line: &[u8]) -> Result<Option<usize>, String> {
        if self.place == Place::Comment {
            return Ok(Some(self.comment(line)));
        }
        if line[0].is_ascii_whitespace() {
            return Ok(Some(line.len() - line.trim_ascii_start().len()));
        }
        if line.starts_with(b"#") || line.starts_with(b"--") {
            return line_comment(line).map(Some);
        }
        if begins_comment(line) {
            self.place = Place::Comment;
            return Ok(Some(2));
        }
        let (word, after) = line.split_at(line.iter().position(|byte| byte.is_ascii_whitespace() || *byte == b';').unwrap_or(line.len()));
        let is = |command: &str| word.eq_ignore_ascii_case(command.as_bytes());
        if is("delimiter") {
            let given = after.trim_ascii().split(u8::is_ascii_whitespace).next().unwrap_or_default();
            self.delimiter = match given {
                [] => return Err("DELIMITER lacks its argument; add it, or delete the line".into()),
                [first @ (b'\'' | b'"' | b'`'), inner @ .., last] if first == last && !inner.is_empty() => inner.to_vec(),
                _ => given.to_vec(),
            };
            return line_comment(line).map(Some);
        }
        if is("source") {
            return Err(OTHER_FILE.into());
        }
        if MESSAGES.iter().any(|start| line.starts_with(start.as_bytes())) {
            return Err("it has a message of the dump tool; delete the line if it is a warning, else dump again with --result-file".into());
        }
        COMMANDS.into_iter().find(|command| is(command)).map_or(Ok(None), |command| Err(not_run(command)))
    }

    /// The length of `USE name` on a line without a delimiter. The client takes that only outside of binary mode.
    fn bare_use(&self, line: &[u8]) -> Option<usize> {
        let mut words = tokens(line, true);
        words.next().filter(|word| word.is("USE") && word.at == 0)?;
        let name = words.next().filter(|_| words.next().is_none())?;
        (!name.text.windows(self.delimiter.len()).any(|some| some == self.delimiter)).then(|| name.end())
    }

    /// How many bytes belong to the statement, and the length of its delimiter if that follows.
    fn within(&mut self, line: &[u8]) -> Result<(usize, usize), String> {
        let mut at = 0;
        while at < line.len() {
            let rest = &line[at..];
            at += match (self.place, rest) {
                (Place::Comment, _) => self.comment(rest),
                (Place::Quote(quote), _) => self.quoted(quote, rest),
                (_, [first, ..]) if *first == self.delimiter[0] && rest.starts_with(&self.delimiter) => {
                    return Ok((at, self.delimiter.len()));
                }
                (_, [quote @ (b'\'' | b'"' | b'`'), ..]) => {
                    self.place = Place::Quote(*quote);
                    1
                }
                (_, [b'#', ..] | [b'-', b'-'] | [b'-', b'-', b' ' | b'\t' | b'\r', ..]) => line_comment(rest)?,
                (_, [b'/', ..]) if begins_comment(rest) => {
                    self.place = Place::Comment;
                    2
                }
                (_, [b'\\', b'g' | b'G', ..]) => return Ok((at, 2)),
                (_, [b'\\', b'.', ..]) => return Err(OTHER_FILE.into()),
                (_, [b'\\', command @ b'!'..=b'~', ..]) if *command != b'N' => return Err(not_run(&format!("\\{}", char::from(*command)))),
                (_, [0, ..]) => return Err(BINARY.into()),
                _ => 1,
            };
        }
        Ok((line.len(), 0))
    }

    fn comment(&mut self, rest: &[u8]) -> usize {
        let Some(end) = find(rest, "*/") else { return rest.len() };
        self.place = Place::Plain;
        end + 2
    }

    /// A doubled quote ends a text and begins another, which comes to the same.
    fn quoted(&mut self, quote: u8, rest: &[u8]) -> usize {
        let escapes = self.backslash_escapes && quote != b'`';
        match rest.iter().position(|byte| *byte == quote || escapes && *byte == b'\\') {
            None => rest.len(),
            Some(at) if rest[at] == quote => {
                self.place = Place::Plain;
                at + 1
            }
            Some(at) => at + 2,
        }
    }
}

/// The length of a mark that is no SQL. Files that were joined have a byte-order mark each.
fn left_out(line: &[u8]) -> Option<usize> {
    if SANDBOX.iter().any(|start| line.starts_with(start.as_bytes())) {
        return find(line, "*/").map(|end| end + 2);
    }
    line.starts_with(BYTE_ORDER_MARK).then_some(BYTE_ORDER_MARK.len())
}

fn line_comment(comment: &[u8]) -> Result<usize, String> {
    match comment.trim_ascii_end() {
        text if text.contains(&b'\r') => Err(CARRIAGE_RETURNS.into()),
        text if text.contains(&0) => Err(BINARY.into()),
        _ => Ok(comment.len()),
    }
}

fn not_run(command: &str) -> String {
    format!("it has the client's command `{command}`, and such commands are not run; delete the command")
}
