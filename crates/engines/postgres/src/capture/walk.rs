//! Lists the data directory in path order, without the files that a backup must exclude: those that
//! the server rebuilds at startup, those of sessions, and those specific to this node.
//!
//! The rules are those of PostgreSQL's own base backup. A directory whose contents are excluded is
//! still listed, because the server does not create it.

use mainstay_drivers::{
    Result, files,
    rewind::UNVERIFIED_FILE,
    storage::{SourceEntry, SourceEntryKind},
};
use mainstay_model::{Error, ErrorCode, Time};
use std::{
    collections::HashSet,
    ffi::OsString,
    fs::Metadata,
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    vec::IntoIter,
};

/// The directories that are listed without their contents. The WAL is added later, and only as far
/// as it is needed.
const EXCLUDED_CONTENTS: [&str; 8] = [
    "pg_dynshmem",
    "pg_notify",
    "pg_replslot",
    "pg_serial",
    "pg_snapshots",
    "pg_stat_tmp",
    "pg_subtrans",
    "pg_wal",
];

/// The top-level files that belong to the running server, to this node's role, or to an earlier
/// backup.
const EXCLUDED_FILES: [&str; 12] = [
    "postmaster.pid",
    "postmaster.opts",
    "backup_label",
    "backup_label.old",
    "backup_manifest",
    "tablespace_map",
    "tablespace_map.old",
    "standby.signal",
    "recovery.signal",
    "current_logfiles",
    "current_logfiles.tmp",
    "postgresql.auto.conf.tmp",
];

/// The control file is read last, so that it covers everything read before.
pub(super) const CONTROL_FILE: &str = "global/pg_control";

pub(super) struct WalkEntry {
    /// Relative to the data directory.
    pub path: PathBuf,
    pub metadata: Metadata,
}

impl WalkEntry {
    /// Whether the file may be deleted during the backup without harm. The WAL repeats the removal
    /// of relations and transaction state, but not that of a filenode map or a configuration file.
    /// [`UNVERIFIED_FILE`] is deleted once a rewound node has been verified.
    pub fn may_vanish(&self) -> bool {
        let is_nested = self.path.components().count() > 1;
        self.path == Path::new(UNVERIFIED_FILE)
            || is_nested && self.path != Path::new("global/pg_filenode.map")
    }
}

pub(super) struct Walk {
    data: PathBuf,
    /// The open directories from the top down, each with its path and its remaining names.
    open: Vec<(PathBuf, IntoIter<OsString>)>,
}

impl Walk {
    pub fn new(data: &Path) -> Result<Walk> {
        let names = names_in(data, Path::new(""))?;
        Ok(Walk { data: data.to_owned(), open: vec![(PathBuf::new(), names.into_iter())] })
    }

    /// Returns the entry at `path`, or `None` if it was deleted meanwhile. For a directory, it
    /// queues the contents to be listed next.
    fn visit(&mut self, path: PathBuf) -> Result<Option<WalkEntry>> {
        let full_path = self.data.join(&path);
        let metadata = match files::metadata(&full_path) {
            Ok(m) => m,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(e) => return Err(Error::from(e).context(full_path.display())),
        };
        if !metadata.is_dir() && !metadata.is_file() {
            let message = format!(
                "{} is neither a file nor a directory; a data directory with such entries cannot be backed up",
                full_path.display()
            );
            return Err(Error::failed(ErrorCode::OddFile, message));
        }
        if metadata.is_dir() {
            let is_emptied = path.parent() == Some(Path::new(""))
                && EXCLUDED_CONTENTS.iter().any(|name| path == Path::new(name));
            let names = if is_emptied { vec![] } else { names_in(&self.data, &path)? };
            self.open.push((path.clone(), names.into_iter()));
        }
        Ok(Some(WalkEntry { path, metadata }))
    }
}

impl Iterator for Walk {
    type Item = Result<WalkEntry>;
    fn next(&mut self) -> Option<Result<WalkEntry>> {
        loop {
            let (dir, names) = self.open.last_mut()?;
            let Some(name) = names.next() else {
                self.open.pop();
                continue;
            };
            let path = dir.join(name);
            if let Some(found) = self.visit(path).transpose() {
                return Some(found);
            }
        }
    }
}

