//! Keeps repositories usable on a full disk.
//!
//! Borg needs to write in order to read (a lock) and to delete (a log entry, an index, and free
//! space for a whole segment of half a gigabyte). So on a full disk it reads without a lock, as no
//! other process can write there. Each local repository also has a reserve file. A deletion that
//! runs out of space frees it, and uses small segments meanwhile. On a remote host, its
//! administrator must free space.

use super::{address::Address, child::LONG, repo::Repo};
use crate::{
    backends::local::{free, trouble},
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

/// For one small segment, the largest object there can be, and the index.
const RESERVE: usize = 32 << 20;
const ROOM_FOR_RESERVE: u64 = 1 << 30;
const NAME: &str = "mainstay.reserve";
const SEGMENT: &str = "max_segment_size";
const SMALL: &str = "1048576";

impl Repo {
    fn here(&self) -> Option<PathBuf> {
        matches!(*self.address, Address::Local(_)).then(|| PathBuf::from(&self.url))
    }

    /// Runs what gives space back, on a full disk too.
    pub async fn make_room(&self, head: &[&str], tail: &[String]) -> Result<ToolOutput> {
        let done = self.run(head, tail, LONG).await;
        let Some(at) =
            self.here().filter(|_| done.as_ref().is_err_and(|e| e.kind == ErrorKind::NoSpace))
        else {
            return done;
        };
        if let Err(e) = fs::remove_file(at.join(NAME)) {
            tracing::info!("no space could be reserved in {}: {e}", at.display());
        }
        let before = segments_of(&at, SMALL)?;
        let done = self.run(head, tail, LONG).await;
        // Also where it failed: what was written meanwhile is in small segments, and good.
        let back = segments_of(&at, &before);
        let done = done?;
        back.map(|_| done)
    }

    /// For the day the disk is full. Done already is done.
    pub async fn set_aside(&self) {
        let Some(at) = self.here() else { return };
        let write = move |_| {
            let path = at.join(NAME);
            if path.exists() || free(&at)? < ROOM_FOR_RESERVE {
                return Ok(());
            }
            let mut content = vec![0; RESERVE];
            rand::rng().fill_bytes(&mut content);
            let written = File::create(&path)
                .and_then(|mut file| file.write_all(&content).and_then(|()| file.sync_all()));
            written.map_err(|e| trouble("writing", &path, e))
        };
        if let Err(e) = self.pool.run(PoolLane::Ask, write).await {
            tracing::info!("no space could be reserved for a full disk: {e}");
        }
    }
}

/// Sets how large new segments are, and tells how large they were.
fn segments_of(repository: &Path, size: &str) -> Result<String> {
    let path = repository.join("config");
    let new = repository.join("config.new");
    let text = fs::read_to_string(&path).map_err(|e| trouble("reading", &path, e))?;
    let value = |line: &str| {
        line.split_once('=')
            .filter(|(name, _)| name.trim() == SEGMENT)
            .map(|(_, value)| value.trim().to_owned())
    };
    let Some(before) = text.lines().find_map(value) else { return Ok(size.to_owned()) };
    let lines = text.lines().map(|line| {
        if value(line).is_some() { format!("{SEGMENT} = {size}\n") } else { format!("{line}\n") }
    });
    let changed: String = lines.collect();
    let mode = fs::metadata(&path).map(|meta| meta.permissions());
    let write = || {
        fs::write(&new, changed)
            .and_then(|()| fs::set_permissions(&new, mode?))
            .and_then(|()| fs::rename(&new, &path))
    };
    write().map_err(|e| trouble("writing", &path, e))?;
    Ok(before)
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
        assert_eq!(segments_of(dir.path(), SMALL).unwrap(), "524288000");
        assert!(
            fs::read_to_string(&path)
                .unwrap()
                .contains("\nmax_segment_size = 1048576\nkey = a\n\tb\n")
        );
        segments_of(dir.path(), "524288000").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), text);
    }
}
