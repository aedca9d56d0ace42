//! Assertions: a user's own checks of a cluster's data, each a query in the engine's language with
//! its expected result. Every restore test runs them on the restored data.

use crate::{Error, Name, Result, Sensitive, backup::Check};
use regex::Regex;
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

/// The maximum number of assertions (a user's queries that check restored data) of a cluster.
pub const MAX_ASSERTIONS: usize = 50;
/// The maximum length of a query with which a user checks restored data, in bytes.
pub const MAX_QUERY_BYTES: usize = 8 << 10;
/// The maximum length of an expected result, in bytes.
pub const MAX_EXPECT_BYTES: usize = 1 << 10;
/// The number of characters of a result that are shown.
const MAX_SHOWN_CHARS: usize = 200;

/// A user's check of a cluster's data: a query with its expected result, which every restore test
/// runs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Assertion {
    /// The name that the user gave this data check. The restore test reports its result under it.
    pub name: Name,
    /// One query, or one command with its arguments.
    pub query: String,
    /// The result that the query must give for the assertion to pass.
    pub expect: Expectation,
}

impl Assertion {
    /// Validates the name, the query's length and characters, and the expected result. Only the
    /// engine can check the query's syntax.
    pub fn new(name: &str, query: &str, expect: &str) -> Result<Assertion> {
        let name = Name::parse(name)?;
        let query = query.trim();
        if query.is_empty() || query.len() > MAX_QUERY_BYTES {
            return Err(Error::invalid("query", format!("must be 1 to {MAX_QUERY_BYTES} bytes")));
        }
        if query.chars().any(|c| c.is_control() && !matches!(c, '\n' | '\r' | '\t')) {
            return Err(Error::invalid(
                "query",
                "control characters are not allowed, except tabs and line breaks",
            ));
        }
        Ok(Assertion { name, query: query.into(), expect: expect.parse()? })
    }

    /// The name under which a restore test reports this data check's result: `assertion:NAME`.
    pub fn check_name(&self) -> String {
        format!("{CHECK_PREFIX}{}", self.name)
    }
}

/// The prefix that marks, among a restore test's results, those of the user's own queries.
pub const CHECK_PREFIX: &str = "assertion:";
/// The name of the restore test's result that lists the user's queries that were not run, because
/// this kind of backup lacks their data.
pub const SKIPPED_CHECK: &str = "skipped_assertions";

/// Marks the results of assertions as sensitive. Earlier versions stored them unmarked, and so does a
/// host that is not upgraded yet.
pub fn with_marked_results(mut checks: Vec<Check>) -> Vec<Check> {
    for check in checks.iter_mut().filter(|check| check.name.starts_with(CHECK_PREFIX)) {
        check.detail = Sensitive(&check.detail).to_string();
    }
    checks
}

/// The expected result of a query. A result is text, with one line per row and tabs between
/// columns.
#[derive(Debug, Clone, PartialEq)]
pub enum Expectation {
    /// The same text, or the same number.
    Equals(String),
    /// The result is a number, and not less than this one.
    AtLeast(f64),
    /// The result is a number, and not greater than this one.
    AtMost(f64),
    /// A regular expression that must match somewhere in the result.
    Matches(String),
    /// The result has some text besides whitespace.
    NotEmpty,
}

const FORMS: &str = "\"equals TEXT\", \"at least NUMBER\", \"at most NUMBER\", \"matches REGULAR EXPRESSION\" or \"not empty\"";

impl FromStr for Expectation {
    type Err = Error;
    fn from_str(text: &str) -> Result<Expectation> {
        let text = text.trim();
        if text.len() > MAX_EXPECT_BYTES {
            return Err(Error::invalid(
                "expect",
                format!("the expected result must be at most {MAX_EXPECT_BYTES} bytes"),
            ));
        }
        let number = |rest: &str| {
            let number = rest.parse::<f64>().ok().filter(|n| n.is_finite());
            number.ok_or_else(|| {
                Error::invalid(
                    "expect",
                    format!("\"{}\" is not a number", crate::error::sanitize(rest)),
                )
            })
        };
        if text == "not empty" {
            return Ok(Expectation::NotEmpty);
        }
        if text == "equals" {
            return Ok(Expectation::Equals(String::new()));
        }
        let after_keyword = |word: &str| text.strip_prefix(word).map(str::trim);
        if let Some(operand) = after_keyword("equals ") {
            return Ok(Expectation::Equals(operand.into()));
        }
        if let Some(operand) = after_keyword("at least ") {
            return Ok(Expectation::AtLeast(number(operand)?));
        }
        if let Some(operand) = after_keyword("at most ") {
            return Ok(Expectation::AtMost(number(operand)?));
        }
        if let Some(operand) = after_keyword("matches ") {
            return regex(operand).map(|_| Expectation::Matches(operand.into()));
        }
        Err(Error::invalid("expect", format!("the expected result must be one of {FORMS}")))
    }
}