/// Returns the names in one directory that belong in a backup, in byte order. A directory that is
/// gone, because its database was dropped, counts as empty.
fn names_in(data: &Path, dir: &Path) -> Result<Vec<OsString>> {
    let listed = match files::read_dir(data.join(dir)) {
        Ok(entries) => entries.map(|e| e.map(|e| e.file_name())).collect::<io::Result<Vec<_>>>()?,
        Err(e) if e.kind() == io::ErrorKind::NotFound => vec![],
        Err(e) => return Err(Error::from(e).context(data.join(dir).display())),
    };
    let unlogged = unlogged_relations(&listed);
    let mut names: Vec<_> = listed
        .into_iter()
        .filter(|name| is_included(dir, &name.to_string_lossy(), &unlogged))
        .collect();
    names.sort();
    Ok(names)
}

/// Whether the entry `name` in `dir` belongs in a backup. Of the relations in `unlogged`, only the
/// init fork does.
fn is_included(dir: &Path, name: &str, unlogged: &HashSet<String>) -> bool {
    if name.starts_with("pgsql_tmp") || name.starts_with("pg_internal.init") {
        return false;
    }
    if dir == Path::new("") {
        return !EXCLUDED_FILES.contains(&name);
    }
    if !(dir.starts_with("base") || dir == Path::new("global")) {
        return true;
    }
    let is_reset = unlogged.contains(filenode(name)) && !name.ends_with("_init");
    !is_reset && !is_temporary(name) && dir.join(name) != Path::new(CONTROL_FILE)
}

/// Returns the relations with an init fork, from which the server resets them at the end of
/// recovery.
fn unlogged_relations(names: &[OsString]) -> HashSet<String> {
    names.iter().filter_map(|n| n.to_str()?.strip_suffix("_init")).map(String::from).collect()
}

/// Returns the filenode in a file's name, such as `16384` in `16384_fsm.1`.
fn filenode(name: &str) -> &str {
    name.split(['_', '.']).next().unwrap_or(name)
}

/// Whether the name is that of a temporary relation: `t<backend>_<filenode>`.
fn is_temporary(name: &str) -> bool {
    let parts = name.strip_prefix('t').and_then(|rest| rest.split_once('_'));
    parts.is_some_and(|(backend, rest)| {
        !backend.is_empty()
            && backend.bytes().all(|b| b.is_ascii_digit())
            && rest.starts_with(|c: char| c.is_ascii_digit())
    })
}

pub(super) fn dir_entry(path: PathBuf, mode: u32, mtime: Time) -> SourceEntry {
    SourceEntry { path, mode, mtime, kind: SourceEntryKind::Dir }
}

pub(super) fn modified(metadata: &Metadata) -> Time {
    Time::from_micros(
        metadata.mtime().saturating_mul(1_000_000).saturating_add(metadata.mtime_nsec() / 1000),
    )
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "tests own their files")]
mod tests {
    use super::*;

    #[test]
    fn path_order_and_what_is_left_out() {
        let dir = tempfile::tempdir().unwrap();
        let put = |path: &str| {
            let full = dir.path().join(path);
            std::fs::create_dir_all(full.parent().unwrap()).unwrap();
            std::fs::write(full, "x").unwrap();
        };
        for path in [
            "PG_VERSION",
            "postmaster.pid",
            "base/1/112",
            "base/1/20_init",
            "base/1/20",
            "base/1/20.1",
            "base/1/20_fsm",
            "base/1/t3_99",
            "base/1/pg_internal.init",
            "base/pgsql_tmp/pgsql_tmp1.0",
            "base.d/x",
            "global/pg_control",
            "global/1260",
            "pg_wal/000000010000000000000001",
            "pg_replslot/a/state",
            "standby.signal",
        ] {
            put(path);
        }
        let seen: Vec<_> = Walk::new(dir.path())
            .unwrap()
            .map(|f| f.unwrap().path.to_string_lossy().into_owned())
            .collect();
        let wanted = [
            "PG_VERSION",
            "base",
            "base/1",
            "base/1/112",
            "base/1/20_init",
            "base.d",
            "base.d/x",
            "global",
            "global/1260",
            "pg_replslot",
            "pg_wal",
        ];
        assert_eq!(seen, wanted);
    }

    #[test]
    fn a_link_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/", dir.path().join("x")).unwrap();
        assert!(Walk::new(dir.path()).unwrap().next().unwrap().is_err());
    }
}
