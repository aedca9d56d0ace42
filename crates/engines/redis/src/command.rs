//! Splits the command of an assertion query into words.

use mainstay_drivers::Result;
use mainstay_model::Error;

/// The most words that a command can have.
const MAX_WORDS: usize = 64;

/// Splits a command at whitespace. A word in quotes can contain spaces.
pub(crate) fn split_words(query: &str) -> Result<Vec<String>> {
    let invalid = |message: &str| Error::invalid("query", message.to_string());
    let mut words = Vec::new();
    let mut chars = query.trim().chars().peekable();
    while let Some(first) = chars.peek().copied() {
        if first.is_whitespace() {
            chars.next();
            continue;
        }
        let quote = matches!(first, '"' | '\'').then_some(first);
        if quote.is_some() {
            chars.next();
        }
        let mut word = String::new();
        loop {
            match (chars.next(), quote) {
                (None, Some(_)) => return Err(invalid("a quote is missing at the end")),
                (None, None) => break,
                (Some(c), Some(q)) if c == q => break,
                (Some('\\'), Some(_)) => {
                    word.push(chars.next().ok_or_else(|| invalid("a quote is missing at the end"))?)
                }
                (Some(c), None) if c.is_whitespace() => break,
                (Some(c), _) => word.push(c),
            }
        }
        words.push(word);
    }
    if words.is_empty() || words.len() > MAX_WORDS || words[0].is_empty() {
        return Err(invalid("a command must have 1 to 64 words"));
    }
    Ok(words)
}
