//! Reads and writes small files that must survive a power failure, and runs blocking work.

use mainstay_model::{Error, ErrorCode, Result};
use serde::{Serialize, de::DeserializeOwned};
use std::{
    fs::{DirBuilder, File, OpenOptions, Permissions},
    io::{self, Seek, SeekFrom, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt},
    path::Path,
};

/// Runs `work` on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|e| Error::internal(format!("blocking work ended early: {e}")))?
}

/// Creates a directory with exactly this mode, whatever the umask is. An existing one is not
/// changed.
pub(crate) fn create_dir_with_mode(path: &Path, mode: u32) -> Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let make = || {
        DirBuilder::new().recursive(true).mode(mode).create(path)?;
        std::fs::set_permissions(path, Permissions::from_mode(mode))
    };
    make().map_err(|e| error_at(path, e))
}

/// Replaces a file atomically and durably.
pub(crate) fn write_json<T: Serialize>(path: &Path, value: &T) -> Result<()> {
    let bytes = serde_json::to_vec_pretty(value).map_err(Error::internal)?;
    let tmp = path.with_extension("new");
    let write = || {
        let mut file =
            OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&tmp)?;
        file.write_all(&bytes)?;
        file.sync_all()?;
        std::fs::rename(&tmp, path)?;
        sync_parent(path)
    };
    write().map_err(|e| error_at(path, e))
}

/// Writes a part of an upload at `offset`, and discards what the file had from there on.
pub(crate) fn write_part(file: &Path, offset: u64, part: &[u8]) -> Result<()> {
    let mut file =
        OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(file)?;
    let length = file.metadata()?.len();
    if offset > length {
        let message = format!(
            "a part of the upload is missing: it has {length} bytes so far, and this part begins at {offset}"
        );
        return Err(Error::conflict(ErrorCode::PartMissing, message));
    }
    file.set_len(offset)?;
    file.seek(SeekFrom::Start(offset))?;
    Ok(file.write_all(part)?)
}

/// Reads a JSON file. Returns `None` if the file does not exist.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    match std::fs::read(path) {
        Ok(bytes) => {
            let damaged = |e| {
                Error::integrity(format!("{} is damaged and cannot be read", path.display()))
                    .with_internal_detail(e)
            };
            serde_json::from_slice(&bytes).map(Some).map_err(damaged)
        }
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(error_at(path, e)),
    }
}

/// Removes a file durably. Succeeds if there is none.
pub(crate) fn remove_file(path: &Path) -> Result<()> {
    match std::fs::remove_file(path) {
        Ok(()) => sync_parent(path).map_err(|e| error_at(path, e)),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(e) => Err(error_at(path, e)),
    }
}

fn sync_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())
}

/// Adds the path to an I/O error.
pub(crate) fn error_at(path: &Path, e: io::Error) -> Error {
    Error::from(e).context(path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upload_is_whole_whatever_was_sent_twice() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("dump");
        for (offset, piece) in
            [(0, "old, and longer"), (0, "abc"), (3, "dex"), (3, "def"), (6, "g")]
        {
            write_part(&file, offset, piece.as_bytes()).unwrap();
        }
        assert_eq!(std::fs::read(&file).unwrap(), b"abcdefg");
        assert_eq!(write_part(&file, 8, b"i").unwrap_err().code, "part_missing");
        assert_eq!(std::fs::read(&file).unwrap(), b"abcdefg");
    }
}
