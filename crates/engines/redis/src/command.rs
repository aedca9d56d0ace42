//! Splits the command of an assertion query into words.

use mainstay_drivers::Result;
use mainstay_model::Error;

/// Most words of a command.
const WORDS: usize = 64;

/// A command as people type it: words apart by spaces, in quotes where they hold some.
pub(crate) fn words(question: &str) -> Result<Vec<String>> {
    let bad = |why: &str| Error::invalid("query", why.to_string());
    let mut words = Vec::new();
    let mut chars = question.trim().chars().peekable();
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
                (None, Some(_)) => return Err(bad("a quote is missing at the end")),
                (None, None) => break,
                (Some(c), Some(q)) if c == q => break,
                (Some('\\'), Some(_)) => {
                    word.push(chars.next().ok_or_else(|| bad("a quote is missing at the end"))?)
                }
                (Some(c), None) if c.is_whitespace() => break,
                (Some(c), _) => word.push(c),
            }
        }
        words.push(word);
    }
    if words.is_empty() || words.len() > WORDS || words[0].is_empty() {
        return Err(bad("a command must have 1 to 64 words"));
    }
    Ok(words)
}
