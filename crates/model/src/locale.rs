//! The collation locale that is given when a cluster is created.

use crate::{Error, Result, error::sanitize};

/// The locale that sorts by byte value. Its order is the same on every host and never changes.
pub const C_LOCALE: &str = "C";

/// Parses a language tag as browsers and ICU use it: `de`, `de-AT`, or `und` for the
/// language-neutral order. The C library's form, `de_AT.UTF-8`, is accepted too.
pub fn parse(text: &str) -> Result<String> {
    if ["C", "POSIX", "C.UTF-8"].contains(&text) {
        return Ok(C_LOCALE.into());
    }
    let tag = text.split(['.', '@']).next().unwrap_or_default().replace('_', "-");
    let mut parts = tag.split('-');
    let language = parts.next().unwrap_or_default();
    let is_language =
        (2..=3).contains(&language.len()) && language.bytes().all(|b| b.is_ascii_alphabetic());
    let is_part = |part: &str| {
        (1..=8).contains(&part.len()) && part.bytes().all(|b| b.is_ascii_alphanumeric())
    };
    if is_language && tag.len() <= 60 && parts.all(is_part) {
        return Ok(tag);
    }
    let sentence = format!(
        "\"{}\" is not a valid locale; use a language such as de or en-US, und for all languages, or C for byte order",
        sanitize(text)
    );
    Err(Error::invalid("locale", sentence))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn languages_are_read_in_both_forms() {
        for (text, tag) in [
            ("de", "de"),
            ("de_AT.UTF-8", "de-AT"),
            ("und-u-ks-level2", "und-u-ks-level2"),
            ("POSIX", "C"),
            ("C.UTF-8", "C"),
        ] {
            assert_eq!(parse(text).unwrap(), tag);
        }
        for bad in ["", "german", "de AT", "de-", "--version", "d1", "de-AT\n"] {
            assert_eq!(parse(bad).unwrap_err().field.as_deref(), Some("locale"), "{bad}");
        }
    }
}
