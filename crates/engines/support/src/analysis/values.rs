//! Puts the values that a user gave in the place of a statement's placeholders. A value becomes a
//! constant, never code.

use super::tokens::is_any;
use mainstay_model::{
    Error, Result,
    query_analysis::{MAX_STATEMENT_CHARS, QueryParameter},
    text::pluralize,
};
use std::{collections::BTreeMap, ops::Range};

/// How many characters before a placeholder go into its label.
const LABEL_CHARS: usize = 40;
/// How far before a placeholder the words of its label may begin.
const LABEL_SEARCH_BYTES: usize = 10 * LABEL_CHARS;
/// The limit for a filled statement. A long value for a parameter that is used many times could
/// otherwise exhaust the memory.
const MAX_FILLED_BYTES: usize = 10 * MAX_STATEMENT_CHARS;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placeholder {
    /// The placeholder's bytes in the statement.
    pub range: Range<usize>,
    /// Placeholders with the same number get the same value.
    pub number: usize,
    /// Whether its value is a comma-separated list, of which each item becomes a constant.
    pub is_list: bool,
}

/// Returns the first placeholder of each number.
fn by_number(placeholders: &[Placeholder]) -> BTreeMap<usize, &Placeholder> {
    let mut first = BTreeMap::new();
    for placeholder in placeholders {
        first.entry(placeholder.number).or_insert(placeholder);
    }
    first
}

/// Returns one parameter for each number, labelled with the text before its first placeholder.
pub fn parameters(statement: &str, placeholders: &[Placeholder]) -> Vec<QueryParameter> {
    let parameter = |placeholder: &Placeholder| {
        // Without a limit, each label in a long list without spaces would read the whole list.
        let end = placeholder.range.end;
        let before =
            &statement[statement.floor_char_boundary(end.saturating_sub(LABEL_SEARCH_BYTES))..end];
        let mut words = vec![];
        let mut length = 0;
        for word in before.split_whitespace().rev() {
            length += word.chars().count() + 1;
            if length > LABEL_CHARS {
                break;
            }
            words.insert(0, word);
        }
        if words.is_empty() {
            // Text without spaces is cut inside a word, as a bare placeholder tells nothing.
            let start = before.char_indices().rev().nth(LABEL_CHARS - 1).map_or(0, |(at, _)| at);
            words.push(&before[start..]);
        }
        QueryParameter { label: words.join(" "), is_list: placeholder.is_list }
    };
    by_number(placeholders).into_values().map(parameter).collect()
}

/// Replaces the placeholders, which must be in the order of the statement, with the values. `quote`
/// makes a string constant.
pub fn fill(
    statement: &str,
    placeholders: &[Placeholder],
    values: &[String],
    quote: fn(&str) -> String,
) -> Result<String> {
    let numbers = by_number(placeholders);
    if numbers.len() != values.len() {
        let message = format!(
            "the query has {}, but got {}",
            pluralize(numbers.len(), "parameter"),
            pluralize(values.len(), "value")
        );
        return Err(Error::invalid("values", message));
    }
    let values: BTreeMap<usize, &String> = numbers.into_keys().zip(values).collect();
    let mut filled = String::new();
    let mut copied_to = 0;
    for placeholder in placeholders {
        let value = values[&placeholder.number].as_str();
        let items = if placeholder.is_list { list_items(value) } else { vec![value] };
        let constants = Vec::from_iter(items.into_iter().map(|item| constant(item, quote)));
        filled.push_str(&statement[copied_to..placeholder.range.start]);
        // Without the spaces, a negative number after a minus would begin a comment.
        filled.push_str(&format!(" {} ", constants.join(", ")));
        copied_to = placeholder.range.end;
        if filled.len() > MAX_FILLED_BYTES {
            return Err(Error::invalid(
                "values",
                "the values make the statement too long; use shorter ones",
            ));
        }
    }
    filled.push_str(&statement[copied_to..]);
    Ok(filled)
}

/// Splits at the commas outside of single quotes.
fn list_items(list: &str) -> Vec<&str> {
    let mut is_quoted = false;
    let separates = |c: char| {
        is_quoted ^= c == '\'';
        c == ',' && !is_quoted
    };
    list.split(separates).map(str::trim).collect()
}

/// Converts a value to an SQL constant. Only numbers, `NULL`, `TRUE` and `FALSE` stay unquoted.
fn constant(value: &str, quote: fn(&str) -> String) -> String {
    let bare = value.trim();
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
    let is_number = bare.strip_prefix('-').unwrap_or(bare).splitn(2, '.').all(is_digits);
    if is_number || is_any(bare, &["NULL", "TRUE", "FALSE"]) {
        return bare.into();
    }
    match bare.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\'')) {
        Some(text) => quote(&text.replace("''", "'")),
        None => quote(value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quote(text: &str) -> String {
        format!("<{text}>")
    }

    #[test]
    fn only_numbers_and_three_words_stay_without_quotes() {
        for (value, is_list, expected) in [
            ("42", false, "42"),
            (" -1.5 ", false, "-1.5"),
            ("null", false, "null"),
            ("'42'", false, "<42>"),
            ("'o''clock'", false, "<o'clock>"),
            ("", false, "<>"),
            ("'", false, "<'>"),
            ("1.2.3", false, "<1.2.3>"),
            ("--1", false, "<--1>"),
            ("1; DELETE FROM t", false, "<1; DELETE FROM t>"),
            ("'a' OR f() OR 'b'", false, "<a' OR f() OR 'b>"),
            ("1, 2", false, "<1, 2>"),
            ("1, 'a,b', f()", true, "1, <a,b>, <f()>"),
        ] {
            let placeholders = [Placeholder { range: 3..4, number: 1, is_list }];
            let filled = fill("a -?", &placeholders, &[value.into()], quote);
            assert_eq!(filled, Ok(format!("a - {expected} ")), "{value}");
        }
    }

    #[test]
    fn a_parameter_that_is_used_twice_takes_one_value() {
        let statement = "a = $2 OR b = $1 OR c = $2";
        let placeholders = [(4, 2), (14, 1), (24, 2)].map(|(at, number)| Placeholder {
            range: at..at + 2,
            number,
            is_list: false,
        });
        let labels =
            parameters(statement, &placeholders).into_iter().map(|parameter| parameter.label);
        assert_eq!(Vec::from_iter(labels), ["a = $2 OR b = $1", "a = $2"]);
        let filled = fill(statement, &placeholders, &["1".into(), "2".into()], quote);
        assert_eq!(filled.unwrap(), "a =  2  OR b =  1  OR c =  2 ");
        let refused = fill(statement, &placeholders, &["1".into()], quote).unwrap_err();
        assert_eq!(refused.message, "the query has 2 parameters, but got 1 value");
        let long = ["1".to_string(), "x".repeat(MAX_FILLED_BYTES / 2)];
        assert!(fill(statement, &placeholders, &long, quote).is_err());
    }

    #[test]
    fn a_label_has_context_in_a_text_without_spaces() {
        let statement = format!("select {}+$1", "ä".repeat(50));
        let range = statement.len() - 2..statement.len();
        let found = parameters(&statement, &[Placeholder { range, number: 1, is_list: false }]);
        assert_eq!(found[0].label, format!("{}+$1", "ä".repeat(LABEL_CHARS - 3)));
    }
}