fn regex(text: &str) -> Result<Regex> {
    Regex::new(text)
        .map_err(|e| Error::invalid("expect", format!("not a valid regular expression: {e}")))
}

impl fmt::Display for Expectation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Expectation::Equals(text) => write!(f, "equals {text}"),
            Expectation::AtLeast(n) => write!(f, "at least {n}"),
            Expectation::AtMost(n) => write!(f, "at most {n}"),
            Expectation::Matches(text) => write!(f, "matches {text}"),
            Expectation::NotEmpty => f.write_str("not empty"),
        }
    }
}

impl Serialize for Expectation {
    fn serialize<S: serde::Serializer>(&self, s: S) -> std::result::Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Expectation {
    fn deserialize<D: serde::Deserializer<'de>>(
        d: D,
    ) -> std::result::Result<Expectation, D::Error> {
        String::deserialize(d)?.parse().map_err(serde::de::Error::custom)
    }
}

impl Expectation {
    /// Returns whether `answer` meets the expectation, and a sentence with the expected and the
    /// actual result. Both may be values of rows, so the sentence is sensitive.
    pub fn evaluate(&self, answer: &str) -> (bool, String) {
        let text = answer.trim();
        let number = || text.parse::<f64>().ok();
        let ok = match self {
            Expectation::Equals(wanted) => {
                text == wanted || number().is_some_and(|n| wanted.parse() == Ok(n))
            }
            Expectation::AtLeast(least) => number().is_some_and(|n| n >= *least),
            Expectation::AtMost(most) => number().is_some_and(|n| n <= *most),
            Expectation::Matches(pattern) => regex(pattern).is_ok_and(|r| r.is_match(text)),
            Expectation::NotEmpty => !text.is_empty(),
        };
        let sentence = format!("expected: {self}; result: {}", excerpt(text));
        (ok, Sensitive(sentence).to_string())
    }
}

/// Shortens a result to one line for display.
fn excerpt(text: &str) -> String {
    if text.is_empty() {
        return "empty".into();
    }
    let line: String =
        text.chars().take(MAX_SHOWN_CHARS).map(|c| if c.is_control() { ' ' } else { c }).collect();
    let more = if text.chars().count() > MAX_SHOWN_CHARS { " …" } else { "" };
    format!("{line}{more}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holds(expect: &str, answer: &str) -> bool {
        expect.parse::<Expectation>().unwrap().evaluate(answer).0
    }

    #[test]
    fn each_form_holds_and_does_not() {
        assert!(holds("equals 3", "3"));
        assert!(holds("equals 3", "3.0"));
        assert!(holds("equals a b", "a b\n"));
        assert!(!holds("equals 3", "33"));
        assert!(holds("at least 2", "2"));
        assert!(!holds("at least 2", "1.9"));
        assert!(!holds("at least 2", "many"));
        assert!(!holds("at least 2", ""));
        assert!(holds("at most -1", "-1"));
        assert!(!holds("at most -1", "0"));
        assert!(holds("matches ^v\\d+$", "v12"));
        assert!(!holds("matches ^v\\d+$", "w12"));
        assert!(holds("not empty", "0"));
        assert!(!holds("not empty", " \n"));
        assert!(holds("equals", ""));
    }

    #[test]
    fn they_are_written_as_they_are_read() {
        for text in ["equals 3", "at least 1000", "at most 0.5", "matches a|b", "not empty"] {
            let expect: Expectation = text.parse().unwrap();
            assert_eq!(expect.to_string(), text);
            assert_eq!(
                serde_json::from_value::<Expectation>(serde_json::to_value(&expect).unwrap())
                    .unwrap(),
                expect
            );
        }
    }

    #[test]
    fn what_cannot_be_meant_names_its_field() {
        for bad in [
            "",
            "3",
            "at least",
            "at least many",
            "at least NaN",
            "matches (",
            "is 3",
            &"x".repeat(2000),
        ] {
            let e = bad.parse::<Expectation>().unwrap_err();
            assert_eq!(e.field.as_deref(), Some("expect"), "{bad}");
        }
        assert_eq!(
            Assertion::new("one", " ", "not empty").unwrap_err().field.as_deref(),
            Some("query")
        );
        assert_eq!(
            Assertion::new("one", "x\0", "not empty").unwrap_err().field.as_deref(),
            Some("query")
        );
        assert_eq!(
            Assertion::new("a b", "x", "not empty").unwrap_err().field.as_deref(),
            Some("name")
        );
    }

    #[test]
    fn an_answer_is_shown_on_one_line() {
        let (_, said) = Expectation::NotEmpty.evaluate(&format!("a\tb\n{}", "x".repeat(500)));
        assert_eq!(crate::sensitive::hide(&said), crate::sensitive::HIDDEN);
        let said = crate::sensitive::reveal(&said);
        assert!(said.contains("a b xxx"), "{said}");
        assert!(said.ends_with(" …"), "{said}");
        assert!(said.len() < 300, "{said}");
    }
}
