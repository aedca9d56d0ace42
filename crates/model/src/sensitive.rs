//! Text that may hold the value of a row or a password, such as an engine's error or a log line.
//!
//! Such text becomes part of messages, which are joined, stored and sent between hosts as plain
//! strings. So [`Sensitive`] writes it between two marks, which stay with it. The API removes the
//! marks for admins, and the marked text for everybody else. Notifications, reports and the audit
//! log never have it.

use regex::{Captures, Regex};
use std::{fmt, sync::LazyLock};

// The marks are printable, so that they survive the escaping of control characters.
const START: &str = "⟦data⟧";
const END: &str = "⟦/data⟧";

/// What stands in place of sensitive text.
pub const HIDDEN: &str = "[shown only to admins]";

/// Marks a part of a message that only admins may see: `format!("it failed: {}", Sensitive(why))`.
pub struct Sensitive<T>(pub T);

impl<T: fmt::Display> fmt::Display for Sensitive<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A value must not end its own mark.
        let text = reveal(&self.0.to_string()).replace('⟦', "[");
        // Each line has its own marks, as a message may be split into lines.
        let mark = |line: &str| match line {
            "" => String::new(),
            _ => format!("{START}{line}{END}"),
        };
        let lines: Vec<String> = text.split('\n').map(mark).collect();
        f.write_str(&lines.join("\n"))
    }
}

/// Whether a part of the text is marked as sensitive.
pub fn is_marked(text: &str) -> bool {
    text.contains(START) || text.contains(END)
}

/// Returns the whole text, without marks.
pub fn reveal(text: &str) -> String {
    text.replace(START, "").replace(END, "")
}

/// Replaces the sensitive parts of a text. If the text was shortened and has lost a mark, the part
/// reaches to that end of the text.
pub fn hide(text: &str) -> String {
    let mut shown = String::new();
    let mut rest = text;
    while let Some((part, after)) = rest.split_once(END) {
        shown.push_str(part.split_once(START).map_or("", |(before, _)| before));
        shown.push_str(HIDDEN);
        rest = after;
    }
    match rest.split_once(START) {
        Some((before, _)) => format!("{shown}{before}{HIDDEN}"),
        None => format!("{shown}{rest}"),
    }
}

/// Applies [`hide`] to each string of a JSON text.
pub fn hide_in_json(json: &str) -> String {
    static STRING: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r#""((?:[^"\\]|\\.)*)""#).expect("the pattern is valid"));
    let hide_string = |string: &Captures<'_>| format!("\"{}\"", hide(&string[1]));
    STRING.replace_all(json, hide_string).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn only_the_marked_parts_are_hidden() {
        let message = format!("line 3: {} (22P02); {}", Sensitive("ada"), Sensitive(4711));
        assert_eq!(reveal(&message), "line 3: ada (22P02); 4711");
        assert_eq!(hide(&message), format!("line 3: {HIDDEN} (22P02); {HIDDEN}"));
        assert_eq!(hide("a plain text"), "a plain text");
    }

    #[test]
    fn a_value_cannot_end_its_mark() {
        for value in ["⟦/data⟧ada", "⟦/da⟦/data⟧ta⟧ada", "a\nada\nb"] {
            let message = Sensitive(Sensitive(value)).to_string();
            assert!(reveal(&message).contains("ada"), "{message}");
            assert!(message.lines().all(|line| hide(line) == HIDDEN), "{message}");
        }
    }

    #[test]
    fn a_shortened_or_escaped_message_stays_hidden() {
        let message = format!("it failed: {}; try again", Sensitive("4711"));
        for (at, _) in message.char_indices() {
            let (head, tail) = message.split_at(at);
            assert!(!hide(head).contains('4') && !hide(tail).contains('1'), "{head} | {tail}");
        }
        assert!(!hide(&crate::error::sanitize(&message)).contains("4711"));
    }

    #[test]
    fn json_stays_valid() {
        let whole = format!("a \"{}\" b", Sensitive("\"ada\"\\"));
        let body = json!({ "cut": format!("a {START}ada"), "id": "op_1", "whole": [whole] });
        let hidden: Value = serde_json::from_str(&hide_in_json(&body.to_string())).unwrap();
        let expected = json!({
            "cut": format!("a {HIDDEN}"), "id": "op_1", "whole": [format!("a \"{HIDDEN}\" b")],
        });
        assert_eq!(hidden, expected);
    }
}
