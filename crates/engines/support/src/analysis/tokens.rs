//! Helpers for the tokens of a statement: its words, quoted texts and single punctuation
//! characters.

/// Whether the token is one of these keywords.
pub fn is_any(token: &str, keywords: &[&str]) -> bool {
    keywords.iter().any(|keyword| token.eq_ignore_ascii_case(keyword))
}

/// Whether the first word, after any parentheses, is one of these keywords.
pub fn begins_with(tokens: &[&str], keywords: &[&str]) -> bool {
    tokens.iter().find(|token| **token != "(").is_some_and(|first| is_any(first, keywords))
}

/// Returns the name that an identifier stands for, without its quotes.
pub fn unquoted(token: &str) -> String {
    for quote in ["\"", "`"] {
        if let Some(inner) = token.strip_prefix(quote).and_then(|rest| rest.strip_suffix(quote)) {
            return inner.replace(&quote.repeat(2), quote);
        }
    }
    token.into()
}

/// Whether the token is an identifier for this name. Only double quotes make the case matter.
pub fn is_name(token: &str, name: &str) -> bool {
    match token.starts_with('"') {
        true => unquoted(token) == name,
        false => unquoted(token).eq_ignore_ascii_case(name),
    }
}

/// Returns the positions of the tokens outside of parentheses, and of the outermost parentheses.
pub fn top_level(tokens: &[&str]) -> Vec<usize> {
    let mut depth = 0_usize;
    let mut positions = vec![];
    for (position, token) in tokens.iter().enumerate() {
        if *token == ")" {
            depth = depth.saturating_sub(1);
        }
        if depth == 0 {
            positions.push(position);
        }
        if *token == "(" {
            depth += 1;
        }
    }
    positions
}
