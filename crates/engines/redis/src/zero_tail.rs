//! Removes zero bytes from the end of the append-only file.
//!
//! A power failure can leave them if the file's size had reached the disk and its data had not. The
//! server refuses such a file, but accepts one whose last command is incomplete.

use crate::{aof_manifest, keydb, role::AOF_DIR};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
    files,
    runtime::InstanceState,
};
use mainstay_engine_support::served_instance;
use mainstay_model::Error;
use std::{
    fs::{File, Permissions},
    io,
    os::unix::fs::{FileExt, PermissionsExt},
    path::{Path, PathBuf},
};

/// A copy of the file from before the last repair, in the data directory.
const COPY_FILE: &str = "appendonly.before-repair";
const UNFINISHED_COPY_FILE: &str = "appendonly.before-repair.part";
/// KeyDB's file begins with a snapshot, and may end with its checksum, which can have zeros.
const CHECKSUM_BYTES: u64 = 8;
const BLOCK_BYTES: u64 = 64 << 10;

/// Repairs the file before a start. Does nothing while the server runs, or for an isolated
/// instance, which clients cannot reach.
pub(super) async fn repair(node: &Node) -> Result<()> {
    if node.exposure != Exposure::Served
        || node.runtime.inspect(&served_instance(node)).await?.state == InstanceState::Running
    {
        return Ok(());
    }
    let data = node.paths.data.clone();
    let Some(aof) = last_part(&data) else { return Ok(()) };
    let action = format!(
        "removing the zero bytes at the end of {}, which needs room for a copy of that file",
        aof.display()
    );
    let repaired = tokio::task::spawn_blocking(move || truncate_zeros(&aof, &data))
        .await
        .map_err(Error::internal)?;
    repaired.map_err(|e| Error::from(e).context(action))
}

/// Returns a notice about the last repair, for as long as its copy exists.
pub(super) fn repair_notice(node: &Node) -> Option<String> {
    let copy = node.paths.data.join(COPY_FILE);
    files::is_file(&copy).then(|| {
        format!(
            "its append-only file ended with zero bytes, as after a power failure, and Mainstay removed them; the last writes before \
             that failure may be lost. The file as it was is {}; delete it to end this note",
            copy.display()
        )
    })
}

/// Returns the file to which the server appends.
fn last_part(data: &Path) -> Option<PathBuf> {
    let path = match aof_manifest::read(data) {
        Some(parts) => data.join(AOF_DIR).join(&parts.iter().rfind(|part| part.is_increment)?.name),
        None => data.join(keydb::AOF_FILE),
    };
    files::is_file(&path).then_some(path)
}

/// Truncates the file before its trailing zeros, after saving a copy in `data`.
fn truncate_zeros(aof: &Path, data: &Path) -> io::Result<()> {
    let mut file = files::open(aof)?;
    let length = file.metadata()?.len();
    let end = end_of_content(&file, length)?;
    let mut beginning = [0; 5];
    let has_snapshot = file.read_exact_at(&mut beginning, 0).is_ok() && &beginning == b"REDIS";
    let tolerated = if has_snapshot { CHECKSUM_BYTES } else { 0 };
    if length - end <= tolerated {
        return Ok(());
    }
    let unfinished = data.join(UNFINISHED_COPY_FILE);
    if let Err(e) = write_copy(&mut file, &unfinished) {
        files::remove_file(&unfinished).ok();
        return Err(e);
    }
    files::rename(&unfinished, data.join(COPY_FILE))?;
    files::open(data)?.sync_all()?;
    let writable = files::open_rw(aof)?;
    writable.set_len(end)?;
    writable.sync_all()
}

fn write_copy(file: &mut File, path: &Path) -> io::Result<()> {
    let mut copy = files::create(path)?;
    copy.set_permissions(Permissions::from_mode(0o600))?;
    io::copy(file, &mut copy)?;
    copy.sync_all()
}

/// Returns the position after the last byte that is not zero.
pub(super) fn end_of_content(file: &File, length: u64) -> io::Result<u64> {
    let mut end = length;
    while end > 0 {
        let start = end.saturating_sub(BLOCK_BYTES);
        let mut block = vec![0u8; (end - start) as usize];
        file.read_exact_at(&mut block, start)?;
        if let Some(last) = block.iter().rposition(|byte| *byte != 0) {
            return Ok(start + last as u64 + 1);
        }
        end = start;
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_zeros_at_the_end_are_removed_and_a_copy_stays() {
        for (content, zeros, is_cut) in [
            ("*1\r\n$4\r\nPING\r\n", 0, false),
            ("*1\r\n$4\r\nPING\r\n", 1, true),
            ("*1\r\n$4\r\nPI", 200_000, true),
            ("*1\r\n\0\0\0\0$4\r\nPING\r\n", 0, false),
            ("", 4096, true),
            ("", 0, false),
            ("REDIS0009 snapshot", 8, false),
            ("REDIS0009 snapshot*1\r\n$4\r\nPING\r\n", 4096, true),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let aof = directory.path().join("log");
            let before = [content.as_bytes().to_vec(), vec![0; zeros]].concat();
            std::fs::write(&aof, &before).unwrap();
            truncate_zeros(&aof, directory.path()).unwrap();
            let expected = if is_cut { content.as_bytes() } else { before.as_slice() };
            assert_eq!(std::fs::read(&aof).unwrap(), expected, "{content:?} {zeros}");
            assert_eq!(
                std::fs::read(directory.path().join(COPY_FILE)).ok(),
                is_cut.then_some(before),
                "{content:?} {zeros}"
            );
        }
    }
}
