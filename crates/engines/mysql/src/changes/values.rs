//! The form in which the values of a column are saved. It is exact, and is text wherever people
//! would read the value as text. Sessions are in UTC, and accept invalid dates.

use super::columns::Column;
use crate::{
    connect::{ident, literal},
    extract::json,
    migration::dump::statement::{Token, tokens},
};
use mainstay_drivers::Result;
use mainstay_engine_support::undo::cannot_undo;
use mainstay_model::error::sanitize;
use std::{borrow::Cow, collections::BTreeSet};

/// The character sets that survive a round trip through UTF-8.
const ROUND_TRIP_CHARSETS: [&str; 5] = ["", "latin1", "utf8", "utf8mb3", "utf8mb4"];
const BYTE_TYPES: [&str; 7] =
    ["blob", "binary", "vector", "point", "linestring", "polygon", "geom"];
/// Begins a string that is saved in its own character set. No text in UTF-8 has this byte.
const RAW: u8 = 0xff;
/// Stands for a value beyond `max_allowed_packet`, for which the server's functions return NULL.
const TOO_LARGE: u8 = 0xfe;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Form {
    /// As the server prints it.
    Text,
    /// UTF-8 if that leads back to the same bytes, or else [`RAW`] and these bytes.
    ConvertedText,
    Bytes,
    /// The server prints fewer digits of these two than it stores.
    Float,
    Double,
    /// The bits of a `BIT`, or the number of an `ENUM` or `SET` whose names are ambiguous.
    Number,
    /// MySQL's JSON. A space follows a document that its text does not describe exactly, such as
    /// one with a value of the type `DATE`. So it differs from a copy that has lost this type.
    Json,
}

/// A column whose values are saved.
#[derive(Clone)]
pub(super) struct Field {
    pub column: Column,
    form: Form,
    /// The live column, if it has another type than the values.
    pub converted_to: Option<Column>,
}

/// Returns a column's type without its length and attributes.
fn base_type(column: &Column) -> &str {
    column.kind.split(['(', ' ']).next().unwrap_or_default()
}

/// Whether each value of an `ENUM` or `SET` has its own text. The value 0 is an empty string.
fn has_distinct_names(column: &Column) -> bool {
    let mut names = BTreeSet::from([String::new()]);
    let mut members = tokens(column.kind.as_bytes(), true).filter(Token::is_text);
    column.charset != "binary" && members.all(|member| names.insert(member.value()))
}

impl Field {
    pub fn new(column: &Column) -> Field {
        let form = match base_type(column) {
            "float" => Form::Float,
            "double" => Form::Double,
            "json" => Form::Json,
            "bit" => Form::Number,
            "enum" | "set" if !has_distinct_names(column) => Form::Number,
            kind if BYTE_TYPES.iter().any(|part| kind.contains(part)) => Form::Bytes,
            _ if ROUND_TRIP_CHARSETS.contains(&column.charset.as_str()) => Form::Text,
            _ => Form::ConvertedText,
        };
        Field { column: column.clone(), form, converted_to: None }
    }

    /// Describes a live column that gets the values of a backup's column. Without one, it counts as
    /// generated, as the server gives it its default.
    pub fn restored(live: &Column, former: Option<&Column>) -> Field {
        match former {
            None => Field::new(&Column { is_generated: true, ..live.clone() }),
            Some(old) if live.is_generated || old.definition() == live.definition() => {
                Field::new(live)
            }
            Some(old) => Field {
                converted_to: Some(live.clone()),
                ..Field::new(&Column {
                    name: live.name.clone(),
                    is_generated: false,
                    ..old.clone()
                })
            },
        }
    }

    pub fn has_members(&self) -> bool {
        matches!(base_type(&self.column), "enum" | "set")
    }

    /// Returns the column of the row `l`, as SQL.
    pub fn live(&self) -> String {
        format!("l.{}", ident(&self.column.name))
    }

