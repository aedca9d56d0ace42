//! Tokenizes one statement, and edits its tokens without changing any other byte.

use crate::{migration::pipe::find_bytes, split::begins_comment};
use std::ops::Range;

/// How many tokens of an `INSERT` or `REPLACE` are read. They are enough to find its table.
const MAX_INSERT_TOKENS: usize = 8;
/// How many tokens of another statement are read. No definition has more, and each token takes more
/// memory than its text.
const MAX_TOKENS: usize = 1_000_000;

/// A word, a quoted string or name, or one other byte.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Token<'a> {
    pub offset: usize,
    pub text: &'a [u8],
}

impl Token<'_> {
    pub fn end(&self) -> usize {
        self.offset + self.text.len()
    }

    pub fn is(&self, word: &str) -> bool {
        self.text.eq_ignore_ascii_case(word.as_bytes())
    }

    pub fn is_any(&self, words: &[&str]) -> bool {
        words.iter().any(|word| self.is(word))
    }

    /// Whether the token is a string in single or double quotes.
    pub fn is_text(&self) -> bool {
        matches!(self.text, [b'\'' | b'"', ..])
    }

    /// Returns the token's text without its quotes.
    pub fn value(&self) -> String {
        match self.text {
            [quote @ (b'\'' | b'"' | b'`'), inner @ .., _] => {
                let quote = char::from(*quote).to_string();
                String::from_utf8_lossy(inner).replace(&quote.repeat(2), &quote)
            }
            text => String::from_utf8_lossy(text).into_owned(),
        }
    }

    /// Whether it is one of these names, with or without quotes.
    pub fn names_any(&self, names: &[&str]) -> bool {
        let value = self.value();
        names.iter().any(|name| value.eq_ignore_ascii_case(name))
    }
}

/// Splits the text into tokens, and skips comments. The text between `/*!50003` and `*/` counts as
/// code.
pub(crate) fn tokens(text: &[u8], backslash_escapes: bool) -> impl Iterator<Item = Token<'_>> {
    let mut offset = 0;
    std::iter::from_fn(move || {
        while let Some(length) = skipped_length(&text[offset..]) {
            offset += length;
        }
        let rest = &text[offset..];
        let length = match *rest.first()? {
            b'`' => quoted_length(rest, false),
            b'\'' | b'"' => quoted_length(rest, backslash_escapes),
            _ => rest
                .iter()
                .take_while(|byte| {
                    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..)
                })
                .count()
                .max(1),
        };
        offset += length;
        Some(Token { offset: offset - length, text: &rest[..length] })
    })
}

/// Returns the length of leading whitespace, of a comment, or of the start or end of an executable
/// comment.
fn skipped_length(rest: &[u8]) -> Option<usize> {
    match rest {
        [first, ..] if first.is_ascii_whitespace() => Some(1),
        [b'#', ..] | [b'-', b'-'] | [b'-', b'-', b' ' | b'\t' | b'\r' | b'\n', ..] => {
            Some(find_bytes(rest, "\n").unwrap_or(rest.len()))
        }
        [b'/', b'*', inner @ ..] if begins_comment(rest) => {
            Some(find_bytes(inner, "*/").map_or(rest.len(), |end| end + 4))
        }
        [b'/', b'*', b'!', after @ ..] | [b'/', b'*', b'M', b'!', after @ ..] => Some(
            rest.len() - after.len()
                + after.iter().take_while(|byte| byte.is_ascii_digit()).count(),
        ),
        [b'*', b'/', ..] => Some(2),
        _ => None,
    }
}

/// Returns the length of the quoted text at the start of `rest`, with its quotes. A doubled quote
/// does not end it. Without a closing quote, it is all of `rest`.
fn quoted_length(rest: &[u8], backslash_escapes: bool) -> usize {
    let mut offset = 1;
    while offset < rest.len() {
        offset += match rest[offset] {
            b'\\' if backslash_escapes => 2,
            byte if byte != rest[0] => 1,
            _ if rest.get(offset + 1) == Some(&rest[0]) => 2,
            _ => return offset + 1,
        };
    }
    rest.len()
}

/// A statement with its tokens and the edits that are applied when it is written.
pub(super) struct Statement<'a> {
    pub text: &'a [u8],
    pub backslash_escapes: bool,
    /// An `INSERT` or `REPLACE` has only its first tokens here.
    pub tokens: Vec<Token<'a>>,
    edits: Vec<(Range<usize>, String)>,
}

impl<'a> Statement<'a> {
    pub fn new(text: &'a [u8], backslash_escapes: bool) -> Statement<'a> {
        let has_rows = tokens(text, backslash_escapes)
            .next()
            .is_some_and(|verb| verb.is_any(&["INSERT", "REPLACE"]));
        let tokens = tokens(text, backslash_escapes)
            .take(if has_rows { MAX_INSERT_TOKENS } else { MAX_TOKENS })
            .collect();
        Statement { text, backslash_escapes, tokens, edits: vec![] }
    }

    /// Returns the token at this index, or an empty one after the end.
    pub fn token(&self, index: usize) -> Token<'a> {
        self.tokens.get(index).copied().unwrap_or_default()
    }

    /// Whether these words follow each other from the token at this index on.
    pub fn has_words_at(&self, index: usize, words: &[&str]) -> bool {
        words.iter().enumerate().all(|(n, word)| self.token(index + n).is(word))
    }

    /// Returns the index of the first token from which these words follow each other.
    pub fn position(&self, words: &[&str]) -> Option<usize> {
        (0..self.tokens.len()).find(|at| self.has_words_at(*at, words))
    }

    /// Returns the indexes of the tokens outside of all parentheses.
    pub fn top_level_indexes(&self) -> Vec<usize> {
        let mut depth = 0;
        let is_outside = |at: &usize| {
            depth += i32::from(self.tokens[*at].is("(")) - i32::from(self.tokens[*at].is(")"));
            depth == 0
        };
        (0..self.tokens.len()).filter(is_outside).collect()
    }

    /// Replaces these tokens with `new`.
    pub fn replace(&mut self, tokens: Range<usize>, new: &str) {
        for (n, token) in self.tokens.iter().take(tokens.end).skip(tokens.start).enumerate() {
            self.edits
                .push((token.offset..token.end(), if n == 0 { new.into() } else { String::new() }));
        }
    }

    /// Inserts `new` and a space before the token with the index `before`.
    pub fn insert(&mut self, before: usize, new: &str) {
        let offset = self.token(before).offset;
        self.edits.push((offset..offset, format!("{new} ")));
    }

    /// Writes the edited statement with as many lines as before, so that errors name the line of
    /// the file. An edit that overlaps an earlier one is skipped.
    pub fn write(mut self, output: &mut impl std::io::Write) -> std::io::Result<()> {
        self.edits.sort_by_key(|(old, _)| (old.start, old.end));
        let mut offset = 0;
        for (old, new) in self.edits {
            if old.start >= offset {
                output.write_all(
                    &[
                        &self.text[offset..old.start],
                        new.as_bytes(),
                        &line_ends(&self.text[old.clone()]),
                    ]
                    .concat(),
                )?;
                offset = old.end;
            }
        }
        output.write_all(&self.text[offset..])
    }
}

/// Returns only the line feeds of the text.
pub(super) fn line_ends(text: &[u8]) -> Vec<u8> {
    text.iter().copied().filter(|byte| *byte == b'\n').collect()
}
