//! Converts between a source's entries and the nodes of a restic tree. Trees use Go's file modes,
//! which have the type and set-id bits in other positions than Unix.

use mainstay_drivers::storage::{SnapshotEntry, SnapshotEntryKind, SourceEntry, SourceEntryKind};
use mainstay_model::Time;
use rustic_core::{
    jiff::Timestamp,
    repofile::{Metadata, Node, NodeType},
};
use std::{
    ffi::OsStr,
    path::{Path, PathBuf},
};

const GO_DIR: u32 = 1 << 31;
const GO_SYMLINK: u32 = 1 << 27;
/// The setuid, setgid and sticky bits, each in Unix and in Go.
const SPECIAL_BITS: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];

fn go_mode(mode: u32, kind: u32) -> u32 {
    SPECIAL_BITS
        .iter()
        .filter(|(unix, _)| mode & unix != 0)
        .fold(mode & 0o777 | kind, |bits, (_, go)| bits | go)
}

fn unix_mode(mode: u32) -> u32 {
    SPECIAL_BITS
        .iter()
        .filter(|(_, go)| mode & go != 0)
        .fold(mode & 0o777, |bits, (unix, _)| bits | unix)
}

/// Converts a source's entry. The size of a file is set later, once it was read.
pub fn node(entry: &SourceEntry) -> Node {
    let (kind, bits) = match &entry.kind {
        SourceEntryKind::Dir => (NodeType::Dir, GO_DIR),
        SourceEntryKind::Symlink { target } => (NodeType::from_link(target), GO_SYMLINK),
        SourceEntryKind::File { .. } => (NodeType::File, 0),
    };
    let mtime = Timestamp::from_microsecond(entry.mtime.micros()).ok();
    let meta = Metadata {
        mode: Some(go_mode(entry.mode, bits)),
        mtime,
        atime: mtime,
        ctime: mtime,
        ..Default::default()
    };
    Node::new_node(entry.path.file_name().unwrap_or_default(), kind, meta)
}

/// Returns the node for a parent directory that the source did not list.
pub fn implied_dir(name: &OsStr) -> Node {
    Node::new_node(
        name,
        NodeType::Dir,
        Metadata { mode: Some(GO_DIR | 0o755), ..Default::default() },
    )
}

/// Converts a node. Returns `None` for types that Mainstay never stores.
pub fn entry(path: PathBuf, node: &Node) -> Option<SnapshotEntry> {
    let kind = match &node.node_type {
        NodeType::Dir => SnapshotEntryKind::Dir,
        NodeType::Symlink { .. } => {
            SnapshotEntryKind::Symlink { target: node.node_type.to_link().to_path_buf() }
        }
        NodeType::File => SnapshotEntryKind::File { size: node.meta.size },
        _ => return None,
    };
    let mode = unix_mode(node.meta.mode.unwrap_or(0o600));
    let mtime = node.meta.mtime.map_or(Time::default(), Time::from);
    Some(SnapshotEntry { path, mode, mtime, kind })
}

/// Whether a name from a tree is safe as one component of a path. Others may be able to write to
/// the storage.
pub fn is_plain_name(name: &Path) -> bool {
    let mut parts = name.components();
    matches!((parts.next(), parts.next()), (Some(std::path::Component::Normal(n)), None) if n == name.as_os_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_come_back() {
        for mode in [0o600, 0o755, 0o4755, 0o2770, 0o1777] {
            for kind in [0, GO_DIR, GO_SYMLINK] {
                assert_eq!(unix_mode(go_mode(mode, kind)), mode);
            }
        }
        assert_eq!(go_mode(0o040_700, GO_DIR), GO_DIR | 0o700);
    }

    #[test]
    fn names_with_a_path_in_them_are_not_plain() {
        for bad in ["", ".", "..", "/", "a/b", "/a", "a/"] {
            assert!(!is_plain_name(Path::new(bad)), "{bad}");
        }
        assert!(is_plain_name(Path::new("a b")));
    }
}
