//! Estimates the replication offset that a node's append-only files have reached.
//!
//! The files have no offsets, but they grow by the same commands as the stream. So a probe notes
//! the difference between the offset and the size of the files in an *anchor*. Pings and published
//! messages are only in the stream, and change that difference.

use crate::{aof_manifest, cluster, info::Info, keydb, role, zero_tail::end_of_content};
use mainstay_drivers::{
    Result,
    disk_state::{DataOnDisk, NodeDiskState, WalEnd},
    engine::Node,
    files,
};
use mainstay_engine_support::private_file;
use mainstay_model::{
    Error, Time,
    node::{NodeRole, WalPosition},
};
use serde::{Deserialize, Serialize};
use std::{
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

const PING_BYTES: u64 = 14;
const PING_SECONDS: u64 = 10;
/// The stream repeats it for each replica that connects.
const SELECT_BYTES: u64 = 23;
/// Messages come in bursts, which may be larger than any before.
const BURST_FACTOR: u64 = 4;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Anchor {
    role: NodeRole,
    history: String,
    /// It changes when the files are rewritten.
    generation: String,
    /// The offset less the size of the files.
    difference: i64,
    /// The most that the difference has changed between two probes, beyond pings.
    burst: u64,
    second: i64,
}

/// The append-only files, oldest first.
struct Log {
    generation: String,
    files: Vec<PathBuf>,
}

impl Log {
    fn find(node: &Node) -> Option<Log> {
        if keydb::is(node) {
            let file = node.paths.data.join(keydb::LOG);
            return Some(Log {
                generation: files::metadata(&file).ok()?.ino().to_string(),
                files: vec![file],
            });
        }
        let dir = node.paths.data.join(role::LOG_DIR);
        let parts = aof_manifest::read(&node.paths.data)?;
        Some(Log {
            generation: parts.first()?.name.clone(),
            files: parts.iter().map(|part| dir.join(&part.name)).collect(),
        })
    }

    /// Its size, and when it last grew.
    fn measure(&self) -> io::Result<(u64, i64)> {
        let mut bytes = 0;
        let mut changed = 0;
        for path in &self.files {
            let file = files::metadata(path)?;
            bytes += file.len();
            changed = changed.max(file.mtime());
        }
        let zeros = self.files.last().map_or(Ok(0), |last| zeros_at_end(last))?;
        Ok((bytes.saturating_sub(zeros), changed))
    }
}

/// A power cut can leave them. A command ends with a line break.
fn zeros_at_end(path: &Path) -> io::Result<u64> {
    let file = files::open(path)?;
    let size = file.metadata()?.len();
    Ok(size - end_of_content(&file, size)?)
}

/// What the stream of an idle primary grows by at most.
fn idle_bytes(seconds: i64) -> u64 {
    (seconds.max(0).unsigned_abs() / PING_SECONDS + 1) * PING_BYTES + SELECT_BYTES
}

impl Anchor {
    /// Beside the data, so that it is replaced with them.
    fn file(node: &Node) -> PathBuf {
        node.paths.data.join("mainstay-offset.json")
    }

    fn read(node: &Node) -> Option<Anchor> {
        serde_json::from_slice(&files::read(Anchor::file(node)).ok()?).ok()
    }

    /// `None` if the one before still holds.
    fn following(self, before: Option<Anchor>) -> Option<Anchor> {
        let Some(before) = before.filter(|before| before.history == self.history) else {
            return Some(self);
        };
        if before.generation != self.generation {
            return Some(Anchor { burst: before.burst, ..self });
        }
        let change = self.difference.abs_diff(before.difference);
        let burst =
            before.burst.max(change.saturating_sub(idle_bytes(self.second - before.second)));
        (change > 0 || before.role != self.role).then_some(Anchor { burst, ..self })
    }

    fn log_end(&self, bytes: u64, changed: i64) -> WalEnd {
        let offset = bytes.saturating_add_signed(self.difference);
        let slack = idle_bytes(changed - self.second) + BURST_FACTOR * self.burst;
        WalEnd {
            slack,
            ..WalEnd::new(WalPosition::from_bytes(
                self.history.as_str(),
                offset.to_string(),
                offset,
            ))
        }
    }
}

/// Updates the anchor of a node that replicates. A failure leaves the old one, which is only less
/// exact.
pub(super) async fn note(node: &Node, info: &Info, now: Time) {
    let anchor = || {
        let replicates = info.is("master_link_status", "up") || !info.replicas().is_empty();
        let is_steady = ["loading", "aof_rewrite_in_progress", "aof_rewrite_scheduled"]
            .iter()
            .all(|key| info.is(key, "0"));
        let position = info.position().filter(|_| replicates && is_steady)?;
        let size =
            info.number::<i64>("aof_current_size")? + info.number::<i64>("aof_buffer_length")?;
        let difference = i64::try_from(position.bytes).ok()? - size;
        let second = now.micros() / 1_000_000;
        let generation = Log::find(node)?.generation;
        let anchor = Anchor {
            role: info.role()?,
            history: position.history,
            generation,
            difference,
            burst: 0,
            second,
        };
        serde_json::to_vec(&anchor.following(Anchor::read(node))?).ok()
    };
    if let Some(text) = anchor() {
        // A busy disk must not make the probe slow.
        let node = node.clone();
        let writing = tokio::spawn(async move {
            node.put_files(vec![private_file(Anchor::file(&node), text)]).await
        });
        let _ = tokio::time::timeout(std::time::Duration::from_millis(200), writing).await;
    }
}

/// `None` if the role is unknown, or the files were rewritten after the last probe.
pub(super) async fn read(node: &Node) -> Result<Option<NodeDiskState>> {
    let node = node.clone();
    tokio::task::spawn_blocking(move || stored(&node)).await.map_err(Error::internal)?
}

fn stored(node: &Node) -> Result<Option<NodeDiskState>> {
    let anchor = Anchor::read(node);
    let role = if cluster::is_member(node) {
        anchor.as_ref().map(|anchor| anchor.role)
    } else {
        role::written(&node.paths.data)
    };
    let Some(role) = role else { return Ok(None) };
    let nothing = Ok(Some(NodeDiskState { role, data: DataOnDisk::Nothing }));
    let Some(log) = Log::find(node) else { return nothing };
    let (bytes, changed) = match log.measure() {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return nothing,
        measured => measured?,
    };
    let anchor = anchor.filter(|anchor| anchor.generation == log.generation);
    Ok(anchor.map(|anchor| NodeDiskState {
        role,
        data: DataOnDisk::Wal(anchor.log_end(bytes, changed)),
    }))
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::*;

    fn anchor(difference: i64, second: i64) -> Anchor {
        Anchor {
            role: NodeRole::Primary,
            history: "h".into(),
            generation: "1".into(),
            difference,
            burst: 0,
            second,
        }
    }

    #[test]
    fn a_replica_has_more_if_pings_and_messages_do_not_explain_its_offset() {
        let lacks = |anchor: &Anchor, size, offset| {
            anchor.log_end(size, 5).missing_bytes(&WalPosition::from_bytes("h", "", offset))
        };
        let quiet = anchor(114, 3).following(Some(anchor(100, 0))).unwrap();
        assert_eq!(
            [lacks(&quiet, 5000, 5114), lacks(&quiet, 5000, 5128), lacks(&quiet, 4900, 5114)],
            [0, 0, 100]
        );
        let publishing = anchor(1137, 3).following(Some(anchor(100, 0))).unwrap();
        assert_eq!([lacks(&publishing, 5000, 9000), lacks(&publishing, 500, 9000)], [0, 7363]);
    }

    #[test]
    fn an_anchor_is_written_only_when_it_changes() {
        let before = Anchor { burst: 9, ..anchor(100, 0) };
        assert_eq!(anchor(100, 3).following(Some(before.clone())), None);
        let burst = |next: Anchor| next.following(Some(before.clone())).map(|anchor| anchor.burst);
        assert_eq!(burst(Anchor { generation: "2".into(), ..anchor(90_000, 3) }), Some(9));
        assert_eq!(burst(Anchor { history: "other".into(), ..anchor(100, 3) }), Some(0));
    }

    #[test]
    fn zeros_at_the_end_are_counted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        for (text, zeros) in [("", 0), ("", 5), ("a\0b\r\n", 0), ("a\r\n", 200_000)] {
            std::fs::write(&path, [text.as_bytes(), &vec![0; zeros]].concat()).unwrap();
            assert_eq!(zeros_at_end(&path).unwrap(), zeros as u64);
        }
    }
}
