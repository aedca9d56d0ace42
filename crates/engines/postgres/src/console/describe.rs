//! Converts the server's protocol messages (columns, rows, errors and notices) for display in the
//! console.

use fallible_iterator::FallibleIterator;
use mainstay_model::console::{ConsoleColumn, ConsoleError, ErrorPosition, MAX_VALUE_CHARS};
use postgres_protocol::message::backend::{DataRowBody, ErrorFields, RowDescriptionBody};
use std::io;
use tokio_postgres::types::{Kind, Type};

/// The type letters of the fields of an error or notice.
const SEVERITY_FIELD: u8 = b'S';
const SQLSTATE_FIELD: u8 = b'C';
const MESSAGE_FIELD: u8 = b'M';
const DETAIL_FIELD: u8 = b'D';
const HINT_FIELD: u8 = b'H';
const POSITION_FIELD: u8 = b'P';

/// The number of characters that are shown around the position of an error.
const EXCERPT_CHARS: usize = 200;

pub(super) fn columns(body: &RowDescriptionBody) -> io::Result<Vec<ConsoleColumn>> {
    body.fields()
        .map(|field| {
            let known = Type::from_oid(field.type_oid());
            let numeric = known.as_ref().is_some_and(is_numeric);
            Ok(ConsoleColumn {
                name: field.name().into(),
                r#type: known.map(|t| type_name(&t)),
                numeric,
            })
        })
        .collect()
}

fn is_numeric(column_type: &Type) -> bool {
    [
        Type::INT2,
        Type::INT4,
        Type::INT8,
        Type::FLOAT4,
        Type::FLOAT8,
        Type::NUMERIC,
        Type::OID,
        Type::MONEY,
    ]
    .contains(column_type)
}

/// Returns a type's name as users write it: `int4[]` for the catalogue's `_int4`.
fn type_name(column_type: &Type) -> String {
    match column_type.kind() {
        Kind::Array(inner) => format!("{}[]", inner.name()),
        _ => column_type.name().into(),
    }
}

/// Returns the values of a row, shortened for the screen unless `is_full`.
pub(super) fn values(body: &DataRowBody, is_full: bool) -> io::Result<Vec<Option<String>>> {
    let text = |bytes: &[u8]| match String::from_utf8_lossy(bytes) {
        text if is_full => text.into_owned(),
        text => shorten(&text),
    };
    body.ranges().map(|range| Ok(range.map(|r| text(&body.buffer()[r])))).collect()
}

/// Shortens a long value, and appends its full size.
fn shorten(value: &str) -> String {
    if value.len() <= MAX_VALUE_CHARS {
        return value.into();
    }
    let mut cut: String = value.chars().take(MAX_VALUE_CHARS).collect();
    if cut.len() < value.len() {
        cut.push_str(&format!("… ({} bytes in total)", value.len()));
    }
    cut
}

/// Returns a lookup for the fields of an error or notice, by their type letter.
fn field_lookup(mut fields: ErrorFields<'_>) -> impl Fn(u8) -> Option<String> {
    let mut texts = Vec::new();
    while let Ok(Some(field)) = fields.next() {
        texts.push((field.type_(), shorten(&String::from_utf8_lossy(field.value_bytes()))));
    }
    move |letter| texts.iter().find(|(l, _)| *l == letter).map(|(_, text)| text.clone())
}

pub(super) fn parse_error(fields: ErrorFields<'_>, statement: &str) -> ConsoleError {
    let field = field_lookup(fields);
    let position = field(POSITION_FIELD).and_then(|p| p.parse().ok());
    ConsoleError {
        message: field(MESSAGE_FIELD)
            .unwrap_or_else(|| "the server reported an error without a message".into()),
        code: field(SQLSTATE_FIELD),
        detail: field(DETAIL_FIELD),
        hint: field(HINT_FIELD),
        place: position.and_then(|p| locate(statement, p)),
    }
}

pub(super) fn format_notice(fields: ErrorFields<'_>) -> String {
    let field = field_lookup(fields);
    let more = [field(DETAIL_FIELD), field(HINT_FIELD)]
        .into_iter()
        .flatten()
        .map(|t| format!("; {t}"))
        .collect::<String>();
    format!(
        "{}: {}{more}",
        field(SEVERITY_FIELD).unwrap_or_else(|| "NOTICE".into()),
        field(MESSAGE_FIELD).unwrap_or_default()
    )
}

/// Finds the line and column of a `position`, which counts the statement's characters from 1. A
/// long line is cut to an excerpt around the position, and the column counts within that excerpt.
pub(super) fn locate(statement: &str, position: usize) -> Option<ErrorPosition> {
    let mut before = position.checked_sub(1)?;
    for (index, line) in statement.split('\n').enumerate() {
        let length = line.chars().count();
        if before <= length {
            let first = before.saturating_sub(EXCERPT_CHARS / 2);
            let text = line.chars().skip(first).take(EXCERPT_CHARS).collect();
            return Some(ErrorPosition {
                line: index as u32 + 1,
                column: (before - first) as u32 + 1,
                text,
            });
        }
        before -= length + 1;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_is_a_line_and_a_column_in_characters() {
        let statement = "SELECT 'ä'\n  FORM x;";
        let locate_at = |position| {
            locate(statement, position).map(|found| (found.line, found.column, found.text))
        };
        assert_eq!(locate_at(1), Some((1, 1, "SELECT 'ä'".into())));
        assert_eq!(locate_at(14), Some((2, 3, "  FORM x;".into())));
        assert_eq!((locate_at(0), locate_at(99)), (None, None));
        let long = format!("SELECT {} x", "1,".repeat(300));
        let found = locate(&long, 608).unwrap();
        assert!(found.text.chars().count() <= EXCERPT_CHARS, "{found:?}");
        assert!(found.text.chars().nth(found.column as usize - 1) == Some(' '), "{found:?}");
    }

    #[test]
    fn a_refused_client_reads_why() {
        use mainstay_drivers::engine::Engine;
        use postgres_protocol::message::backend::Message;
        let mut bytes =
            bytes::BytesMut::from(&(crate::Postgres::PLAIN.info().wire.refusal)("not allowed")[..]);
        let Ok(Some(Message::ErrorResponse(body))) = Message::parse(&mut bytes) else {
            panic!("{bytes:?}")
        };
        let error = parse_error(body.fields(), "");
        assert_eq!(
            (error.message.as_str(), error.code.as_deref(), bytes.len()),
            ("not allowed", Some("28000"), 0)
        );
    }

    #[test]
    fn a_long_value_is_cut_and_says_so() {
        assert_eq!(shorten("ä"), "ä");
        let cut = shorten(&"ä".repeat(MAX_VALUE_CHARS + 1));
        assert!(
            cut.ends_with(&format!("… ({} bytes in total)", 2 * (MAX_VALUE_CHARS + 1))),
            "{}",
            &cut[cut.len() - 60..]
        );
    }
}
