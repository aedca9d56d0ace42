//! Reads the lines of a script ahead in a thread, and converts them to UTF-8.

use super::super::login;
use crate::connect::sql;
use bytes::Bytes;
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::migrating::unreadable;
use mainstay_model::Error;
use std::io::{BufRead, Read};
use tokio::sync::mpsc;
use tokio_postgres::Client;

/// Lines are handed over in blocks of about this size.
pub(super) const BLOCK_BYTES: usize = 256 << 10;
/// No row of PostgreSQL is longer than this.
const MAX_LINE_BYTES: u64 = 1 << 30;

pub(super) struct Lines {
    blocks: mpsc::Receiver<Result<Vec<u8>>>,
    /// The rest of the current block.
    block: Bytes,
    /// The number of the line that was returned last, counted from 1.
    pub number: u64,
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
        Lines { blocks, block: Bytes::new(), number: 0 }
    }

    /// Returns the next line with its line end, if it has one. It must not be called again after
    /// `None`.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        if self.block.is_empty() {
            self.block = self
                .blocks
                .recv()
                .await
                .ok_or_else(|| Error::internal("the reader of the dump has ended"))??
                .into();
        }
        let end =
            self.block.iter().position(|b| *b == b'\n').map_or(self.block.len(), |index| index + 1);
        self.number += u64::from(end > 0);
        Ok((end > 0).then(|| self.block.split_to(end)))
    }
}

/// Reads a block of whole lines. The block is empty at the end of the input.
fn next_block(reader: &mut impl BufRead) -> Result<Vec<u8>> {
    let mut block = vec![];
    while block.len() < BLOCK_BYTES {
        match reader
            .by_ref()
            .take(MAX_LINE_BYTES)
            .read_until(b'\n', &mut block)
            .map_err(unreadable)? as u64
        {
            0 => break,
            MAX_LINE_BYTES if !block.ends_with(b"\n") => {
                return Err(Error::invalid("file", "the dump has a line of more than 1 GB"));
            }
            _ => {}
        }
    }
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
        let text: String = (0..50_000).map(|n| format!("line {n}\n")).collect::<String>() + "end";
        let mut lines = Lines::read(std::io::Cursor::new(text.clone()));
        let mut all = vec![];
        while let Some(line) = lines.next().await.unwrap() {
            all.extend(line);
        }
        assert!(all == text.as_bytes());
        assert!(lines.number == 50_001);
    }
}
