//! Sends the output of one statement. A script gets all of it. A screen gets the first part, and
//! the rest is only counted.

use async_trait::async_trait;
use mainstay_drivers::console::ConsoleSink;
use mainstay_model::{
    Error, Result,
    console::{ConsoleDone, ConsoleOutput, MAX_SHOWN_BYTES, MAX_SHOWN_ROWS},
};
use mainstay_rpc::CallStreams;

/// How many bytes of notices a statement may send: a loop can make any number of them.
const MAX_NOTICE_BYTES: usize = 64 << 10;
/// Raw output is sent in parts of about this size.
const RAW_CHUNK_BYTES: usize = 64 << 10;

pub(super) async fn send(streams: &CallStreams, output: &ConsoleOutput) -> Result<()> {
    streams.send_chunk(serde_json::to_vec(output).map_err(Error::internal)?).await
}

/// The sink for the output of one statement, with what is left of its limits.
pub(super) struct Output {
    streams: CallStreams,
    /// Whether the output is sent without limits.
    is_full: bool,
    /// Raw output that was not sent yet.
    data: Vec<u8>,
    rows_left: usize,
    bytes_left: usize,
    notice_bytes_left: usize,
    rows_sent: u64,
    rows_seen: u64,
    truncated: bool,
    /// Whether the engine has reported that the statement is done.
    pub(super) succeeded: bool,
}

impl Output {
    pub(super) fn new(streams: CallStreams, is_full: bool) -> Self {
        let limit = |shown: usize| if is_full { usize::MAX } else { shown };
        Output {
            streams,
            is_full,
            data: vec![],
            rows_left: limit(MAX_SHOWN_ROWS),
            bytes_left: limit(MAX_SHOWN_BYTES),
            notice_bytes_left: limit(MAX_NOTICE_BYTES),
            rows_sent: 0,
            rows_seen: 0,
            truncated: false,
            succeeded: false,
        }
    }

    /// Returns the first of these rows, as many as may still be sent.
    fn rows_within_limit(&mut self, rows: Vec<Vec<Option<String>>>) -> Vec<Vec<Option<String>>> {
        self.rows_seen += rows.len() as u64;
        let mut accepted = Vec::new();
        for row in rows {
            // A missing value counts as the four bytes of `NULL`, and each value has a separator.
            let bytes: usize =
                row.iter().map(|value| value.as_ref().map_or(4, String::len) + 1).sum();
            if self.truncated || self.rows_left == 0 || bytes > self.bytes_left {
                self.truncated = true;
                break;
            }
            self.rows_left -= 1;
            self.bytes_left -= bytes;
            accepted.push(row);
        }
        self.rows_sent += accepted.len() as u64;
        accepted
    }

    /// Returns the text if all of it may still be sent. After one text was dropped, all later ones
    /// are.
    fn text_within_limit(&mut self, text: String) -> Option<String> {
        if self.truncated || text.len() > self.bytes_left {
            self.truncated = true;
            return None;
        }
        self.bytes_left -= text.len();
        Some(text)
    }

    /// Sends the raw output that was collected so far, if there is any.
    async fn send_data(&mut self) -> Result<()> {
        match std::mem::take(&mut self.data) {
            bytes if bytes.is_empty() => Ok(()),
            bytes => send(&self.streams, &ConsoleOutput::Data { bytes }).await,
        }
    }

    /// Adds a note if the output was truncated.
    fn with_truncation_note(&self, done: ConsoleDone) -> ConsoleDone {
        let cut = match (self.truncated, self.rows_seen) {
            (false, _) => done.cut,
            (true, 0) => {
                Some(format!("truncated: the first {} KiB are shown", MAX_SHOWN_BYTES >> 10))
            }
            (true, total) => Some(format!(
                "truncated: the first {} of {total} rows are shown; use LIMIT to get fewer",
                self.rows_sent
            )),
        };
        ConsoleDone { cut, ..done }
    }
}

#[async_trait]
impl ConsoleSink for Output {
    fn wants_full_output(&self) -> bool {
        self.is_full
    }

    async fn send_raw(&mut self, bytes: &[u8]) -> Result<()> {
        if !self.is_full {
            return self.send(ConsoleOutput::text(bytes)).await;
        }
        self.data.extend_from_slice(bytes);
        if self.data.len() >= RAW_CHUNK_BYTES { self.send_data().await } else { Ok(()) }
    }

    async fn send(&mut self, output: ConsoleOutput) -> Result<()> {
        self.send_data().await?;
        let output = match output {
            ConsoleOutput::Rows { rows } => match self.rows_within_limit(rows) {
                rows if rows.is_empty() => return Ok(()),
                rows => ConsoleOutput::Rows { rows },
            },
            ConsoleOutput::Text { text } => match self.text_within_limit(text) {
                Some(text) => ConsoleOutput::Text { text },
                None => return Ok(()),
            },
            ConsoleOutput::Notice { text } if text.len() > self.notice_bytes_left => return Ok(()),
            ConsoleOutput::Notice { text } => {
                self.notice_bytes_left -= text.len();
                ConsoleOutput::Notice { text }
            }
            ConsoleOutput::Done(done) => {
                self.succeeded = true;
                ConsoleOutput::Done(self.with_truncation_note(done))
            }
            other => other,
        };
        send(&self.streams, &output).await
    }
}
