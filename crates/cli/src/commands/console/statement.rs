//! Collects all output of one statement into one JSON object.

use mainstay_api_types::{ConsoleOutput, ConsoleValue};
use serde_json::{Map, Value, json};

#[derive(Default)]
pub struct Statement {
    fields: Map<String, Value>,
    rows: Vec<Value>,
    notices: Vec<String>,
    texts: Vec<String>,
    /// The raw output, such as that of `COPY`.
    data: Vec<u8>,
}

impl Statement {
    /// Adds one output. Returns the whole object when the statement has ended.
    pub fn push(&mut self, event: ConsoleOutput) -> Option<Value> {
        match event {
            ConsoleOutput::Columns { columns } => {
                let to_json = |column: &mainstay_api_types::ConsoleColumn| json!({ "name": column.name, "type": column.r#type });
                self.insert_unless_null("columns", columns.iter().map(to_json).collect());
            }
            ConsoleOutput::Rows { rows } => {
                self.rows.extend(rows.into_iter().map(|row| json!(row)))
            }
            // A nil reply is kept as `null`.
            ConsoleOutput::Reply { value } => {
                _ = self.fields.insert("value".into(), reply_to_json(value));
            }
            ConsoleOutput::Text { text } => self.texts.push(text),
            ConsoleOutput::Data { bytes } => self.data.extend(bytes),
            ConsoleOutput::Notice { text } => self.notices.push(text),
            ConsoleOutput::Error(e) => {
                self.insert_unless_null("error", json!(e));
                return Some(self.take_object());
            }
            ConsoleOutput::Done(done) => {
                self.insert_unless_null("tag", json!(done.tag));
                self.insert_unless_null("row_count", json!(done.rows));
                self.insert_unless_null("cut", json!(done.cut));
                self.insert_unless_null("seconds", json!(done.seconds));
                return Some(self.take_object());
            }
            ConsoleOutput::Opened(_) | ConsoleOutput::Prompt(_) | ConsoleOutput::Ended(_) => {}
        }
        None
    }

    fn insert_unless_null(&mut self, name: &str, value: Value) {
        if !value.is_null() {
            self.fields.insert(name.into(), value);
        }
    }

    /// Builds the statement's object, and resets `self` for the next statement.
    fn take_object(&mut self) -> Value {
        let Statement { mut fields, rows, notices, mut texts, data } = std::mem::take(self);
        match String::from_utf8(data) {
            Ok(text) => texts.extend(text.split_terminator('\n').map(String::from)),
            // JSON cannot hold bytes that are not UTF-8. Serializing them as `ConsoleOutput::Data`
            // encodes them as Base64.
            Err(e) => drop(fields.insert(
                "base64".into(),
                json!(ConsoleOutput::Data { bytes: e.into_bytes() })["bytes"].take(),
            )),
        }
        if fields.contains_key("columns") {
            fields.insert("rows".into(), Value::Array(rows));
        }
        if !texts.is_empty() {
            fields.insert("text".into(), json!(texts));
        }
        if !notices.is_empty() {
            fields.insert("notices".into(), json!(notices));
        }
        Value::Object(fields)
    }
}

/// Converts a reply to plain JSON, with integers as numbers and nil as `null`.
fn reply_to_json(value: ConsoleValue) -> Value {
    match value {
        ConsoleValue::Nil => Value::Null,
        ConsoleValue::Integer(n) => json!(n),
        ConsoleValue::Status(text) | ConsoleValue::Text(text) | ConsoleValue::Bytes(text) => {
            json!(text)
        }
        ConsoleValue::Error(text) => json!({ "error": text }),
        ConsoleValue::List(items) => items.into_iter().map(reply_to_json).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_api_types::{ConsoleColumn, ConsoleDone};

    #[test]
    fn a_statement_is_one_object() {
        let mut statement = Statement::default();
        let columns =
            vec![ConsoleColumn { name: "a".into(), r#type: Some("int4".into()), numeric: true }];
        for event in [
            ConsoleOutput::Columns { columns },
            ConsoleOutput::Rows { rows: vec![vec![Some("1".into())]] },
            ConsoleOutput::notice("NOTICE: x"),
            ConsoleOutput::Rows { rows: vec![vec![None]] },
        ] {
            assert!(statement.push(event).is_none());
        }
        let done =
            ConsoleDone { tag: Some("SELECT 2".into()), rows: Some(2), cut: None, seconds: 0.5 };
        let expected = json!({ "columns": [{ "name": "a", "type": "int4" }], "rows": [["1"], [null]], "notices": ["NOTICE: x"],
            "tag": "SELECT 2", "row_count": 2, "seconds": 0.5 });
        assert_eq!(statement.push(ConsoleOutput::Done(done)), Some(expected));
        // The next statement starts empty.
        for (copied, name, value) in [
            (&b"1\ta\n2\tb\n"[..], "text", json!(["1\ta", "2\tb"])),
            (b"\xff\n", "base64", json!("/wo=")),
        ] {
            statement.push(ConsoleOutput::Data { bytes: copied.into() });
            assert_eq!(
                statement.push(ConsoleOutput::Done(ConsoleDone::default())),
                Some(json!({ name: value, "seconds": 0.0 }))
            );
        }
        let value = ConsoleValue::List(vec![
            ConsoleValue::Nil,
            ConsoleValue::Integer(2),
            ConsoleValue::Error("E".into()),
        ]);
        statement.push(ConsoleOutput::Reply { value });
        assert_eq!(
            statement.push(ConsoleOutput::Done(ConsoleDone::default())),
            Some(json!({ "value": [null, 2, { "error": "E" }], "seconds": 0.0 }))
        );
    }
}
