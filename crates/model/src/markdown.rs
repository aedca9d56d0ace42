//! Writes the Markdown of reports, in which text from users, databases and storages stays text.

use crate::sensitive;

/// Escapes text, so that it cannot add lines, cells, links or other markup. It must not begin a
/// line. People hand reports on, so sensitive text is left out.
pub fn escape(text: &str) -> String {
    let chars: Vec<char> = sensitive::hide(text).chars().collect();
    let is_word = |at: usize| chars.get(at).is_some_and(char::is_ascii_alphanumeric);
    let mut escaped = String::new();
    for (at, &c) in chars.iter().enumerate() {
        match c {
            '<' => escaped.push_str("&lt;"),
            '&' => escaped.push_str("&amp;"),
            // An underscore within a word is no markup, and many names have one.
            '_' if at > 0 && is_word(at - 1) && is_word(at + 1) => escaped.push(c),
            '\\' | '`' | '*' | '_' | '~' | '[' | ']' | '|' | '$' => escaped.extend(['\\', c]),
            // These break lines, or change the direction of the text after them.
            '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => escaped.push(' '),
            _ if c.is_control() => escaped.push(' '),
            _ => escaped.push(c),
        }
    }
    // Many viewers make links of bare addresses.
    escaped.replace("://", "\\://").replace("www.", "www\\.")
}

/// Formats a table, and escapes its cells.
pub fn table<const N: usize>(header: [&str; N], rows: &[[String; N]]) -> String {
    if rows.is_empty() {
        return "None.".into();
    }
    let mut lines = vec![format!("| {} |", header.join(" | ")), format!("|{}", "---|".repeat(N))];
    for row in rows {
        let cells = row.each_ref().map(|cell| escape(cell));
        lines.push(format!("| {} |", cells.join(" | ")));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sensitive::Sensitive;

    #[test]
    fn markup_stays_text() {
        for (text, expected) in [
            ("row_counts of a-b", "row_counts of a-b"),
            ("_a_ __b__ **c** `d` ~e~", r"\_a\_ \_\_b\_\_ \*\*c\*\* \`d\` \~e\~"),
            ("![a](https://b.example/c)", r"!\[a\](https\://b.example/c)"),
            ("<img src=a> &lt;", "&lt;img src=a> &amp;lt;"),
            (r"a\|b|c", r"a\\\|b\|c"),
            ("a\n# b\u{202e}c", "a # b c"),
        ] {
            assert_eq!(escape(text), expected);
        }
        assert!(!escape(&Sensitive("4711").to_string()).contains("4711"));
    }
}
