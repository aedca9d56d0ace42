//! Verifies the pages of all tables and indexes. `pg_rewind` replaces every other file.

use crate::capture::pages::{is_intact, is_new, position, segment};
use futures::{StreamExt, TryStreamExt, stream};
use mainstay_drivers::{Result, direct_reader::DirectReader, files, progress::Progress};
use mainstay_model::{Error, ErrorCode};
use std::{
    collections::BTreeMap,
    fs::Metadata,
    path::{Path, PathBuf},
    time::SystemTime,
};
use tokio::task::spawn_blocking;

const READ_BYTES: u64 = 1 << 20;
/// The threads mostly wait for the disk.
const THREADS: usize = 8;

#[derive(Clone, Copy)]
pub(super) struct ScannedFile {
    pub bytes: u64,
    modified: SystemTime,
    /// Up to here all pages have a right checksum. An empty page has none, and may be one that the
    /// disk has lost.
    verified_bytes: u64,
    /// The WAL position of the last change.
    pub newest: u64,
}

pub(super) struct Scan {
    page_bytes: usize,
    file_pages: u32,
    /// The paths are relative to the data directory.
    pub files: BTreeMap<PathBuf, ScannedFile>,
}

impl Scan {
    pub fn new(page_bytes: usize, file_pages: u32) -> Scan {
        Scan { page_bytes, file_pages, files: BTreeMap::new() }
    }

    /// Reads the files that this scan lacks, or that the server has written to since.
    pub async fn refreshed(&self, data: &Path, progress: &Progress) -> Result<Scan> {
        let mut scan = Scan::new(self.page_bytes, self.file_pages);
        let mut reads = vec![];
        let mut total = 0;
        for (path, metadata) in list_tree(data).await? {
            let is_main_fork = metadata.is_file() && !path.to_string_lossy().contains('_');
            let Some(number) = segment(&path).filter(|_| is_main_fork) else { continue };
            let unread = ScannedFile {
                bytes: metadata.len(),
                modified: metadata.modified()?,
                verified_bytes: 0,
                newest: 0,
            };
            if let Some(known) = self
                .files
                .get(&path)
                .filter(|known| known.bytes == unread.bytes && known.modified == unread.modified)
            {
                scan.files.insert(path, *known);
                continue;
            }
            total += unread.bytes;
            let full = data.join(&path);
            let first_page = number.wrapping_mul(self.file_pages);
            let page_bytes = self.page_bytes;
            let progress = progress.clone();
            let read = move || {
                read_pages(&full, unread, first_page, page_bytes, &progress)
                    .map(|file| (path, file))
            };
            reads.push(async move { spawn_blocking(read).await.map_err(Error::internal)? });
        }
        progress.set_total(total);
        let read: Vec<_> = stream::iter(reads).buffer_unordered(THREADS).try_collect().await?;
        scan.files.extend(read);
        Ok(scan)
    }

    pub fn newest(&self) -> u64 {
        self.files.values().map(|file| file.newest).max().unwrap_or(0)
    }

    /// Ends each file before its first page that is not verified. `pg_rewind` then copies the rest
    /// from the primary.
    pub async fn cut_unverified(self, data: &Path) -> Result<()> {
        let data = data.to_owned();
        let mut unverified =
            self.files.into_iter().filter(|(_, file)| file.verified_bytes < file.bytes);
        let cutting = move || {
            unverified.try_for_each(|(path, file)| {
                files::open_rw(data.join(path))?.set_len(file.verified_bytes)
            })
        };
        Ok(spawn_blocking(cutting).await.map_err(Error::internal)??)
    }
}

fn read_pages(
    path: &Path,
    mut found: ScannedFile,
    first_page: u32,
    page_bytes: usize,
    progress: &Progress,
) -> Result<ScannedFile> {
    let mut reader = DirectReader::open(path)?;
    let mut number = first_page;
    let mut is_whole = true;
    for offset in (0..found.bytes).step_by(READ_BYTES as usize) {
        let end = found.bytes.min(offset + READ_BYTES);
        let pages = reader.read(offset..end).map_err(|e| Error::from(e).context(path.display()))?;
        if (pages.len() as u64) < end - offset {
            return Err(Error::failed(
                ErrorCode::OddFile,
                format!("{} became shorter while it was read", path.display()),
            ));
        }
        for page in pages.chunks_exact(page_bytes) {
            let is_verified = !is_new(page) && is_intact(page, number);
            if is_verified {
                found.newest = found.newest.max(position(page));
            }
            is_whole &= is_verified;
            if is_whole {
                found.verified_bytes += page_bytes as u64;
            }
            number = number.wrapping_add(1);
        }
        progress.add(pages.len() as u64);
    }
    Ok(found)
}

/// Everything below `data`, with relative paths. A directory comes before its content.
pub(super) async fn list_tree(data: &Path) -> Result<Vec<(PathBuf, Metadata)>> {
    let data = data.to_owned();
    let listing = move || -> Result<Vec<(PathBuf, Metadata)>> {
        let mut found = vec![];
        let mut dirs = vec![PathBuf::new()];
        while let Some(dir) = dirs.pop() {
            for entry in files::read_dir(data.join(&dir))? {
                let entry = entry?;
                let path = dir.join(entry.file_name());
                let metadata = entry.metadata()?;
                if dir == Path::new("pg_tblspc") || !(metadata.is_dir() || metadata.is_file()) {
                    return Err(Error::failed(
                        ErrorCode::OddFile,
                        format!("its data has a link or a tablespace: {}", path.display()),
                    ));
                }
                dirs.extend(metadata.is_dir().then(|| path.clone()));
                found.push((path, metadata));
            }
        }
        Ok(found)
    };
    spawn_blocking(listing).await.map_err(Error::internal)?
}
