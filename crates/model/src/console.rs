//! Messages between a user and the console of a node's engine: lines in, events out.
//!
//! Every statement ends with exactly one `done` or `error`, and every line with one `prompt`, so
//! that scripts can follow. Values are sent as exact text, with the type that the engine reports.

use crate::{ErrorCode, open_enum::OpenEnum};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The maximum length of a console's input line, and of a statement of several lines, in bytes.
pub const MAX_STATEMENT_BYTES: usize = 64 << 10;
/// The most rows, or elements of a reply, that are shown for one statement.
pub const MAX_SHOWN_ROWS: usize = 1_000;
/// The most bytes of values that are shown for one statement.
pub const MAX_SHOWN_BYTES: usize = 1 << 20;
/// The most characters of one value that are shown.
pub const MAX_VALUE_CHARS: usize = 8 << 10;
/// A console is closed after this many seconds without input.
pub const IDLE_TIMEOUT_SECONDS: u64 = 15 * 60;
/// The timeout of one statement, in seconds.
pub const STATEMENT_TIMEOUT_SECONDS: u64 = 10 * 60;

/// Input language of a console: `sql` (statements that end with a semicolon) or `commands` (one
/// command per line).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = Language)]
pub enum ConsoleLanguage {
    /// Statements of one or more lines, each ending with a semicolon.
    Sql,
    /// One command per line.
    Commands,
}

/// A message from the client to the console of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "type", rename_all = "snake_case", deny_unknown_fields)]
#[schema(as = ConsoleAsked)]
pub enum ConsoleInput {
    /// One line of input. An unfinished statement continues on the next line.
    Line {
        /// The line, without a line break at its end.
        text: String,
    },
    /// Cancels the running statement. If no statement is running, discards the unfinished input.
    Cancel,
}

/// A message from the console of a node to the client.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
#[schema(as = ConsoleSaid)]
pub enum ConsoleOutput {
    /// The console is ready. Always the first message.
    Opened(ConsoleOpened),
    /// Columns of the rows that follow.
    Columns {
        /// Columns, from left to right.
        columns: Vec<ConsoleColumn>,
    },
    /// Rows of a result. A large result is sent in several messages.
    Rows {
        /// Rows, each with one value per column. `null` is the SQL value `NULL`.
        rows: Vec<Vec<Option<String>>>,
    },
    /// Complete reply to a command.
    Reply {
        /// Value of the reply.
        value: ConsoleValue,
    },
    /// Text output, for example from `COPY … TO STDOUT`.
    Text {
        /// Part of the output.
        text: String,
    },
    /// Part of the exact output of `COPY … TO STDOUT`, instead of `text`. Only sent with
    /// `full=true`.
    Data {
        /// The bytes, encoded as Base64.
        #[serde(with = "base64_text")]
        #[schema(value_type = String, format = Byte)]
        bytes: Vec<u8>,
    },
    /// Notice from the engine or from Mainstay.
    Notice {
        /// Text of the notice.
        text: String,
    },
    /// The statement failed.
    Error(ConsoleError),
    /// The statement succeeded.
    Done(ConsoleDone),
    /// The console waits for the next line.
    Prompt(ConsolePrompt),
    /// The console was closed. Always the last message.
    Ended(ConsoleEnded),
}

/// Serializes a byte field as a Base64 string.
pub mod base64_text {
    use base64::{Engine, prelude::BASE64_STANDARD};
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64_STANDARD.encode(bytes))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        BASE64_STANDARD.decode(String::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

/// Connection details of a console.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConsoleOpened {
    /// Name of the node.
    pub node: String,
    /// Database engine.
    pub engine: String,
    /// Version of the database engine.
    pub version: String,
    /// Database user.
    pub user: String,
    /// Name of the database. `null` if the engine has no named databases.
    pub database: Option<String>,
    /// Input language: `sql` or `commands`.
    #[schema(value_type = ConsoleLanguage)]
    pub language: OpenEnum<ConsoleLanguage>,
    /// Whether the node accepts writes. `false` on a replica.
    pub writable: bool,
}

/// A column of a result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConsoleColumn {
    /// Name of the column.
    pub name: String,
    /// Type of the column, as the engine names it. `null` if unknown.
    pub r#type: Option<String>,
    /// Whether the values are numbers and should be right-aligned.
    pub numeric: bool,
}

/// A value in the reply to a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "kind", content = "value", rename_all = "snake_case")]
#[schema(no_recursion)]
pub enum ConsoleValue {
    /// No value.
    Nil,
    /// Status reply of the engine, such as `OK`.
    Status(String),
    /// A number.
    Integer(i64),
    /// Text.
    Text(String),
    /// Binary data, with `\x` escapes.
    Bytes(String),
    /// Error reply of the engine.
    Error(String),
    /// List of values.
    List(Vec<ConsoleValue>),
}

