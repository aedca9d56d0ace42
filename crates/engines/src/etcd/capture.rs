//! Takes a backup by streaming a snapshot from the server. A snapshot is the database file,
//! followed by its SHA-256.

use super::api::{call, encode_key, parse_number, parse_position, read_range, root_api};
use crate::http::{Api, elements};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_drivers::{
    Result,
    engine::Node,
    progress::Progress,
    storage::{SnapshotSource, SourceEntry, SourceEntryKind},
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

pub(super) const SNAPSHOT_FILE: &str = "snapshot.db";
/// The entry in a backup's metadata that has the number of etcd keys.
pub(super) const KEY_COUNT_KEY: &str = "keys.all";
pub(super) const CHECKSUM_BYTES: usize = 32;

/// Returns the number of keys and the current revision. The read is linearizable, so the node then
/// has every write that was acknowledged before.
pub(super) async fn count_keys(node: &Node) -> Result<(u64, WalPosition)> {
    let request =
        json!({ "key": encode_key([0]), "range_end": encode_key([0]), "count_only": true });
    let response = read_range(node, request, Duration::from_secs(300)).await?;
    Ok((parse_number(&response["count"]), parse_position(&response)))
}

/// Records the key count and the revision, and returns a source that requests the snapshot when its
/// one file is opened.
pub(super) async fn capture(node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
    let as_of = Some(jiff::Timestamp::now().into());
    let (keys, start) = count_keys(node).await?;
    let leases = call(&root_api(node), "listing leases", "lease/leases", json!({})).await?;
    let has_leases = elements(&leases["leases"]).next().is_some();
    let metadata = BackupMetadata {
        engine: super::NAME.into(),
        engine_version: node.installed.version.clone(),
        history: start.history.clone(),
        start: Some(start),
        estimates: [(KEY_COUNT_KEY.to_string(), keys)].into(),
        node: node.plan.name.clone(),
        role: Some(NodeRole::Primary),
        as_of,
        ..BackupMetadata::default()
    };
    let node = node.clone();
    let progress = progress.clone();
    Ok(Box::new(SnapshotCapture {
        handle: Handle::current(),
        node,
        progress,
        metadata,
        has_leases,
        is_opened: false,
        is_complete: Arc::default(),
    }))
}

/// A backup source with one entry, the snapshot.
struct SnapshotCapture {
    handle: Handle,
    node: Node,
    progress: Progress,
    metadata: BackupMetadata,
    /// Keys with a lease also expire in a restored copy, so the key count is then not exact.
    has_leases: bool,
    /// Whether `next` has returned the one entry.
    is_opened: bool,
    /// The reader sets this when the whole snapshot has arrived and matches its checksum.
    is_complete: Arc<AtomicBool>,
}

impl SnapshotSource for SnapshotCapture {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        if std::mem::replace(&mut self.is_opened, true) {
            return None;
        }
        let handle = self.handle.clone();
        let node = self.node.clone();
        let progress = self.progress.clone();
        let is_complete = self.is_complete.clone();
        let open = Box::new(move || {
            let api = root_api(&node);
            let response = handle
                .block_on(api.send(Method::POST, "/v3/maintenance/snapshot", Some(&json!({}))))
                .map_err(io::Error::other)?;
            Ok(Box::new(SnapshotReader {
                handle,
                api,
                response,
                progress,
                decoder: SnapshotDecoder::default(),
                is_complete,
            }) as Box<dyn Read + Send>)
        });
        let kind = SourceEntryKind::whole_file(None, open);
        Some(Ok(SourceEntry {
            path: SNAPSHOT_FILE.into(),
            mode: 0o600,
            mtime: jiff::Timestamp::now().into(),
            kind,
        }))
    }

    fn finish(&mut self) -> Result<BackupMetadata> {
        if !self.is_complete.load(Ordering::SeqCst) {
            return Err(Error::integrity(format!(
                "the snapshot of {} was not read completely",
                self.node.plan.name
            )));
        }
        let (_, stop) = self.handle.block_on(count_keys(&self.node))?;
        let mut metadata = self.metadata.clone();
        // The snapshot does not report its revision. The revision is known only if nothing was
        // written during the backup.
        if metadata.start.as_ref() == Some(&stop) {
            metadata.stop = Some(stop);
            if !self.has_leases {
                metadata.exact.extend(metadata.estimates.clone());
            }
        }
        Ok(metadata)
    }

    fn expected_bytes(&self) -> Option<u64> {
        None
    }
}

