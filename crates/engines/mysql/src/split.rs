//! Finds where a statement ends, for the console and for dumps: at its delimiter outside of quotes
//! and comments. As in MariaDB's own client, `DELIMITER //` changes the delimiter, for routines
//! with semicolons in their body.

/// A lexer that collects one statement at a time. It works on bytes, because the values in a dump
/// may be binary or in any character set.
pub(crate) struct Splitter {
    /// The statement delimiter, which is never empty.
    pub delimiter: Vec<u8>,
    /// False with the SQL mode `NO_BACKSLASH_ESCAPES`.
    pub backslash_escapes: bool,
    statement: Vec<u8>,
    state: LexerState,
    /// Whether the console's lines had more than whitespace and comments since the last delimiter.
    has_code: bool,
}

/// Whether the next byte is in code, in quotes or in a block comment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LexerState {
    Plain,
    Quote(u8),
    Comment,
}

/// The kind of a run of bytes that the lexer reads in one step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Span {
    Delimiter,
    Quoted,
    Comment,
    LineComment,
    /// Any other byte is a span of its own.
    Plain,
}

impl Default for Splitter {
    fn default() -> Self {
        Splitter {
            delimiter: b";".to_vec(),
            backslash_escapes: true,
            statement: vec![],
            state: LexerState::Plain,
            has_code: false,
        }
    }
}

impl Splitter {
    /// Whether any bytes of the current statement have been collected.
    pub fn is_in_statement(&self) -> bool {
        !self.statement.is_empty()
    }

    pub fn is_in_quotes(&self) -> bool {
        matches!(self.state, LexerState::Quote(_))
    }

    pub fn is_in_comment(&self) -> bool {
        self.state == LexerState::Comment
    }

    /// Whether the console must read more lines: code awaits its delimiter, or a quote or a block
    /// comment is open.
    pub fn is_unfinished(&self) -> bool {
        self.has_code || self.state != LexerState::Plain
    }

    /// Returns the number of bytes that were collected for the current statement.
    pub fn len(&self) -> usize {
        self.statement.len()
    }

    /// Discards the current statement and the lexer's state. The delimiter and the escape mode
    /// stay.
    pub fn clear(&mut self) {
        *self = Splitter {
            delimiter: std::mem::take(&mut self.delimiter),
            backslash_escapes: self.backslash_escapes,
            ..Splitter::default()
        };
    }

    /// Makes the lexer treat everything up to the next `*/` as a comment.
    pub fn open_comment(&mut self) {
        self.state = LexerState::Comment;
    }

    /// Appends these bytes to the current statement.
    pub fn append(&mut self, text: &[u8]) {
        self.statement.extend_from_slice(text);
    }

    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.statement)
    }

    /// Takes the last statement of a dump, which lacks its delimiter. `None` if a quote or a
    /// comment is still open.
    pub fn take_unterminated(&mut self) -> Option<Vec<u8>> {
        (self.state == LexerState::Plain).then(|| std::mem::take(&mut self.statement))
    }

    /// Reads one line of the console, and returns the statements that it completes. It refuses
    /// nothing, because the server reports each mistake at once.
    pub fn push_console_line(&mut self, line: &str) -> Vec<String> {
        let mut words = line.split_whitespace();
        if !self.is_unfinished()
            && words.next().is_some_and(|word| word.eq_ignore_ascii_case("delimiter"))
        {
            self.delimiter = words.next().unwrap_or(";").into();
            return vec![];
        }
        let mut statements = Vec::new();
        let mut at = 0;
        while at < line.len() {
            let rest = &line.as_bytes()[at..];
            let (span, length) = self.console_span(rest);
            if span == Span::Delimiter {
                statements.extend(
                    self.has_code
                        .then(|| String::from_utf8_lossy(&self.statement).trim().to_string()),
                );
                self.clear();
            } else {
                // A character of several bytes is judged at its first byte.
                let is_visible = line
                    .get(at..)
                    .is_some_and(|text| text.starts_with(|c: char| !c.is_whitespace()));
                self.has_code |= is_visible && matches!(span, Span::Plain | Span::Quoted);
                self.append(&rest[..length]);
            }
            at += length;
        }
        self.append(b"\n");
        if !self.is_unfinished() {
            self.clear();
        }
        statements
    }

    /// Reads the next span like [`Splitter::next_span`], except that no statement ends between
    /// `/*!` and `*/`.
    fn console_span(&mut self, rest: &[u8]) -> (Span, usize) {
        match (self.next_span(rest), rest) {
            ((Span::Plain, _), [b'/', b'*', ..]) => {
                self.open_comment();
                (Span::Plain, 2)
            }
            (found, _) => found,
        }
    }

    /// Reads the next span from the rest of a line, which is not empty and has no line end. Returns
    /// its kind and its length. It tracks open quotes and comments, but the caller must append the
    /// bytes to the statement.
    pub fn next_span(&mut self, rest: &[u8]) -> (Span, usize) {
        match (self.state, rest) {
            (LexerState::Comment, _) => (Span::Comment, self.comment_length(rest)),
            (LexerState::Quote(quote), _) => (Span::Quoted, self.quoted_length(quote, rest)),
            (_, [first, ..])
                if *first == self.delimiter[0] && rest.starts_with(&self.delimiter) =>
            {
                (Span::Delimiter, self.delimiter.len())
            }
            (_, [quote @ (b'\'' | b'"' | b'`'), ..]) => {
                self.state = LexerState::Quote(*quote);
                (Span::Quoted, 1)
            }
            (_, [b'#', ..] | [b'-', b'-'] | [b'-', b'-', b' ' | b'\t' | b'\r', ..]) => {
                (Span::LineComment, rest.len())
            }
            (_, [b'/', ..]) if begins_comment(rest) => {
                self.open_comment();
                (Span::Comment, 2)
            }
            _ => (Span::Plain, 1),
        }
    }

    /// Returns how many bytes belong to the open block comment.
    fn comment_length(&mut self, rest: &[u8]) -> usize {
        let Some(end) = rest.windows(2).position(|pair| pair == b"*/") else { return rest.len() };
        self.state = LexerState::Plain;
        end + 2
    }

    /// Returns how many bytes belong to the open quote. A doubled quote is read as the end of one
    /// string and the start of another, which has the same effect.
    fn quoted_length(&mut self, quote: u8, rest: &[u8]) -> usize {
        let escapes = self.backslash_escapes && quote != b'`';
        match rest.iter().position(|byte| *byte == quote || escapes && *byte == b'\\') {
            None => rest.len(),
            Some(at) if rest[at] == quote => {
                self.state = LexerState::Plain;
                at + 1
            }
            // A backslash may be the last byte of its line.
            Some(at) => rest.len().min(at + 2),
        }
    }
}

