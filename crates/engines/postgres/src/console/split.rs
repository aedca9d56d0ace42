//! Splits SQL into statements as `psql` does: at each semicolon outside of quotes, comments,
//! parentheses and the body of an SQL function.

use std::ops::Range;

/// Collects the lines of a statement until it is complete.
#[derive(Default)]
pub(crate) struct Splitter {
    text: String,
    state: SqlLexerState,
    parens: u32,
    /// Whether the text has more than spaces and comments.
    has_code: bool,
    /// The first words of the statement, which show whether it creates a routine with semicolons in
    /// its body.
    words: Vec<String>,
    /// The number of open `BEGIN` and `CASE` blocks in that body.
    blocks: u32,
    /// Whether a backslash escapes in every string, as after `SET standard_conforming_strings =
    /// off`.
    pub has_escapes: bool,
}

/// The quote or comment that the next character is in.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
enum SqlLexerState {
    #[default]
    Plain,
    SingleQuoted {
        escapes: bool,
    },
    DoubleQuoted,
    /// Inside a string that this tag, such as `$body$`, will end.
    DollarQuoted(String),
    /// Inside this many nested comments.
    BlockComment(u32),
}

impl Splitter {
    pub fn is_unfinished(&self) -> bool {
        self.has_code || self.state != SqlLexerState::Plain
    }

    pub fn len(&self) -> usize {
        self.text.len()
    }

    /// Adds a line, and returns the statements that it completes.
    pub fn push_line(&mut self, line: &str) -> Vec<String> {
        let mut statements = Vec::new();
        for part in [line, "\n"] {
            let mut start = 0;
            let mut index = 0;
            while index < part.len() {
                let is_semicolon = part.as_bytes()[index] == b';';
                let is_outside = matches!(self.state, SqlLexerState::Plain)
                    && self.parens == 0
                    && self.blocks == 0;
                index += self.step(&part[index..]);
                if is_semicolon && is_outside {
                    self.text.push_str(&part[start..index]);
                    start = index;
                    let Splitter { mut text, has_code, .. } = self.reset();
                    text.drain(..text.len() - text.trim_start().len());
                    // An empty statement is skipped.
                    statements.extend(has_code.then_some(text));
                }
            }
            self.text.push_str(&part[start..]);
        }
        if !self.is_unfinished() {
            self.reset();
        }
        statements
    }

    /// Begins a new statement, and returns the state that has the previous one.
    fn reset(&mut self) -> Splitter {
        std::mem::replace(self, Splitter { has_escapes: self.has_escapes, ..Splitter::default() })
    }