/// Reads the snapshot's bytes from the HTTP response, and fails unless their checksum matches.
struct SnapshotReader {
    handle: Handle,
    api: Api,
    response: Response,
    progress: Progress,
    decoder: SnapshotDecoder,
    is_complete: Arc<AtomicBool>,
}

impl Read for SnapshotReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.decoder.decoded.is_empty() && !self.is_complete.load(Ordering::SeqCst) {
            if self.progress.is_cancelled() {
                return Err(io::Error::other(Error::conflict(
                    ErrorCode::Cancelled,
                    "the backup was cancelled",
                )));
            }
            let failed = |reason: String| {
                io::Error::other(Error::failed(
                    ErrorCode::SnapshotFailed,
                    format!("the snapshot of {} {reason}", self.api.name),
                ))
            };
            match self
                .handle
                .block_on(self.response.chunk())
                .map_err(|e| io::Error::other(self.api.transport_error(&e)))?
            {
                Some(bytes) => self.decoder.feed(&bytes).map_err(failed)?,
                None if self.decoder.is_complete() => {
                    self.is_complete.store(true, Ordering::SeqCst)
                }
                None => return Err(failed("ended before its checksum".into())),
            }
        }
        self.decoder.decoded.read(buffer)
    }
}

/// Decodes the snapshot stream, which has one JSON message per line. The last message has the
/// checksum of the data in the others.
#[derive(Default)]
struct SnapshotDecoder {
    /// The beginning of a message whose end has not arrived yet.
    line: Vec<u8>,
    /// The bytes of the snapshot that have not been read yet.
    decoded: VecDeque<u8>,
    /// The hash of all messages' data except `last_blob`.
    hasher: Sha256,
    /// The data of the latest message. It is the checksum if no other message follows.
    last_blob: Vec<u8>,
}

impl SnapshotDecoder {
    fn feed(&mut self, bytes: &[u8]) -> Result<(), String> {
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.line.extend_from_slice(piece);
            if piece.ends_with(b"\n") {
                let message: Value = serde_json::from_slice(&std::mem::take(&mut self.line))
                    .map_err(|_| "is not readable")?;
                let blob = message["result"]["blob"]
                    .as_str()
                    .ok_or_else(|| format!("failed: {}", message["error"]["message"]))?;
                let blob = STANDARD.decode(blob).map_err(|_| "is not readable")?;
                self.decoded.extend(&blob);
                self.hasher.update(std::mem::replace(&mut self.last_blob, blob));
            }
        }
        Ok(())
    }

    fn is_complete(&self) -> bool {
        self.line.is_empty() && self.hasher.clone().finalize()[..] == self.last_blob
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stream_that_ends_with_its_checksum_is_whole() {
        let line = |blob: &[u8]| format!("{}\n", json!({ "result": { "blob": encode_key(blob) } }));
        let stream =
            [line(b"first"), line(b"second"), line(&Sha256::digest(b"firstsecond"))].concat();
        for piece in [1, 7, 1000] {
            for end in 0..=stream.len() {
                let mut decoder = SnapshotDecoder::default();
                stream.as_bytes()[..end]
                    .chunks(piece)
                    .for_each(|bytes| decoder.feed(bytes).unwrap());
                assert_eq!(
                    decoder.is_complete(),
                    end == stream.len(),
                    "{end} bytes in pieces of {piece}"
                );
            }
        }
        let failed = SnapshotDecoder::default().feed(b"{\"error\":{\"message\":\"no space\"}}\n");
        assert!(failed.unwrap_err().contains("no space"));
    }
}
