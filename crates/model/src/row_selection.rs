//! The filter and sort order for browsing a table. Their syntax looks like SQL, but no part of it
//! reaches an engine unquoted.

use crate::{Error, Result, error::sanitize};
use serde::{Deserialize, Serialize};

const MAX_CHARS: usize = 4_000;
/// The characters that comparison operators consist of.
const SIGNS: &str = "=!<>";

/// The filter and sort order for browsing the rows of a table.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowSelection {
    /// The conditions, all of which a row has to meet.
    pub filter: Vec<RowCondition>,
    /// The columns to sort by, most significant first.
    pub sort: Vec<SortKey>,
}

/// One condition of a row filter: a column, and a test of its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowCondition {
    /// The name of the column that the filter tests, unquoted.
    pub column: String,
    /// The test that the column's value must pass.
    pub predicate: RowPredicate,
}

/// The test of a column's value in a row filter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RowPredicate {
    /// The value is compared with this literal.
    Compare(RowOperator, String),
    /// The value, as text, contains this substring, ignoring case.
    Contains(String),
    IsNull,
    IsNotNull,
}

/// A comparison operator in a row filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RowOperator {
    Equal,
    NotEqual,
    Less,
    AtMost,
    Greater,
    AtLeast,
}

impl RowOperator {
    const ALL: [Self; 6] =
        [Self::Equal, Self::NotEqual, Self::Less, Self::AtMost, Self::Greater, Self::AtLeast];

    pub fn as_sql(self) -> &'static str {
        match self {
            Self::Equal => "=",
            Self::NotEqual => "<>",
            Self::Less => "<",
            Self::AtMost => "<=",
            Self::Greater => ">",
            Self::AtLeast => ">=",
        }
    }
}

/// A column by which rows are sorted, and the direction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SortKey {
    /// The name of the column to sort by, unquoted.
    pub column: String,
    pub is_descending: bool,
}

impl RowSelection {
    /// Reads a filter such as `total >= 100 and note is null`, and an order such as
    /// `total desc, name`. Both may be empty.
    pub fn parse(filter: &str, sort: &str) -> Result<Self> {
        Ok(RowSelection {
            filter: parse_list("filter", filter, "and", parse_condition)?,
            sort: parse_list("sort", sort, ",", parse_sort_key)?,
        })
    }

    /// Whether there is neither a filter nor a sort order.
    pub fn is_empty(&self) -> bool {
        self.filter.is_empty() && self.sort.is_empty()
    }
}

/// One token of a filter or sort order: a word, an operator, a comma, or a text without its quotes.
struct Lexeme {
    text: String,
    is_quoted: bool,
}

impl Lexeme {
    /// Whether the token is this keyword or operator, ignoring case. A quoted token never is.
    fn is(&self, keyword: &str) -> bool {
        !self.is_quoted && self.text.eq_ignore_ascii_case(keyword)
    }
}

/// Splits `text` at the token `separator`, and parses each item. Errors name the request's `field`.
fn parse_list<T>(
    field: &str,
    text: &str,
    separator: &str,
    parse_item: fn(&[Lexeme]) -> Result<T>,
) -> Result<Vec<T>> {
    if text.chars().count() > MAX_CHARS || text.contains('\0') {
        return Err(Error::invalid(
            field,
            format!("use at most {MAX_CHARS} characters, and no zero bytes"),
        ));
    }
    let tokens = tokenize(text).ok_or_else(|| {
        Error::invalid(field, "a quote is not closed; inside quotes, write a quote twice")
    })?;
    if tokens.is_empty() {
        return Ok(vec![]);
    }
    tokens.split(|token| token.is(separator)).map(parse_item).collect()
}

/// Splits the text into tokens. Inside quotes, a doubled quote stands for one. Returns `None` if a
/// quote is not closed.
fn tokenize(text: &str) -> Option<Vec<Lexeme>> {
    let mut chars = text.chars().peekable();
    let mut tokens = vec![];
    while let Some(first) = chars.find(|c| !c.is_whitespace()) {
        let is_quoted = matches!(first, '\'' | '"' | '`');
        let mut text = String::new();
        if is_quoted {
            loop {
                let next = chars.next()?;
                if next == first && chars.next_if_eq(&first).is_none() {
                    break;
                }
                text.push(next);
            }
        } else {
            // A comma is a token by itself. Other tokens end at a comma or a space, and where
            // operator characters meet others, so that `a>=1` is three tokens.
            let continues = |c: &char| {
                first != ','
                    && *c != ','
                    && !c.is_whitespace()
                    && SIGNS.contains(*c) == SIGNS.contains(first)
            };
            text.push(first);
            text.extend(std::iter::from_fn(|| chars.next_if(continues)));
        }
        tokens.push(Lexeme { text, is_quoted });
    }
    Some(tokens)
}

