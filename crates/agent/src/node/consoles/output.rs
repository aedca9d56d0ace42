//! The output of one statement: all of it is sent to a script, and the first part to a screen; the
//! rest is counted.

use async_trait::async_trait;
use mainstay_drivers::console::ConsoleSink;
use mainstay_model::{
    Error, Result,
    console::{ConsoleDone, ConsoleOutput, MAX_SHOWN_BYTES, MAX_SHOWN_ROWS},
};
use mainstay_rpc::CallStreams;

/// How many bytes of notices a statement may send: a loop can make any number of them.
const NOTICE_BYTES: usize = 64 << 10;
/// Raw output is sent in parts of about this size.
const DATA_BYTES: usize = 64 << 10;

pub(super) async fn send(out: &CallStreams, said: &ConsoleOutput) -> Result<()> {
    out.send_chunk(serde_json::to_vec(said).map_err(Error::internal)?).await
}

pub(super) struct Output {
    out: CallStreams,
    full: bool,
    /// Raw output that was not sent yet.
    data: Vec<u8>,
    rows_left: usize,
    bytes_left: usize,
    notice_bytes_left: usize,
    rows_sent: u64,
    rows_seen: u64,
    truncated: bool,
    pub(super) succeeded: bool,
}

impl Output {
    pub(super) fn new(out: CallStreams, full: bool) -> Self {
        let limit = |shown: usize| if full { usize::MAX } else { shown };
        Output {
            out,
            full,
            data: vec![],
            rows_left: limit(MAX_SHOWN_ROWS),
            bytes_left: limit(MAX_SHOWN_BYTES),
            notice_bytes_left: limit(NOTICE_BYTES),
            rows_sent: 0,
            rows_seen: 0,
            truncated: false,
            succeeded: false,
        }
    }

    /// The first of these rows, as many as may still be sent.
    fn fitting(&mut self, rows: Vec<Vec<Option<String>>>) -> Vec<Vec<Option<String>>> {
        self.rows_seen += rows.len() as u64;
        let mut fits = Vec::new();
        for row in rows {
            let bytes: usize = row.iter().map(|v| v.as_ref().map_or(4, String::len) + 1).sum();
            if self.truncated || self.rows_left == 0 || bytes > self.bytes_left {
                self.truncated = true;
                break;
            }
            self.rows_left -= 1;
            self.bytes_left -= bytes;
            fits.push(row);
        }
        self.rows_sent += fits.len() as u64;
        fits
    }

    fn text(&mut self, text: String) -> Option<String> {
        if self.truncated || text.len() > self.bytes_left {
            self.truncated = true;
            return None;
        }
        self.bytes_left -= text.len();
        Some(text)
    }

    async fn send_data(&mut self) -> Result<()> {
        match std::mem::take(&mut self.data) {
            bytes if bytes.is_empty() => Ok(()),
            bytes => send(&self.out, &ConsoleOutput::Data { bytes }).await,
        }
    }

    /// Adds a sentence if the output was truncated.
    fn done(&self, done: ConsoleDone) -> ConsoleDone {
        let cut = match (self.truncated, self.rows_seen) {
            (false, _) => done.cut,
            (true, 0) => {
                Some(format!("truncated: the first {} KiB are shown", MAX_SHOWN_BYTES >> 10))
            }
            (true, seen) => Some(format!(
                "truncated: the first {} of {seen} rows are shown; use LIMIT to get fewer",
                self.rows_sent
            )),
        };
        ConsoleDone { cut, ..done }
    }
}

#[async_trait]
impl ConsoleSink for Output {
    fn wants_full_output(&self) -> bool {
        self.full
    }

    async fn send_raw(&mut self, bytes: &[u8]) -> Result<()> {
        if !self.full {
            return self.send(ConsoleOutput::text(bytes)).await;
        }
        self.data.extend_from_slice(bytes);
        if self.data.len() >= DATA_BYTES { self.send_data().await } else { Ok(()) }
    }

    async fn send(&mut self, said: ConsoleOutput) -> Result<()> {
        self.send_data().await?;
        let said = match said {
            ConsoleOutput::Rows { rows } => match self.fitting(rows) {
                rows if rows.is_empty() => return Ok(()),
                rows => ConsoleOutput::Rows { rows },
            },
            ConsoleOutput::Text { text } => match self.text(text) {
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
                ConsoleOutput::Done(self.done(done))
            }
            other => other,
        };
        send(&self.out, &said).await
    }
}
