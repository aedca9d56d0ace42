//! Helpers for text. Files are decoded as editors, Windows and spreadsheets save them: with a
//! byte-order mark, in UTF-16, with any line ends. A misread key or password fails when it is
//! needed most, so input that is not certainly text is refused.

use crate::{Error, ErrorCode, ErrorKind, Result, Time};
use encoding_rs::{Encoding, UTF_8};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::{fmt::Display, io::Read};

const BYTE_ORDER_MARK: char = '\u{feff}';

/// The largest file with a script, keys, certificates or a secret.
const MAX_FILE_BYTES: usize = 1 << 20;

/// Quotes the text for a shell, if necessary. The name of a database or of its user can have any
/// character, and people paste commands into a shell.
pub fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:@".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) { text.into() } else { shell_quote(text) }
}

/// Quotes the text for a shell, even if it is a plain word.
pub fn shell_quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Percent-encodes a part of a URL: all but the unreserved characters of RFC 3986.
pub fn percent_encode(text: &str) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// Percent-encodes a path, and keeps its slashes.
pub fn percent_encode_path(path: &str) -> String {
    path.split('/').map(percent_encode).collect::<Vec<_>>().join("/")
}

/// Reads and [`decode`]s a user's file. It stops early if the file is too large, as it may be a
/// dump that was given by mistake, or have no end.
pub fn read(file: impl Read) -> Result<String> {
    let mut bytes = vec![];
    file.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > MAX_FILE_BYTES {
        let message = format!(
            "the file is larger than {} MiB, the limit for scripts, keys and certificates; check that it is the right file, or shorten it",
            MAX_FILE_BYTES >> 20
        );
        return Err(Error::new(ErrorKind::TooLarge, ErrorCode::TooLarge, message));
    }
    decode(&bytes)
}

/// Decodes a file in UTF-8, or in UTF-16 with a byte-order mark. Converts its line ends to `\n`.
pub fn decode(bytes: &[u8]) -> Result<String> {
    let (encoding, mark_length) = Encoding::for_bom(bytes).unwrap_or((UTF_8, 0));
    let text = encoding
        .decode_without_bom_handling_and_without_replacement(&bytes[mark_length..])
        .ok_or_else(|| unreadable(&format!("it is not valid {}", encoding.name())))?;
    // Some programs write a NUL byte after the last line.
    let text = text.strip_suffix('\0').filter(|rest| rest.ends_with('\n')).unwrap_or(&text);
    if text.contains('\0') {
        return Err(unreadable("it contains zero bytes"));
    }
    let text = text.replace("\r\n", "\n");
    // A lone `\r` counts as a line end only if the text has no `\n`.
    Ok(if text.contains('\n') { text } else { text.replace('\r', "\n") })
}

fn unreadable(why: &str) -> Error {
    Error::malformed(format!("this is not a text file: {why}; save it as UTF-8"))
}

/// Returns the only non-blank line of a file with a password, secret or key. Spaces in the line are
/// kept, as they may belong to a password.
pub fn single_line(text: &str) -> Result<&str> {
    let mut lines = text.lines().filter(|line| !line.trim().is_empty());
    match (lines.next(), lines.count()) {
        (Some(line), 0) => Ok(line),
        (None, _) => Err(Error::malformed("the input is empty")),
        (_, more) => Err(Error::malformed(format!(
            "the input has {} lines, but only one line is allowed",
            more + 1
        ))),
    }
}

/// Formats a number with its noun in the singular or plural: `1 gap`, `2 gaps`, `0 copies`.
pub fn pluralize<N: Display + PartialEq + From<u8>>(n: N, noun: &str) -> String {
    if n == N::from(1) {
        return format!("{n} {noun}");
    }
    match noun.strip_suffix('y').filter(|stem| !stem.ends_with(['a', 'e', 'o'])) {
        Some(stem) => format!("{n} {stem}ies"),
        None => format!("{n} {noun}s"),
    }
}

/// Spells the kind of an operation with spaces, for an operation that has no better name.
pub fn kind_in_words(kind: &str) -> String {
    kind.replace('_', " ")
}

/// Replaces every RFC 3339 time in `text` that ends with `Z` by what `shown` returns for it.
pub fn reformat_times(text: &str, shown: impl Fn(Time) -> String) -> String {
    let reformat = |piece: &str| match time_in(piece) {
        Some((word, at)) => shown(at) + &piece[word.len()..],
        None => piece.into(),
    };
    text.split_inclusive(ends_word).map(reformat).collect()
}

