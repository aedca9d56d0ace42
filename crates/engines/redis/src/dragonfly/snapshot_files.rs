//! Repairs a snapshot whose files were only partly renamed.
//!
//! The server writes a snapshot to temporary files, and then renames them one by one, the summary
//! last. After a crash in between, it would load only the files that have the ID of the summary,
//! and ignore the others without an error.

use super::config::{self, SNAPSHOT_PREFIX};
use crate::rdb::header_fields;
use mainstay_drivers::{Result, engine::Node, files, runtime::InstanceState};
use mainstay_engine_support::served_instance;
use mainstay_model::{Error, ErrorCode};
use std::{
    io::Read,
    path::{Path, PathBuf},
};

/// The start of a file's first field, after the nine bytes of its format: the field's name, and the
/// length of the ID.
const ID_FIELD: &[u8] = b"\xfa\x0bsnapshot-id\x20";
const FORMAT_BYTES: usize = 9;
const ID_BYTES: usize = 32;
/// How much of a summary is read. It has no keys, but all cached scripts are stored between its
/// fields.
const SUMMARY_BYTES: u64 = 256 << 20;

/// Finishes an interrupted renaming, and fails if the files still belong to different snapshots.
/// Does nothing while the server runs.
pub(super) async fn repair(node: &Node) -> Result<()> {
    if node.runtime.inspect(&served_instance(node)).await?.state == InstanceState::Running {
        return Ok(());
    }
    let data = &node.paths.data;
    finish_renaming(data)?;
    remove_surplus_files(node)?;
    let Some(foreign) = find_file_of_other_snapshot(data)? else { return Ok(()) };
    let message = format!(
        "{} is not started, because {} belongs to another snapshot than the summary and its keys would be missing; promote a replica \
         or restore a backup",
        node.plan.name,
        foreign.display()
    );
    Err(Error::failed(ErrorCode::DataLost, message))
}

/// Returns the memory that the server used when it wrote the node's snapshot.
pub(super) fn recorded_memory(node: &Node) -> Option<u64> {
    summary_number(node, "used-mem")
}

fn summary_number(node: &Node, field: &str) -> Option<u64> {
    let mut summary = vec![];
    let file = files::open(config::summary_path(node, SNAPSHOT_PREFIX)).ok()?;
    file.take(SUMMARY_BYTES).read_to_end(&mut summary).ok()?;
    header_fields(&summary).get(field)?.parse().ok()
}

/// Removes the files of an older snapshot that had more threads. Each thread writes one file, so a
/// server with fewer threads does not replace them all.
fn remove_surplus_files(node: &Node) -> Result<()> {
    let Some(threads) = summary_number(node, "shard-count") else { return Ok(()) };
    let summary = snapshot_id(&config::summary_path(node, SNAPSHOT_PREFIX));
    let thread = |file: &Path| file.file_stem()?.to_str()?.rsplit_once('-')?.1.parse::<u64>().ok();
    let first = snapshot_id(&node.paths.data.join(format!("{SNAPSHOT_PREFIX}-0000.dfs")));
    // If the summary is the older file, its count says nothing about the others.
    if summary != first {
        return Ok(());
    }
    for file in snapshot_files(&node.paths.data, ".dfs")? {
        if thread(&file).is_some_and(|thread| thread >= threads) {
            files::remove_file(&file)?;
        }
    }
    Ok(())
}

/// Renames the temporary files of the newest snapshot. The server renames the file of the first
/// thread first, and only when all files are complete.
fn finish_renaming(data: &Path) -> Result<()> {
    let Some(newest) = snapshot_id(&data.join(format!("{SNAPSHOT_PREFIX}-0000.dfs"))) else {
        return Ok(());
    };
    for temporary in snapshot_files(data, ".dfs.tmp")? {
        if snapshot_id(&temporary).as_ref() == Some(&newest) {
            files::rename(&temporary, temporary.with_extension(""))?;
        }
    }
    Ok(())
}

/// Returns a file that belongs to another snapshot than the summary.
fn find_file_of_other_snapshot(data: &Path) -> Result<Option<PathBuf>> {
    let Some(summary) = snapshot_id(&data.join(format!("{SNAPSHOT_PREFIX}-summary.dfs"))) else {
        return Ok(None);
    };
    Ok(snapshot_files(data, ".dfs")?
        .into_iter()
        .find(|file| snapshot_id(file).is_some_and(|id| id != summary)))
}

/// Lists the snapshot's files that have this ending, with the summary last.
fn snapshot_files(data: &Path, ending: &str) -> Result<Vec<PathBuf>> {
    let prefix = format!("{SNAPSHOT_PREFIX}-");
    let names =
        files::read_dir(data)?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    let mut found: Vec<PathBuf> = names
        .filter(|name| name.starts_with(&prefix) && name.ends_with(ending))
        .map(|name| data.join(name))
        .collect();
    found.sort();
    Ok(found)
}

fn snapshot_id(path: &Path) -> Option<Vec<u8>> {
    let mut beginning = vec![0; FORMAT_BYTES + ID_FIELD.len() + ID_BYTES];
    files::open(path).ok()?.read_exact(&mut beginning).ok()?;
    beginning[FORMAT_BYTES..].strip_prefix(ID_FIELD).map(<[u8]>::to_vec)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_renaming_is_finished_and_a_mixed_snapshot_is_found() {
        // Each letter is the snapshot ID of a file: of two threads, then of the summary. `-` means
        // no file.
        for (named, temporary, expected, is_mixed) in [
            ("aaa", "---", "aaa", false),
            ("aaa", "bbb", "aaa", false),
            ("aaa", "-bb", "aaa", false),
            ("baa", "-bb", "bbb", false),
            ("bba", "--b", "bbb", false),
            ("b--", "-bb", "bbb", false),
            ("baa", "---", "baa", true),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let path =
                |part: &str, ending: &str| directory.path().join(format!("dump-{part}.{ending}"));
            let parts = ["0000", "0001", "summary"];
            for (ids, ending) in [(named, "dfs"), (temporary, "dfs.tmp")] {
                for (part, id) in parts.into_iter().zip(ids.bytes()).filter(|(_, id)| *id != b'-') {
                    std::fs::write(
                        path(part, ending),
                        [b"REDIS0009".as_slice(), ID_FIELD, &[id; ID_BYTES]].concat(),
                    )
                    .unwrap();
                }
            }
            finish_renaming(directory.path()).unwrap();
            let ids = parts.map(|part| snapshot_id(&path(part, "dfs")).unwrap()[0]);
            assert_eq!(ids.as_slice(), expected.as_bytes(), "{named} {temporary}");
            assert_eq!(
                find_file_of_other_snapshot(directory.path()).unwrap().is_some(),
                is_mixed,
                "{named} {temporary}"
            );
        }
    }
}
