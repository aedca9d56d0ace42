//! Estimates the replication offset that a node's append-only files have reached.
//!
//! The files have no offsets, but they grow by the same commands as the replication stream. So a
//! probe records the difference between the offset and the size of the files in an *anchor*. Pings
//! and published messages are only in the stream, and change that difference.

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

/// The size of a ping in the replication stream. A primary sends one every [`PING_SECONDS`].
const PING_BYTES: u64 = 14;
const PING_SECONDS: u64 = 10;
/// The size of a `SELECT`, which the stream repeats for each replica that connects.
const SELECT_BYTES: u64 = 23;
/// The margin for published messages, whose bursts may be larger than any before.
const BURST_FACTOR: u64 = 4;

/// Relates the size of the files to the replication offset. The names of the fields are stored.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Anchor {
    role: NodeRole,
    /// The replication ID.
    history: String,
    /// Identifies the append-only files. It changes when they are rewritten.
    generation: String,
    /// The replication offset minus the size of the files.
    difference: i64,
    /// The largest change of `difference` between two probes that pings do not explain.
    burst: u64,
    /// The Unix time of the probe.
    second: i64,
}
/// The append-only files, oldest first.
struct AppendOnlyFiles {
    generation: String,
    files: Vec<PathBuf>,
}

impl AppendOnlyFiles {
    fn find(node: &Node) -> Option<AppendOnlyFiles> {
        if keydb::is_keydb_node(node) {
            let file = node.paths.data.join(keydb::AOF_FILE);
            return Some(AppendOnlyFiles {
                generation: files::metadata(&file).ok()?.ino().to_string(),
                files: vec![file],
            });
        }
        let dir = node.paths.data.join(role::AOF_DIR);
        let parts = aof_manifest::read(&node.paths.data)?;
        Some(AppendOnlyFiles {
            generation: parts.first()?.name.clone(),
            files: parts.iter().map(|part| dir.join(&part.name)).collect(),
        })
    }

    /// Returns the total size of the files, and the Unix time of their last change.
    fn size_and_mtime(&self) -> io::Result<(u64, i64)> {
        let mut bytes = 0;
        let mut modified_at = 0;
        for path in &self.files {
            let file = files::metadata(path)?;
            bytes += file.len();
            modified_at = modified_at.max(file.mtime());
        }
        let zeros = self.files.last().map_or(Ok(0), |last| count_trailing_zeros(last))?;
        Ok((bytes.saturating_sub(zeros), modified_at))
    }
}

/// Counts the zero bytes at the end of a file, which a power failure can leave. A command ends with
/// a line break, so they are not data.
fn count_trailing_zeros(path: &Path) -> io::Result<u64> {
    let file = files::open(path)?;
    let size = file.metadata()?.len();
    Ok(size - end_of_content(&file, size)?)
}

/// Returns the most bytes that the stream of an idle primary grows by in this time.
fn max_idle_growth(seconds: i64) -> u64 {
    (seconds.max(0).unsigned_abs() / PING_SECONDS + 1) * PING_BYTES + SELECT_BYTES
}

impl Anchor {
    /// The anchor is stored in the data directory, so that it is replaced together with the data.
    fn file(node: &Node) -> PathBuf {
        node.paths.data.join("mainstay-offset.json")
    }

    fn read(node: &Node) -> Option<Anchor> {
        serde_json::from_slice(&files::read(Anchor::file(node)).ok()?).ok()
    }

    /// Returns the anchor to store after `previous`, or `None` if `previous` is still valid.
    fn successor_of(self, previous: Option<Anchor>) -> Option<Anchor> {
        let Some(previous) = previous.filter(|previous| previous.history == self.history) else {
            return Some(self);
        };
        if previous.generation != self.generation {
            return Some(Anchor { burst: previous.burst, ..self });
        }
        let change = self.difference.abs_diff(previous.difference);
        let burst = previous
            .burst
            .max(change.saturating_sub(max_idle_growth(self.second - previous.second)));
        (change > 0 || previous.role != self.role).then_some(Anchor { burst, ..self })
    }

