//! A backup: the snapshot that the server streams. It is the database file, followed by its
//! SHA-256.

use super::api::{call, encoded, number, position, range, root};
use crate::http::{Api, elements};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_drivers::{
    Result,
    engine::Node,
    progress::Progress,
    storage::{BaseReuse, SnapshotSource, SourceEntry, SourceEntryKind},
};
use mainstay_model::{
    Error, ErrorCode,
    backup::BackupMetadata,
    node::{NodeRole, WalPosition},
};
use reqwest::{Method, Response};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::{
    collections::VecDeque,
    io::{self, Read},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::runtime::Handle;

pub(super) const SNAPSHOT: &str = "snapshot.db";
pub(super) const KEYS: &str = "keys.all";
pub(super) const SUM_BYTES: usize = 32;

/// How many keys there are, and at which revision. The node has all that was acknowledged before.
pub(super) async fn count(node: &Node) -> Result<(u64, WalPosition)> {
    let all = json!({ "key": encoded([0]), "range_end": encoded([0]), "count_only": true });
    let answer = range(node, all, Duration::from_secs(300)).await?;
    Ok((number(&answer["count"]), position(&answer)))
}

pub(super) async fn capture(node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
    let as_of = Some(jiff::Timestamp::now().into());
    let (keys, start) = count(node).await?;
    let has_leases =
        elements(&call(&root(node), "listing leases", "lease/leases", json!({})).await?["leases"])
            .next()
            .is_some();
    let facts = BackupMetadata {
        engine: super::NAME.into(),
        engine_version: node.installed.version.clone(),
        history: start.history.clone(),
        start: Some(start),
        estimates: [(KEYS.to_string(), keys)].into(),
        node: node.plan.name.clone(),
        role: Some(NodeRole::Primary),
        as_of,
        ..BackupMetadata::default()
    };
    let node = node.clone();
    let progress = progress.clone();
    Ok(Box::new(Snapshot {
        handle: Handle::current(),
        node,
        progress,
        facts,
        has_leases,
        is_opened: false,
        is_whole: Arc::default(),
    }))
}

struct Snapshot {
    handle: Handle,
    node: Node,
    progress: Progress,
    facts: BackupMetadata,
    /// Their keys expire in a restored copy too.
    has_leases: bool,
    is_opened: bool,
    is_whole: Arc<AtomicBool>,
}

impl SnapshotSource for Snapshot {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        if std::mem::replace(&mut self.is_opened, true) {
            return None;
        }
        let handle = self.handle.clone();
        let node = self.node.clone();
        let progress = self.progress.clone();
        let is_whole = self.is_whole.clone();
        let open = Box::new(move || {
            let api = root(&node);
            let response = handle
                .block_on(api.send(Method::POST, "/v3/maintenance/snapshot", Some(&json!({}))))
                .map_err(io::Error::other)?;
            Ok(Box::new(Stream {
                handle,
                api,
                response,
                progress,
                messages: Messages::default(),
                is_whole,
            }) as Box<dyn Read + Send>)
        });
        let kind = SourceEntryKind::File {
            size: None,
            may_vanish: false,
            open,
            reuse: BaseReuse::Nothing,
        };
        Some(Ok(SourceEntry {
            path: SNAPSHOT.into(),
            mode: 0o600,
            mtime: jiff::Timestamp::now().into(),
            kind,
        }))
    }

    fn finish(&mut self) -> Result<BackupMetadata> {
        if !self.is_whole.load(Ordering::SeqCst) {
            return Err(Error::integrity(format!(
                "the snapshot of {} was not read completely",
                self.node.plan.name
            )));
        }
        let (_, stop) = self.handle.block_on(count(&self.node))?;
        let mut facts = self.facts.clone();
        // The snapshot does not say its revision. It is known if nothing was written meanwhile.
        if facts.start.as_ref() == Some(&stop) {
            facts.stop = Some(stop);
            facts.exact.extend(facts.estimates.clone().into_iter().filter(|_| !self.has_leases));
        }
        Ok(facts)
    }

    fn expected_bytes(&self) -> Option<u64> {
        None
    }
}

struct Stream {
    handle: Handle,
    api: Api,
    response: Response,
    progress: Progress,
    messages: Messages,
    is_whole: Arc<AtomicBool>,
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.messages.ready.is_empty() && !self.is_whole.load(Ordering::SeqCst) {
            if self.progress.is_cancelled() {
                return Err(io::Error::other(Error::conflict(
                    ErrorCode::Cancelled,
                    "the backup was cancelled",
                )));
            }
            let failed = |why: String| {
                io::Error::other(Error::failed(
                    ErrorCode::SnapshotFailed,
                    format!("the snapshot of {} {why}", self.api.name),
                ))
            };
            match self
                .handle
                .block_on(self.response.chunk())
                .map_err(|e| io::Error::other(self.api.transport_error(&e)))?
            {
                Some(bytes) => self.messages.take(&bytes).map_err(failed)?,
                None if self.messages.is_whole() => self.is_whole.store(true, Ordering::SeqCst),
                None => return Err(failed("ended before its checksum".into())),
            }
        }
        self.messages.ready.read(buffer)
    }
}

/// One JSON object a line. The last one is the checksum of the others.
#[derive(Default)]
struct Messages {
    line: Vec<u8>,
    ready: VecDeque<u8>,
    sum: Sha256,
    last: Vec<u8>,
}

impl Messages {
    fn take(&mut self, bytes: &[u8]) -> Result<(), String> {
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.line.extend_from_slice(piece);
            if piece.ends_with(b"\n") {
                let message: Value = serde_json::from_slice(&std::mem::take(&mut self.line))
                    .map_err(|_| "is not readable")?;
                let blob = message["result"]["blob"]
                    .as_str()
                    .ok_or_else(|| format!("failed: {}", message["error"]["message"]))?;
                let blob = STANDARD.decode(blob).map_err(|_| "is not readable")?;
                self.ready.extend(&blob);
                self.sum.update(std::mem::replace(&mut self.last, blob));
            }
        }
        Ok(())
    }

    fn is_whole(&self) -> bool {
        self.line.is_empty() && self.sum.clone().finalize()[..] == self.last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stream_that_ends_with_its_checksum_is_whole() {
        let line = |blob: &[u8]| format!("{}\n", json!({ "result": { "blob": encoded(blob) } }));
        let stream =
            [line(b"first"), line(b"second"), line(&Sha256::digest(b"firstsecond"))].concat();
        for piece in [1, 7, 1000] {
            for end in 0..=stream.len() {
                let mut messages = Messages::default();
                stream.as_bytes()[..end]
                    .chunks(piece)
                    .for_each(|bytes| messages.take(bytes).unwrap());
                assert_eq!(
                    messages.is_whole(),
                    end == stream.len(),
                    "{end} bytes in pieces of {piece}"
                );
            }
        }
        let failed = Messages::default().take(b"{\"error\":{\"message\":\"no space\"}}\n");
        assert!(failed.unwrap_err().contains("no space"));
    }
}