/// Splits a text at its semicolons, and replaces each comment with a space.
pub(crate) fn without_comments(text: &str) -> Vec<String> {
    let mut splitter = Splitter::default();
    let mut statements = Vec::new();
    for line in text.lines() {
        let mut rest = line.as_bytes();
        while !rest.is_empty() {
            let (span, length) = splitter.next_span(rest);
            match span {
                Span::Delimiter => statements.push(splitter.take()),
                Span::Comment | Span::LineComment => splitter.append(b" "),
                Span::Quoted | Span::Plain => splitter.append(&rest[..length]),
            }
            rest = &rest[length..];
        }
        splitter.append(b"\n");
    }
    statements.push(splitter.take());
    statements.iter().map(|statement| String::from_utf8_lossy(statement).into_owned()).collect()
}

/// Whether the text begins with a block comment. `/*!` and `/*M!` begin code instead.
pub(crate) fn begins_comment(text: &[u8]) -> bool {
    text.starts_with(b"/*") && !text.starts_with(b"/*!") && !text.starts_with(b"/*M!")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(text: &str) -> (Vec<String>, bool) {
        let mut splitter = Splitter::default();
        let whole = text.lines().flat_map(|line| splitter.push_console_line(line)).collect();
        (whole, splitter.is_unfinished())
    }

    #[test]
    fn statements_end_at_their_delimiter() {
        let (whole, rest) = split("select 1; select\n2;;\n ; select 3");
        assert_eq!((whole, rest), (vec!["select 1".into(), "select\n2".into()], true));
        assert_eq!(split("  \n-- nothing;\n;"), (vec![], false));
        let routine = "delimiter //\ncreate procedure p() begin select 1; select 2; end//\nDELIMITER ;\nselect 3;";
        assert_eq!(
            split(routine).0,
            ["create procedure p() begin select 1; select 2; end", "select 3"]
        );
    }

    #[test]
    fn delimiters_inside_are_none() {
        for statement in [
            "select ';', 'a\\';', \"b;\"\"\"",
            "select 1 -- ;",
            "select 1 # ;",
            "select /* ; */ 1",
            "select `a;b`",
            "/*! set @a = 1 */",
        ] {
            assert_eq!(
                split(&format!("{statement}\n;")),
                (vec![statement.to_string()], false),
                "{statement}"
            );
        }
        for open in ["select 'a;", "select \"a;", "select `a;", "select /* ;", "select"] {
            assert_eq!(split(open), (vec![], true), "{open}");
        }
    }

    #[test]
    fn the_console_passes_on_what_was_typed() {
        for statement in [
            "/* é; */ select 'a\\\n\\é;'",
            "/*! do 1; do 2 */",
            "select 1 \\G",
            "source a",
            "use a\nb",
            "--a",
            "do --\tit's\n1",
        ] {
            assert_eq!(
                split(&format!("{statement};")),
                (vec![statement.to_string()], false),
                "{statement}"
            );
        }
        assert_eq!(split("\u{a0}/* a\n*/;"), (vec![], false));
        assert_eq!(
            split("delimiter §\nselect 'é'; do 1§\ndelimiter\ndo 2;").0,
            ["select 'é'; do 1", "do 2"]
        );
    }
}