/// Why a statement failed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConsoleError {
    /// Error message.
    pub message: String,
    /// Error code of the engine, or `refused` if the statement was not sent to the engine. `null`
    /// if there is none.
    pub code: Option<String>,
    /// More details from the engine. `null` if there are none.
    pub detail: Option<String>,
    /// Hint from the engine on how to fix the error. `null` if there is none.
    pub hint: Option<String>,
    /// Position of the error in the statement. `null` if unknown.
    pub place: Option<ErrorPosition>,
}

/// Position of an error in a statement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = ConsolePlace)]
pub struct ErrorPosition {
    /// Number of the line, starting at 1.
    pub line: u32,
    /// Number of the character in the line, starting at 1.
    pub column: u32,
    /// Text of the line.
    pub text: String,
}

/// Result of a successful statement.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ConsoleDone {
    /// Command tag of the engine, such as `INSERT 0 1`. `null` if there is none.
    pub tag: Option<String>,
    /// Number of rows in the result, including rows that were not sent. `null` if there are none.
    pub rows: Option<u64>,
    /// Why the result is incomplete. `null` if it is complete.
    pub cut: Option<String>,
    /// Duration of the statement in seconds.
    pub seconds: f64,
}

/// Prompt of the console.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConsolePrompt {
    /// Text of the prompt.
    pub text: String,
    /// Whether the statement is unfinished and continues on the next line.
    pub more: bool,
    /// Whether a transaction is open. An open transaction is rolled back when the console is
    /// closed.
    pub in_transaction: bool,
    /// Name that you must enter as the next line to confirm a statement that deletes data. Any
    /// other line cancels the statement. Absent if no confirmation is needed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirm: Option<String>,
}

/// Why a console was closed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConsoleEnded {
    /// `closed`, `idle`, `not_allowed`, `node_gone`, `server_stops`, `too_large` or `failed`.
    #[schema(value_type = String)]
    pub code: ErrorCode,
    /// The reason, as text.
    pub reason: String,
}

impl ConsoleEnded {
    /// The last message of a console session, with the code and the text of why it was closed.
    pub fn new(code: ErrorCode, reason: impl Into<String>) -> Self {
        ConsoleEnded { code, reason: reason.into() }
    }
}

impl ConsoleOutput {
    /// A `Notice` message with this text.
    pub fn notice(text: impl Into<String>) -> Self {
        ConsoleOutput::Notice { text: text.into() }
    }

    /// A `Text` message from the raw output of one row. Invalid UTF-8 is replaced, and trailing
    /// line breaks are removed.
    pub fn text(bytes: &[u8]) -> Self {
        ConsoleOutput::Text { text: String::from_utf8_lossy(bytes).trim_end_matches('\n').into() }
    }

    /// The error for a statement that is not sent to the engine. `message` says what to do instead.
    pub fn refused(message: impl Into<String>) -> Self {
        ConsoleOutput::Error(ConsoleError {
            message: message.into(),
            code: Some("refused".into()),
            ..ConsoleError::default()
        })
    }

    /// Whether this is the last message of a statement.
    pub fn ends_statement(&self) -> bool {
        matches!(self, ConsoleOutput::Done(_) | ConsoleOutput::Error(_))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Scripts and the dashboard depend on this JSON.
    #[test]
    fn what_goes_over_the_wire_has_a_type() {
        let of = |said: &ConsoleOutput| serde_json::to_value(said).unwrap();
        assert_eq!(
            of(&ConsoleOutput::Rows { rows: vec![vec![None, Some("a".into())]] }),
            json!({ "type": "rows", "rows": [[null, "a"]] })
        );
        let value = ConsoleValue::List(vec![ConsoleValue::Integer(1), ConsoleValue::Nil]);
        let wire = json!({ "type": "reply", "value": { "kind": "list", "value": [{ "kind": "integer", "value": 1 }, { "kind": "nil" }] } });
        assert_eq!(of(&ConsoleOutput::Reply { value }), wire);
        assert_eq!(of(&ConsoleOutput::refused("no"))["code"], "refused");
        let data = ConsoleOutput::Data { bytes: b"a\t\xff\n".into() };
        assert_eq!(of(&data), json!({ "type": "data", "bytes": "YQn/Cg==" }));
        assert_eq!(serde_json::from_value::<ConsoleOutput>(of(&data)).unwrap(), data);
        assert_eq!(
            serde_json::from_value::<ConsoleInput>(json!({ "type": "cancel" })).unwrap(),
            ConsoleInput::Cancel
        );
        for bad in [
            json!({ "type": "line" }),
            json!({ "type": "line", "text": "a", "as": "root" }),
            json!({ "type": "shell" }),
            json!([]),
        ] {
            assert!(serde_json::from_value::<ConsoleInput>(bad.clone()).is_err(), "{bad}");
        }
    }
}
