//! Keeps repositories usable on a full disk.
//!
//! Borg needs to write in order to read (a lock) and to delete (a log entry, an index, and free
//! space for a whole segment of half a gigabyte). So on a full disk it reads without a lock, as no
//! other process can write there. Each local repository also has a reserve file. A deletion that
//! runs out of space frees it, and uses small segments meanwhile. On a remote host, its
//! administrator must free space.

use super::{address::Address, process::LONG_TIMEOUT, repo::Repo};
use crate::{
    backends::local::{free_bytes, io_error},
    pool::PoolLane,
};
use mainstay_drivers::runtime::ToolOutput;
use mainstay_model::{ErrorKind, Result};
use rand::Rng;
use std::{
    fs::{self, File},
    io::Write,
    path::{Path, PathBuf},
};

/// Enough for one small segment, the largest possible object, and the index.
const RESERVE_BYTES: usize = 32 << 20;
const MIN_FREE_FOR_RESERVE: u64 = 1 << 30;
const RESERVE_NAME: &str = "mainstay.reserve";
const SEGMENT_SIZE_KEY: &str = "max_segment_size";
const SMALL_SEGMENT_SIZE: &str = "1048576";

impl Repo {
    fn local_path(&self) -> Option<PathBuf> {
        matches!(*self.address, Address::Local(_)).then(|| PathBuf::from(&self.url))
    }

    /// Runs a command that frees space. If the disk is full, it retries without the reserve file
    /// and with small segments.
    pub async fn run_with_reserve(
        &self,
        options: &[&str],
        operands: &[String],
    ) -> Result<ToolOutput> {
        let result = self.run(options, operands, LONG_TIMEOUT).await;
        if !result.as_ref().is_err_and(|e| e.kind == ErrorKind::NoSpace) {
            return result;
        }
        let Some(dir) = self.local_path() else { return result };
        if let Err(e) = fs::remove_file(dir.join(RESERVE_NAME)) {
            tracing::info!("the reserved space in {} could not be freed: {e}", dir.display());
        }
        let previous_size = set_segment_size(&dir, SMALL_SEGMENT_SIZE)?;
        let result = self.run(options, operands, LONG_TIMEOUT).await;
        // Restore the size after a failure too. The small segments that were written meanwhile stay
        // valid.
        let restored = set_segment_size(&dir, &previous_size);
        let result = result?;
        restored.map(|_| result)
    }

    /// Writes the reserve file, if it is missing and the disk has enough free space.
    pub async fn create_reserve(&self) {
        let Some(dir) = self.local_path() else { return };
        let write = move |_| {
            let path = dir.join(RESERVE_NAME);
            if path.exists() || free_bytes(&dir)? < MIN_FREE_FOR_RESERVE {
                return Ok(());
            }
            let mut content = vec![0; RESERVE_BYTES];
            rand::rng().fill_bytes(&mut content);
            let written = File::create(&path)
                .and_then(|mut file| file.write_all(&content).and_then(|()| file.sync_all()));
            written.map_err(|e| io_error("writing", &path, e))
        };
        if let Err(e) = self.pool.run(PoolLane::Quick, write).await {
            tracing::info!("no space could be reserved for a full disk: {e}");
        }
    }
}

/// Sets `max_segment_size` in the repository's config, and returns its previous value. A config
/// without that setting stays unchanged, and `size` is returned.
fn set_segment_size(repository: &Path, size: &str) -> Result<String> {
    let path = repository.join("config");
    let staged = repository.join("config.new");
    let text = fs::read_to_string(&path).map_err(|e| io_error("reading", &path, e))?;
    let segment_size = |line: &str| {
        line.split_once('=')
            .filter(|(name, _)| name.trim() == SEGMENT_SIZE_KEY)
            .map(|(_, value)| value.trim().to_owned())
    };
    let Some(previous_size) = text.lines().find_map(segment_size) else {
        return Ok(size.to_owned());
    };
    let lines = text.lines().map(|line| {
        if segment_size(line).is_some() {
            format!("{SEGMENT_SIZE_KEY} = {size}\n")
        } else {
            format!("{line}\n")
        }
    });
    let changed: String = lines.collect();
    let mode = fs::metadata(&path).map(|meta| meta.permissions());
    let write = || {
        fs::write(&staged, changed)
            .and_then(|()| fs::set_permissions(&staged, mode?))
            .and_then(|()| fs::rename(&staged, &path))
    };
    write().map_err(|e| io_error("writing", &path, e))?;
    Ok(previous_size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_of_segments_is_set_and_set_back() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        let text = "[repository]\nversion = 1\nmax_segment_size = 524288000\nkey = a\n\tb\n\n";
        fs::write(&path, text).unwrap();
        assert_eq!(set_segment_size(dir.path(), SMALL_SEGMENT_SIZE).unwrap(), "524288000");
        assert!(
            fs::read_to_string(&path)
                .unwrap()
                .contains("\nmax_segment_size = 1048576\nkey = a\n\tb\n")
        );
        set_segment_size(dir.path(), "524288000").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), text);
    }
}