/// The times that [`reformat_times`] replaces, as they are written, each once.
pub fn times_in(text: &str) -> Vec<String> {
    let mut times: Vec<String> = vec![];
    for (word, _) in text.split_inclusive(ends_word).filter_map(time_in) {
        if times.iter().all(|time| time != word) {
            times.push(word.into());
        }
    }
    times
}

fn ends_word(c: char) -> bool {
    c.is_whitespace() || matches!(c, '(' | ')' | ',' | ';')
}

/// The word without its punctuation, if it is a time that ends with `Z`.
fn time_in(piece: &str) -> Option<(&str, Time)> {
    let word = piece.trim_end_matches(|c: char| ends_word(c) || c == '.' || c == ':');
    if !word.ends_with('Z') {
        return None;
    }
    Some((word, Time::parse(word)?))
}

/// Splits a list at commas, semicolons, spaces and line ends.
pub fn split_list(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c.is_whitespace() || matches!(c, ',' | ';' | BYTE_ORDER_MARK))
        .filter(|item| !item.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "clé 1\nand 2\n";

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn a_zero_after_the_last_line_is_no_part_of_it() {
        assert_eq!(
            (decode(b"a\n\0").unwrap(), decode(b"\n\0").unwrap()),
            ("a\n".into(), "\n".into())
        );
        assert!(decode(b"abc\0").is_err());
    }

    #[test]
    fn a_text_is_the_same_however_it_was_saved() {
        let windows = TEXT.replace('\n', "\r\n");
        let marked = format!("{BYTE_ORDER_MARK}{windows}");
        for saved in [
            TEXT.as_bytes().to_vec(),
            windows.clone().into_bytes(),
            marked.clone().into_bytes(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
            TEXT.replace('\n', "\r").into_bytes(),
        ] {
            assert_eq!(decode(&saved).as_deref(), Ok(TEXT), "{saved:?}");
        }
        assert_eq!(decode(b"a\rb\n").as_deref(), Ok("a\rb\n"));
    }

    #[test]
    fn what_is_not_surely_text_is_refused() {
        let odd = [&utf16(&format!("{BYTE_ORDER_MARK}a"), u16::to_le_bytes)[..], b"x"].concat();
        for bad in [
            &b"cl\xe9"[..],
            b"a\0b",
            b"abcde\0",
            b"a\0b\0c\0\0d",
            b"PK\x03\x04\0\0\0\0",
            &odd,
            &utf16("no mark\n", u16::to_le_bytes),
            &utf16("no mark\n", u16::to_be_bytes),
            &[0xff, 0xfe, 0, 0xd8],
            &[0xff, 0xfe, 0, 0],
        ] {
            assert!(decode(bad).unwrap_err().message.contains("UTF-8"), "{bad:?}");
        }
    }

    #[test]
    fn a_file_without_an_end_is_refused() {
        assert_eq!(read(std::io::repeat(b'a').take(1 << 20)).unwrap().len(), 1 << 20);
        assert!(read(std::io::repeat(b'a')).unwrap_err().message.contains("larger than 1 MiB"));
    }

    #[test]
    fn a_secret_stands_alone() {
        for text in ["s3 cret", "s3 cret\n", "\n  \ns3 cret\n\n \n"] {
            assert_eq!(single_line(text), Ok("s3 cret"));
        }
        assert_eq!(single_line(" a \n"), Ok(" a "));
        assert!(single_line("\n \n").unwrap_err().message.contains("empty"));
        assert!(single_line("a\nb\n").unwrap_err().message.contains("2 lines"));
    }

    #[test]
    fn only_plain_words_reach_a_shell_without_quotes() {
        assert_eq!(
            ["/srv/a-1.b", "", "{a,b}", "it's"].map(shell_word),
            ["/srv/a-1.b", "''", "'{a,b}'", r"'it'\''s'"]
        );
    }

    #[test]
    fn only_unreserved_characters_stay_in_a_url() {
        assert_eq!(percent_encode_path("a b/ü~+-._"), "a%20b/%C3%BC~%2B-._");
        assert_eq!(percent_encode("a/b"), "a%2Fb");
    }

    #[test]
    fn one_is_no_plural() {
        assert_eq!(
            [pluralize(1, "gap"), pluralize(2, "gap"), pluralize(0, "copy"), pluralize(7, "day")],
            ["1 gap", "2 gaps", "0 copies", "7 days"]
        );
    }

    #[test]
    fn lists_have_any_sign_between() {
        for text in ["a,b", "a, b", "a b", "a;b", "a\r\nb\r\n", "\u{feff}a\n\nb,", " a\t b "] {
            assert_eq!(split_list(text).collect::<Vec<_>>(), ["a", "b"], "{text:?}");
        }
        assert_eq!(split_list(" , \n").count(), 0);
    }
}