/// Parses a column followed by its test. `= null` is refused before comparisons are tried.
fn parse_condition(tokens: &[Lexeme]) -> Result<RowCondition> {
    let unreadable = || {
        let forms = "write a column, then =, !=, <, <=, >, >= or contains, then a value (in quotes if it has spaces or signs), \
                     or COLUMN is [not] null; join conditions with \"and\"";
        Error::invalid("filter", format!("\"{}\" is not a condition; {forms}", excerpt(tokens)))
    };
    let (column, rest) = tokens.split_first().ok_or_else(unreadable)?;
    let predicate = match rest {
        [is, null] if is.is("is") && null.is("null") => RowPredicate::IsNull,
        [is, not, null] if is.is("is") && not.is("not") && null.is("null") => {
            RowPredicate::IsNotNull
        }
        [word, value] if word.is("contains") => RowPredicate::Contains(value.text.clone()),
        [_, value] if value.is("null") => {
            return Err(Error::invalid(
                "filter",
                "write \"is null\" or \"is not null\" for missing values, or 'NULL' for that text",
            ));
        }
        [sign, value] if sign.is("!=") => {
            RowPredicate::Compare(RowOperator::NotEqual, value.text.clone())
        }
        [sign, value] => {
            let operator = RowOperator::ALL
                .into_iter()
                .find(|operator| sign.is(operator.as_sql()))
                .ok_or_else(unreadable)?;
            RowPredicate::Compare(operator, value.text.clone())
        }
        _ => return Err(unreadable()),
    };
    Ok(RowCondition { column: column.text.clone(), predicate })
}

fn parse_sort_key(tokens: &[Lexeme]) -> Result<SortKey> {
    match tokens {
        [column] => Ok(SortKey { column: column.text.clone(), is_descending: false }),
        [column, way] if way.is("asc") || way.is("desc") => {
            Ok(SortKey { column: column.text.clone(), is_descending: way.is("desc") })
        }
        _ => Err(Error::invalid(
            "sort",
            format!(
                "\"{}\" is not a sort order; write it like \"total desc, name\"",
                excerpt(tokens)
            ),
        )),
    }
}

fn excerpt(tokens: &[Lexeme]) -> String {
    sanitize(&Vec::from_iter(tokens.iter().map(|token| token.text.as_str())).join(" "))
}

#[cfg(test)]
mod tests {
    use super::{RowOperator::*, RowPredicate::*, *};

    #[test]
    fn conditions_are_read_as_people_type_them() {
        for (text, column, predicate) in [
            ("total>=-1.5", "total", Compare(AtLeast, "-1.5".into())),
            (" name != O'Brien ", "name", Compare(NotEqual, "O'Brien".into())),
            ("name<>''", "name", Compare(NotEqual, String::new())),
            ("note='NULL'", "note", Compare(Equal, "NULL".into())),
            (r#""a ""b" CONTAINS 'it''s, and \'"#, "a \"b", Contains(r"it's, and \".into())),
            ("`and` is null", "and", IsNull),
            ("größe IS NOT NULL", "größe", IsNotNull),
        ] {
            assert_eq!(
                RowSelection::parse(text, "").unwrap().filter,
                [RowCondition { column: column.into(), predicate }],
                "{text}"
            );
        }
        let both = RowSelection::parse("a = 1 AND b < 2", "a DESC,\"b, c\"").unwrap();
        assert_eq!(both.filter.len(), 2);
        assert_eq!(
            Vec::from_iter(both.sort.iter().map(|key| (key.column.as_str(), key.is_descending))),
            [("a", true), ("b, c", false)]
        );
        assert!(RowSelection::parse(" ", "").unwrap().is_empty());
    }

    #[test]
    fn nothing_is_guessed() {
        for filter in [
            "a",
            "a =",
            "a = 1 or b = 2",
            "a = 1 and",
            "a = 'b",
            "a = null",
            "a like b",
            "a = b c",
            "a = '\0'",
        ] {
            assert_eq!(
                RowSelection::parse(filter, "").unwrap_err().field.as_deref(),
                Some("filter"),
                "{filter}"
            );
        }
        for sort in ["a down", "a,", "a desc b", &"a".repeat(MAX_CHARS + 1)] {
            assert_eq!(
                RowSelection::parse("", sort).unwrap_err().field.as_deref(),
                Some("sort"),
                "{sort}"
            );
        }
    }
}
