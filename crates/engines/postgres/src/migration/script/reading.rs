//! Takes statements and rows from the lines of a dump, with limited memory.

use super::{
    Loader, incomplete_dump_error,
    lines::{BLOCK_BYTES, long_statement_error},
};
use bytes::{Bytes, BytesMut};
use mainstay_drivers::Result;
use mainstay_engine_support::dump_file::MAX_DUMP_STATEMENT_BYTES;
use mainstay_model::Error;

impl Loader<'_> {
    /// Adds a line of UTF-8 without its line end, and returns the statements that it completes.
    pub(super) async fn split_line(&mut self, line: Bytes) -> Result<Vec<String>> {
        if self.splitter.len() + line.len() > MAX_DUMP_STATEMENT_BYTES {
            return Err(
                long_statement_error().context(format!("from line {} on", self.statement_line))
            );
        }
        let was_unfinished = self.splitter.is_unfinished();
        let is_long = line.len() > BLOCK_BYTES;
        let mut splitter = std::mem::take(&mut self.splitter);
        let split = move || {
            let text = std::str::from_utf8(&line).map_err(Error::internal)?;
            let statements = splitter.push_line(text);
            Ok::<_, Error>((splitter, statements))
        };
        // A long line would keep the agent's other work waiting.
        let (splitter, statements) = match is_long {
            true => tokio::task::spawn_blocking(split).await.map_err(Error::internal)??,
            false => split()?,
        };
        self.splitter = splitter;
        if !was_unfinished || !statements.is_empty() {
            self.statement_line = self.lines.number;
        }
        Ok(statements)
    }

    /// Returns the next block of a `COPY`'s rows, and whether it is the last. A long row comes in
    /// parts, unless its encoding must be converted.
    pub(super) async fn next_rows(&mut self) -> Result<(Bytes, bool)> {
        let mut rows = BytesMut::new();
        let mut is_last = false;
        while !is_last && rows.len() < BLOCK_BYTES {
            let begins_line = !self.lines.is_in_line;
            let part = match self.decoder.is_converting() {
                true => self.lines.next().await?,
                false => self.lines.next_part().await?,
            };
            let part =
                part.ok_or_else(|| incomplete_dump_error("it ends in the middle of a table"))?;
            is_last = begins_line && is_end_of_rows(&part);
            if !is_last {
                rows.extend_from_slice(&part);
            }
        }
        Ok((self.decoder.decode(rows.freeze()).await?, is_last))
    }
}

/// Whether the line is `\.`. An editor may have added spaces, and no row begins like that.
fn is_end_of_rows(line: &[u8]) -> bool {
    line.strip_prefix(b"\\.").is_some_and(|rest| String::from_utf8_lossy(rest).trim().is_empty())
}
