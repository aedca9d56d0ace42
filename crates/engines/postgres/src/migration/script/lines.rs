//! The lines of a script, read ahead by a thread, and their text.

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
pub(super) const BLOCK: usize = 256 << 10;
/// No row of PostgreSQL is longer.
const LONGEST: u64 = 1 << 30;

pub(super) struct Lines {
    blocks: mpsc::Receiver<Result<Vec<u8>>>,
    block: Bytes,
    pub number: u64,
}

impl Lines {
    /// The thread ends where nobody takes its lines.
    pub fn read(mut from: impl BufRead + Send + 'static) -> Lines {
        let (to, blocks) = mpsc::channel(4);
        tokio::task::spawn_blocking(move || {
            loop {
                let block = next_block(&mut from);
                let is_last = block.as_ref().map_or(true, Vec::is_empty);
                if to.blocking_send(block).is_err() || is_last {
                    break;
                }
            }
        });
        Lines { blocks, block: Bytes::new(), number: 0 }
    }

    /// With its end, where it has one. Not to be called after the last.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        if self.block.is_empty() {
            self.block = self
                .blocks
                .recv()
                .await
                .ok_or_else(|| Error::internal("the reader of the dump has ended"))??
                .into();
        }
        let end = self.block.iter().position(|b| *b == b'\n').map_or(self.block.len(), |at| at + 1);
        self.number += u64::from(end > 0);
        Ok((end > 0).then(|| self.block.split_to(end)))
    }
}

/// Empty at the end.
fn next_block(from: &mut impl BufRead) -> Result<Vec<u8>> {
    let mut block = vec![];
    while block.len() < BLOCK {
        match from.by_ref().take(LONGEST).read_until(b'\n', &mut block).map_err(unreadable)? as u64
        {
            0 => break,
            LONGEST if !block.ends_with(b"\n") => {
                return Err(Error::invalid("file", "the dump has a line of more than 1 GB"));
            }
            _ => {}
        }
    }
    Ok(block)
}

/// Turns the encoding that a dump declares into UTF-8, which the loading session speaks. The server
/// converts, in a second session.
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