    /// Estimates the offset at the end of files that have this size and time of change.
    fn wal_end(&self, bytes: u64, modified_at: i64) -> WalEnd {
        let offset = bytes.saturating_add_signed(self.difference);
        let slack = max_idle_growth(modified_at - self.second) + BURST_FACTOR * self.burst;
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
pub(super) async fn update_anchor(node: &Node, info: &Info, now: Time) {
    let anchor = || {
        let replicates = info.is("master_link_status", "up") || !info.replicas().is_empty();
        let is_steady = ["loading", "aof_rewrite_in_progress", "aof_rewrite_scheduled"]
            .iter()
            .all(|key| info.is(key, "0"));
        let position = info.position().filter(|_| replicates && is_steady)?;
        let AppendOnlyFiles { generation, files: parts } = AppendOnlyFiles::find(node)?;
        // A server does not count the base file that it has created at its first start.
        let uncounted = match &parts[..] {
            [base, _, ..] if info.is("aof_base_size", "0") => files::metadata(base).ok()?.len(),
            _ => 0,
        };
        let size = info.number::<i64>("aof_current_size")?
            + info.number::<i64>("aof_buffer_length")?
            + uncounted.cast_signed();
        let difference = i64::try_from(position.bytes).ok()? - size;
        let second = now.micros() / 1_000_000;
        let anchor = Anchor {
            role: info.role()?,
            history: position.history,
            generation,
            difference,
            burst: 0,
            second,
        };
        serde_json::to_vec(&anchor.successor_of(Anchor::read(node))?).ok()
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

/// Reads the node's role and offset from its files. `None` if the role is unknown, or the files
/// were rewritten after the last probe.
pub(super) async fn read(node: &Node) -> Result<Option<NodeDiskState>> {
    let node = node.clone();
    tokio::task::spawn_blocking(move || read_blocking(&node)).await.map_err(Error::internal)?
}

fn read_blocking(node: &Node) -> Result<Option<NodeDiskState>> {
    let anchor = Anchor::read(node);
    let role = if cluster::is_member(node) {
        anchor.as_ref().map(|anchor| anchor.role)
    } else {
        role::read_stored(&node.paths.data)
    };
    let Some(role) = role else { return Ok(None) };
    let no_data = Ok(Some(NodeDiskState { role, data: DataOnDisk::Nothing }));
    let Some(log) = AppendOnlyFiles::find(node) else { return no_data };
    let (bytes, modified_at) = match log.size_and_mtime() {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return no_data,
        measured => measured?,
    };
    let anchor = anchor.filter(|anchor| anchor.generation == log.generation);
    Ok(anchor.map(|anchor| NodeDiskState {
        role,
        data: DataOnDisk::Wal(anchor.wal_end(bytes, modified_at)),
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
            anchor.wal_end(size, 5).missing_bytes(&WalPosition::from_bytes("h", "", offset))
        };
        let quiet = anchor(114, 3).successor_of(Some(anchor(100, 0))).unwrap();
        assert_eq!(
            [lacks(&quiet, 5000, 5114), lacks(&quiet, 5000, 5128), lacks(&quiet, 4900, 5114)],
            [0, 0, 100]
        );
        let publishing = anchor(1137, 3).successor_of(Some(anchor(100, 0))).unwrap();
        assert_eq!([lacks(&publishing, 5000, 9000), lacks(&publishing, 500, 9000)], [0, 7363]);
    }

    #[test]
    fn an_anchor_is_written_only_when_it_changes() {
        let before = Anchor { burst: 9, ..anchor(100, 0) };
        assert_eq!(anchor(100, 3).successor_of(Some(before.clone())), None);
        let burst =
            |next: Anchor| next.successor_of(Some(before.clone())).map(|anchor| anchor.burst);
        assert_eq!(burst(Anchor { generation: "2".into(), ..anchor(90_000, 3) }), Some(9));
        assert_eq!(burst(Anchor { history: "other".into(), ..anchor(100, 3) }), Some(0));
    }

    #[test]
    fn zeros_at_the_end_are_counted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        for (text, zeros) in [("", 0), ("", 5), ("a\0b\r\n", 0), ("a\r\n", 200_000)] {
            std::fs::write(&path, [text.as_bytes(), &vec![0; zeros]].concat()).unwrap();
            assert_eq!(count_trailing_zeros(&path).unwrap(), zeros as u64);
        }
    }
}