    /// Returns the byte ranges of a statement's words, quoted texts and punctuation, without spaces
    /// and comments. It takes only `has_escapes` from `self`.
    pub fn tokens<'a>(&self, statement: &'a str) -> impl Iterator<Item = Range<usize>> + use<'a> {
        let mut lexer = Splitter { has_escapes: self.has_escapes, ..Splitter::default() };
        let mut index = 0;
        std::iter::from_fn(move || {
            let mut start = index;
            lexer.has_code = false;
            while index < statement.len() {
                index += lexer.step(&statement[index..]);
                // A unit without code is a space or a comment, so the token starts after it.
                match lexer.state {
                    SqlLexerState::Plain if lexer.has_code => return Some(start..index),
                    SqlLexerState::Plain => start = index,
                    _ => {}
                }
            }
            None
        })
    }

    /// Advances the lexer by one unit at the start of `next`, and returns its length in bytes. The
    /// inside of a quote is taken up to the next sign that could end it, as values may be huge.
    fn step(&mut self, next: &str) -> usize {
        match &self.state {
            SqlLexerState::Plain => self.step_plain(next),
            SqlLexerState::SingleQuoted { escapes } => self.step_quoted(next, '\'', *escapes),
            SqlLexerState::DoubleQuoted => self.step_quoted(next, '"', false),
            SqlLexerState::DollarQuoted(tag) => {
                let Some(start) = next.find(tag.as_str()) else { return next.len() };
                let end = start + tag.len();
                self.state = SqlLexerState::Plain;
                end
            }
            SqlLexerState::BlockComment(_) => {
                let depth = match next.as_bytes() {
                    [b'/', b'*', ..] => 1,
                    [b'*', b'/', ..] => -1,
                    _ => return next.ceil_char_boundary(1),
                };
                self.change_comment_depth(depth);
                2
            }
        }
    }

    fn step_quoted(&mut self, next: &str, quote: char, escapes: bool) -> usize {
        let Some(index) = next.find(quote) else { return next.len() };
        let backslashes = next[..index].bytes().rev().take_while(|byte| *byte == b'\\');
        if escapes && backslashes.count() % 2 == 1 {
            return index + 1;
        }
        if next[index + 1..].starts_with(quote) {
            return index + 2;
        }
        self.state = SqlLexerState::Plain;
        index + 1
    }

    fn change_comment_depth(&mut self, by: i32) {
        if let SqlLexerState::BlockComment(depth) = &mut self.state {
            *depth = depth.saturating_add_signed(by);
            if *depth == 0 {
                self.state = SqlLexerState::Plain;
            }
        }
    }

    /// Does [`Self::step`] outside of quotes and comments.
    fn step_plain(&mut self, next: &str) -> usize {
        let mut chars = next.chars();
        let pair = (chars.next().unwrap_or('\n'), chars.next().unwrap_or('\n'));
        let comments = matches!(pair, ('-', '-') | ('/', '*'));
        self.has_code |= !comments && pair.0 != ';' && !pair.0.is_whitespace();
        match pair {
            ('-', '-') => {
                return next.find(['\n', '\r']).unwrap_or(next.len());
            }
            ('/', '*') => {
                self.state = SqlLexerState::BlockComment(1);
                return 2;
            }
            ('\'', _) => self.state = SqlLexerState::SingleQuoted { escapes: self.has_escapes },
            ('"', _) => self.state = SqlLexerState::DoubleQuoted,
            ('(', _) => self.parens += 1,
            (')', _) => self.parens = self.parens.saturating_sub(1),
            ('$', _) => {
                if let Some(tag) = dollar_tag(next) {
                    self.state = SqlLexerState::DollarQuoted(tag.into());
                    return tag.len();
                }
            }
            (c, _) if is_word(c) => return self.step_word(next),
            _ => {}
        }
        pair.0.len_utf8()
    }

    /// Takes a whole word, and tracks the blocks of a routine's body. `E'` opens a string with
    /// backslash escapes.
    fn step_word(&mut self, next: &str) -> usize {
        let length = next.find(|c| !is_word(c) && c != '$').unwrap_or(next.len());
        // Numbers fill a dump, and no keyword that matters is longer than `procedure`.
        let may_be_keyword = length <= "procedure".len() && !next.as_bytes()[0].is_ascii_digit();
        let word = if may_be_keyword { next[..length].to_ascii_lowercase() } else { String::new() };
        if word == "e" && next[length..].starts_with('\'') {
            self.state = SqlLexerState::SingleQuoted { escapes: true };
            return 2;
        }
        match word.as_str() {
            // Only the `BEGIN ATOMIC` of a routine opens a block.
            "begin" if self.parens == 0 && self.creates_routine() => self.blocks += 1,
            "case" if self.parens == 0 && self.blocks > 0 => self.blocks += 1,
            "end" if self.parens == 0 => self.blocks = self.blocks.saturating_sub(1),
            _ => {}
        }
        // The longest beginning that matters is `CREATE OR REPLACE FUNCTION`.
        if self.words.len() < 4 {
            self.words.push(word);
        }
        length
    }

    fn creates_routine(&self) -> bool {
        let words: Vec<&str> = self.words.iter().map(String::as_str).collect();
        let rest = match words.as_slice() {
            ["create", "or", "replace", rest @ ..] => rest,
            ["create", rest @ ..] => rest,
            _ => return false,
        };
        matches!(rest.first(), Some(&"function" | &"procedure"))
    }
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Returns the `$tag$` or `$$` at the start of `next`. `$1` is a parameter.
fn dollar_tag(next: &str) -> Option<&str> {
    let tag = &next[1..];
    let length = tag.find(|c| !is_word(c))?;
    let is_valid = tag[length..].starts_with('$') && !tag.starts_with(|c: char| c.is_ascii_digit());
    is_valid.then(|| &next[..length + 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(text: &str) -> (Vec<String>, bool) {
        let mut splitter = Splitter::default();
        let statements = text.lines().flat_map(|line| splitter.push_line(line)).collect();
        (statements, splitter.is_unfinished())
    }

    #[test]
    fn statements_end_at_their_semicolons() {
        let (statements, rest) = split("select 1; select\n2;;\n ; select 3");
        assert_eq!((statements, rest), (vec!["select 1;".into(), "select\n2;".into()], true));
        assert_eq!(split("  \n-- nothing;\n;"), (vec![], false));
        assert_eq!(split(""), (vec![], false));
    }

    #[test]
    fn semicolons_inside_are_none() {
        for statement in [
            "select ';', '''; ', \"a;\"\"b\";",
            r"select E'\';', 'a\';",
            r"select E'a''\';';",
            r"select E'\\', E'é\\\';', /* é; */ § ';';",
            "create function f(begin int) returns int return 1;",
            "select $$ ; $$, $x$ ; $$ ; $x$;",
            "select 1 -- ; '\n;",
            "select /* ; /* ; */ ; */ 1;",
            "create rule r as on insert to t do also (select 1; select 2);",
            "create function f() returns int language sql begin atomic select case when true then 1 end; select 2; end;",
            "create or replace procedure p() language sql begin atomic insert into t values (1); end;",
            "do $body$ begin perform 1; end $body$;",
            "select 'two\nlines;';",
        ] {
            assert_eq!(split(statement), (vec![statement.to_string()], false), "{statement}");
        }
    }

    #[test]
    fn transactions_begin_and_end_as_statements() {
        assert_eq!(split("begin; select 1; end;").0.len(), 3);
        assert_eq!(split("select $1; select 2;").0.len(), 2);
        assert_eq!(
            split("select e'a;b'; select rate'x;';").0,
            ["select e'a;b';", "select rate'x;';"]
        );
    }

    #[test]
    fn tokens_are_whole_and_comments_are_none() {
        let text = "/* a */ SET \"é\"\"x\" -- b\r= E'c''\\'', $d$;$d$;";
        let tokens: Vec<&str> =
            Splitter::default().tokens(text).map(|range| &text[range]).collect();
        assert_eq!(tokens, ["SET", "\"é\"\"x\"", "=", "E'c''\\''", ",", "$d$;$d$"]);
    }

    #[test]
    fn what_is_open_stays_open() {
        for open in
            ["select 'a;", "select \"a;", "select $a$ ;", "select /* ;", "select (1;", "select"]
        {
            assert_eq!(split(open), (vec![], true), "{open}");
        }
    }
}
