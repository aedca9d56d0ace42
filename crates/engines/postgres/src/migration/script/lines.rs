//! Reads the lines of a script ahead in a thread, and converts them to UTF-8.

use super::super::login;
use crate::connect::sql;
use bytes::Bytes;
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::{
    dump_file::{MAX_DUMP_STATEMENT_BYTES, long_statement_message},
    migrating::unreadable,
};
use mainstay_model::Error;
use std::io::{BufRead, Read};
use tokio::sync::mpsc;
use tokio_postgres::Client;

/// Lines are handed over in blocks of about this size. Only a longer line is divided.
pub(super) const BLOCK_BYTES: usize = 256 << 10;

pub(super) struct Lines {
    blocks: mpsc::Receiver<Result<Vec<u8>>>,
    /// The rest of the current block.
    block: Bytes,
    /// The number of the line that was returned last, counted from 1.
    pub number: u64,
    /// Whether that line has not ended yet.
    pub is_in_line: bool,
    has_ended: bool,
}

impl Lines {
    /// Starts the reading thread, which ends when this value is dropped.
    pub fn read(mut reader: impl BufRead + Send + 'static) -> Lines {
        let (sender, blocks) = mpsc::channel(4);
        tokio::task::spawn_blocking(move || {
            loop {
                let block = next_block(&mut reader);
                let is_last = block.as_ref().map_or(true, Vec::is_empty);
                if sender.blocking_send(block).is_err() || is_last {
                    break;
                }
            }
        });
        Lines { blocks, block: Bytes::new(), number: 0, is_in_line: false, has_ended: false }
    }

    /// Returns the next line with its line end, if it has one.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        let first = self.next_part().await?;
        let Some(first) = first.as_ref().filter(|_| self.is_in_line) else { return Ok(first) };
        let mut line = first.to_vec();
        while self.is_in_line
            && let Some(part) = self.next_part().await?
        {
            line.extend_from_slice(&part);
            if line.len() > MAX_DUMP_STATEMENT_BYTES {
                return Err(
                    long_statement_error().context(format!("line {} of the dump", self.number))
                );
            }
        }
        Ok(Some(line.into()))
    }

    /// Returns the next line, or the next part of a long one.
    pub async fn next_part(&mut self) -> Result<Option<Bytes>> {
        if self.block.is_empty() && !self.has_ended {
            let block = self.blocks.recv().await;
            self.block =
                block.ok_or_else(|| Error::internal("the reader of the dump has ended"))??.into();
            self.has_ended = self.block.is_empty();
        }
        if self.has_ended {
            return Ok(None);
        }
        let length = (&self.block[..]).skip_until(b'\n')?;
        let part = self.block.split_to(length);
        self.number += u64::from(!self.is_in_line);
        self.is_in_line = !part.ends_with(b"\n");
        Ok(Some(part))
    }
}

pub(super) fn long_statement_error() -> Error {
    Error::invalid("file", long_statement_message("dump again with COPY in place of INSERT"))
}

/// Reads a block, which ends with a line unless that is long. It is empty at the end of the input.
fn next_block(reader: &mut impl BufRead) -> Result<Vec<u8>> {
    let mut block = vec![];
    reader.by_ref().take(BLOCK_BYTES as u64).read_to_end(&mut block).map_err(unreadable)?;
    reader.by_ref().take(BLOCK_BYTES as u64).read_until(b'\n', &mut block).map_err(unreadable)?;
    Ok(block)
}

/// Converts from the encoding that a dump declares to UTF-8, which the loading session uses. The
/// server does the conversion, in a second session. It holds the encoding's name and that session,
/// or `None` if no conversion is needed.
#[derive(Default)]
pub(super) struct Decoder(Option<(String, Client)>);

impl Decoder {
    pub async fn new(node: &Node, encoding: &str) -> Result<Decoder> {
        let is_utf8 = ["utf8", "unicode", "sqlascii", "default"]
            .contains(&encoding.to_lowercase().replace(['-', '_'], "").as_str());
        Ok(Decoder(if is_utf8 {
            None
        } else {
            Some((encoding.into(), login::target_client(node).await?))
        }))
    }

    /// Whether it converts, and so needs whole characters.
    pub fn is_converting(&self) -> bool {
        self.0.is_some()
    }

    pub async fn decode(&self, lines: Bytes) -> Result<Bytes> {
        const CONVERT: &str = "SELECT pg_catalog.convert($1::bytea, $2::name, 'UTF8')";
        match &self.0 {
            Some((encoding, client)) if !lines.is_ascii() => {
                let converted =
                    client.query_one_scalar::<Vec<u8>, _>(CONVERT, &[&&lines[..], encoding]).await;
                converted
                    .map(Bytes::from)
                    .map_err(sql("reading the dump in the encoding that it names"))
            }
            _ => Ok(lines),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lines_come_whole_whatever_the_blocks_are() {
        let short: String = (0..50_000).map(|n| format!("line {n}\n")).collect();
        let text = format!("{short}{}\nend", "x".repeat(5 * BLOCK_BYTES));
        let mut lines = Lines::read(std::io::Cursor::new(text.clone()));
        let mut all = vec![];
        while let Some(line) = lines.next().await.unwrap() {
            all.push(line);
        }
        assert!(all.iter().eq(text.split_inclusive('\n')));
        assert!(lines.number == 50_002);
    }

    #[tokio::test]
    async fn a_line_without_an_end_is_refused() {
        let mut lines = Lines::read(std::io::BufReader::new(std::io::repeat(b'x')));
        let message = lines.next().await.unwrap_err().message;
        assert!(
            message.starts_with("line 1 of the dump: a statement or line is longer than 256 MiB")
        );
    }
}
