//! Copies MySQL's JSON values without changing their numbers. In JSON text, the server reads every
//! fraction as a `DOUBLE`, and not always as the nearest one: the decimal `1.50` would become
//! `1.5`.

use crate::connect::literal;

/// The number of decimal digits that a `DOUBLE` always keeps.
const DOUBLE_DIGITS: usize = 15;

/// Returns an SQL expression that builds the value which the server printed as `text`. `None` if
/// the text itself is exact.
pub(crate) fn exact_expression(text: &str) -> Option<String> {
    let is_number = |token: &str| token.starts_with(|c: char| c == '-' || c.is_ascii_digit());
    if !tokens(text).any(|token| is_number(token) && exact_literal(token).is_some()) {
        return None;
    }
    let to_sql = |token: &str| match token {
        "{" => "JSON_OBJECT(".into(),
        "[" => "JSON_ARRAY(".into(),
        "}" | "]" => ")".into(),
        ":" | "," => ", ".into(),
        _ => match serde_json::from_str::<String>(token) {
            Ok(string) => literal(&string),
            Err(_) => format!(
                "CAST({} AS JSON)",
                is_number(token)
                    .then(|| exact_literal(token))
                    .flatten()
                    .unwrap_or_else(|| literal(token))
            ),
        },
    };
    Some(tokens(text).map(to_sql).collect())
}

/// Returns the number as an SQL literal if parsing it as JSON text would change it. That is so for
/// a number with an exponent, for an integer beyond 64 bits, and for a fraction that is a `DECIMAL`
/// or a `DOUBLE` with many digits. `None` for all other text.
fn exact_literal(number: &str) -> Option<String> {
    if !number.bytes().all(|b| b.is_ascii_digit() || b"+-.eE".contains(&b)) {
        return None;
    }
    let double: f64 = number.parse().ok()?;
    if number.contains(['e', 'E']) {
        return Some(number.into());
    }
    if !number.contains('.') {
        return (number.parse::<i64>().is_err() && number.parse::<u64>().is_err())
            .then(|| number.into());
    }
    // The server prints a `DOUBLE` of ordinary size like this.
    let printed = if double.fract() == 0.0 { format!("{double:.1}") } else { double.to_string() };
    let is_double =
        printed == number && double.abs() < 1e15 && (double == 0.0 || double.abs() >= 1e-15);
    // In SQL, the suffix `e0` makes a literal a `DOUBLE`. Without it, a fraction is a `DECIMAL`.
    match is_double {
        true => (number.len() > DOUBLE_DIGITS).then(|| format!("{number}e0")),
        false => Some(number.into()),
    }
}

/// Splits JSON text into strings, other values and punctuation.
fn tokens(mut text: &str) -> impl Iterator<Item = &str> {
    const PUNCTUATION: [char; 6] = ['{', '}', '[', ']', ':', ','];
    std::iter::from_fn(move || {
        text = text.trim_start();
        let end = match text.chars().next()? {
            '"' => {
                // It begins as true, so that the opening quote is not taken for the closing one.
                let mut is_escaped = true;
                let is_closing_quote = |byte: u8| {
                    let was_escaped = is_escaped;
                    is_escaped = !was_escaped && byte == b'\\';
                    !was_escaped && byte == b'"'
                };
                text.bytes().position(is_closing_quote).map_or(text.len(), |at| at + 1)
            }
            sign if PUNCTUATION.contains(&sign) => 1,
            _ => text.find(PUNCTUATION).unwrap_or(text.len()),
        };
        let (token, rest) = text.split_at(end);
        text = rest;
        Some(token)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    #[test]
    fn only_values_with_numbers_that_would_change_are_built() {
        assert_eq!(
            exact_expression(
                r#"{"a": [1, -1.5, 5.0, "1.50", 18446744073709551615], "\"1.50": null}"#
            ),
            None
        );
        let built = exact_expression(r#"{"it's \"": [1.50, 0.30000000000000004, 2, true]}"#);
        let numbers = "CAST(1.50 AS JSON), CAST(0.30000000000000004e0 AS JSON), CAST('2' AS JSON), CAST('true' AS JSON)";
        assert_eq!(built, Some(format!("JSON_OBJECT('it''s \"', JSON_ARRAY({numbers}))")));
    }

    #[test]
    fn no_text_is_lost_between_the_tokens() {
        let parts = ["{", "}", "[", "]", ":", ",", "\"", "\\", "1.50", "-", "e", "é", "'"];
        let mut random = StdRng::seed_from_u64(mainstay_testkit::next_seed());
        for _ in 0..5000 {
            let text: String = (0..random.random_range(0..12))
                .map(|_| parts[random.random_range(0..parts.len())])
                .collect();
            assert_eq!(tokens(&text).collect::<String>(), text);
            assert!(
                exact_expression(&text)
                    .is_none_or(|built| built.matches('\'').count().is_multiple_of(2)),
                "{text}"
            );
        }
    }
}