    /// Returns the expression that selects the value of the row `l` for [`Field::saved`].
    pub fn select(&self) -> String {
        let value = self.live();
        let bytes = |text: &str| format!("CAST({text} AS BINARY)");
        let guarded = |result: String| {
            format!("IF({value} IS NULL, NULL, IFNULL({result}, X'{TOO_LARGE:x}'))")
        };
        match self.form {
            // sqlx does not know the type `VECTOR`.
            Form::Bytes if base_type(&self.column) == "vector" => bytes(&value),
            Form::Text | Form::Bytes => value,
            Form::Float | Form::Double => format!("CAST({value} AS DOUBLE)"),
            Form::Number => format!("CAST({value} AS UNSIGNED)"),
            Form::ConvertedText => {
                let text = format!("CONVERT({value} USING utf8mb4)");
                let back = bytes(&format!("CONVERT({text} USING {})", self.column.charset));
                let raw = bytes(&value);
                guarded(format!("IF({back} = {raw}, {}, CONCAT(X'{RAW:x}', {raw}))", bytes(&text)))
            }
            Form::Json => guarded(bytes(&format!(
                "CONCAT({value}, IF({value} = CAST(CONCAT({value}) AS JSON), '', ' '))"
            ))),
        }
    }

    /// Returns the saved form of what [`Field::select`] has selected.
    pub fn saved<'a>(&self, selected: &'a [u8]) -> Result<Cow<'a, [u8]>> {
        match (self.form, selected) {
            (Form::ConvertedText | Form::Json, [TOO_LARGE]) => Err(cannot_undo(format!(
                "a value of column {} is larger than max_allowed_packet",
                sanitize(&self.column.name)
            ))),
            // The shortest digits that lead back to the same `FLOAT`.
            (Form::Float, _) => Ok(parse::<f64>(selected).map_or(selected.into(), |double| {
                format!("{:?}", double as f32).into_bytes().into()
            })),
            _ => Ok(selected.into()),
        }
    }

    /// Returns the SQL that puts a saved value into a column of the [`Field::stage_type`].
    pub fn literal(&self, saved: &[u8]) -> String {
        let hexadecimal = |bytes: &[u8]| format!("X'{}'", hex::encode(bytes));
        match (self.form, saved, str::from_utf8(saved)) {
            (Form::ConvertedText, [RAW, bytes @ ..], _) => hexadecimal(bytes),
            (Form::Bytes, ..) | (.., Err(_)) => hexadecimal(saved),
            (Form::Float, _, Ok(text)) => {
                parse::<f32>(saved).map_or(literal(text), |float| format!("{:e}", f64::from(float)))
            }
            (Form::Number, _, Ok(text)) => {
                parse::<u64>(saved).map_or(literal(text), |n| n.to_string())
            }
            (Form::Json, _, Ok(text)) => {
                json::exact_expression(text.trim_end()).unwrap_or_else(|| literal(text))
            }
            (Form::Text | Form::ConvertedText | Form::Double, _, Ok(text)) => literal(text),
        }
    }

    /// Returns the type of a temporary column for the values. With `is_wide`, it also takes the
    /// longer strings of the other end of a foreign key. The catalogue does not have the exact
    /// members of an `ENUM` or `SET`.
    pub fn stage_type(&self, is_wide: bool) -> String {
        let kind = match base_type(&self.column) {
            "enum" | "set" if self.form == Form::Number => return "bigint unsigned".into(),
            "enum" | "set" => "text",
            "char" | "varchar" if is_wide => "text",
            "binary" | "varbinary" if is_wide => "blob",
            _ => &self.column.kind,
        };
        Column { kind: kind.into(), ..self.column.clone() }.definition()
    }
}

fn parse<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(kind: &str, charset: &str) -> Field {
        Field::new(&Column { kind: kind.into(), charset: charset.into(), ..Column::default() })
    }

    #[test]
    fn members_are_saved_by_name_unless_that_is_ambiguous() {
        for (kind, form) in [
            ("enum('blob','it''s')", Form::Text),
            ("enum('a','')", Form::Number),
            ("set('?','?')", Form::Number),
        ] {
            assert_eq!(field(kind, "utf8mb4").form, form, "{kind}");
        }
    }

    #[test]
    fn a_float_is_saved_short_and_written_exactly() {
        let float = field("float", "");
        let saved = float.saved(b"3.4028234663852886e38").unwrap();
        assert_eq!(&*saved, b"3.4028235e38");
        assert_eq!(float.literal(&saved), "3.4028234663852886e38");
    }

    #[test]
    fn a_value_that_the_server_could_not_convert_is_not_taken_for_null() {
        assert!(field("longtext", "utf16").saved(&[TOO_LARGE]).is_err());
        assert!(field("longblob", "").saved(&[TOO_LARGE]).is_ok());
    }
}
