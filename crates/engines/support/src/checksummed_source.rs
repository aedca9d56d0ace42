//! A backup source for files that have no checksums of their own. It stores a list of checksums, in
//! the format of `sha256sum`, after the files.

use mainstay_drivers::{
    Result, files,
    storage::{FileOpener, SnapshotSource, SourceEntry, SourceEntryKind},
};
use mainstay_model::{
    Error, ErrorCode,
    backup::{BackupMetadata, Check},
    error::sanitize,
    text::pluralize,
};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::{
    collections::BTreeMap,
    io::{self, Cursor, Read},
    path::{Path, PathBuf},
    sync::Arc,
};

/// The file with the list of checksums. Its name sorts after the names of all other files.
pub const CHECKSUMS_FILE: &str = "zz-sha256sums";

/// One entry of a backup, with the place that its content comes from.
pub enum ChecksummedItem {
    Dir,
    File { path: PathBuf, size: u64 },
    Bytes(Vec<u8>),
    Remote { open: FileOpener, size: u64 },
}

/// Lists all files and directories below `root`, by their paths relative to it.
pub fn list_tree(root: &Path) -> Result<BTreeMap<PathBuf, ChecksummedItem>> {
    let mut items = BTreeMap::new();
    let mut unvisited = vec![PathBuf::new()];
    while let Some(dir) = unvisited.pop() {
        for entry in files::read_dir(root.join(&dir))? {
            let entry = entry?;
            let name = dir.join(entry.file_name());
            let metadata = entry.metadata()?;
            if metadata.is_dir() {
                unvisited.push(name.clone());
                items.insert(name, ChecksummedItem::Dir);
            } else if metadata.is_file() && name.to_str().is_some_and(|name| !name.contains('\n')) {
                items.insert(
                    name,
                    ChecksummedItem::File { path: entry.path(), size: metadata.len() },
                );
            } else {
                let message = format!(
                    "{} is not a plain file or directory; move it out of the data directory",
                    entry.path().display()
                );
                return Err(Error::failed(ErrorCode::UnexpectedFile, message));
            }
        }
    }
    Ok(items)
}

/// The checksum of each file. It is `None` until the file's reader is dropped.
type Sums = Arc<Mutex<BTreeMap<PathBuf, Option<String>>>>;

/// Yields the items in the order of their paths, and then [`CHECKSUMS_FILE`].
pub struct ChecksummedSource {
    items: BTreeMap<PathBuf, ChecksummedItem>,
    bytes: u64,
    sums: Sums,
    has_sent_list: bool,
    /// Checks that the files have not changed since they were read, and returns the metadata.
    finish: Box<dyn FnMut() -> Result<BackupMetadata> + Send>,
}

impl ChecksummedSource {
    pub fn new(
        items: BTreeMap<PathBuf, ChecksummedItem>,
        finish: impl FnMut() -> Result<BackupMetadata> + Send + 'static,
    ) -> ChecksummedSource {
        let bytes = items.values().map(item_size).sum();
        ChecksummedSource {
            items,
            bytes,
            sums: Sums::default(),
            has_sent_list: false,
            finish: Box::new(finish),
        }
    }

    /// Returns the entry for a file whose checksum is computed while the storage reads it.
    fn file_entry(&self, name: &Path, item: ChecksummedItem) -> SourceEntryKind {
        let size = Some(item_size(&item));
        let name = name.to_owned();
        let sums = self.sums.clone();
        sums.lock().insert(name.clone(), None);
        let open: FileOpener = Box::new(move || {
            let inner: Box<dyn Read + Send> = match item {
                ChecksummedItem::File { path, .. } => Box::new(files::open(&path)?),
                ChecksummedItem::Bytes(bytes) => Box::new(Cursor::new(bytes)),
                ChecksummedItem::Remote { open, .. } => open()?,
                ChecksummedItem::Dir => Box::new(io::empty()),
            };
            Ok(Box::new(Sha256Reader { inner, sum: Sha256::new(), name, sums }))
        });
        SourceEntryKind::whole_file(size, open)
    }

    /// Returns the entry for the list of checksums. Storages read several files at once, so this
    /// first waits until all readers are dropped.
    fn checksum_list_entry(&self) -> Result<SourceEntryKind> {
        // Each unopened entry and each reader holds a clone of `sums`.
        while Arc::strong_count(&self.sums) > 1 {
            std::thread::sleep(std::time::Duration::from_millis(2));
        }
        let line = |(name, sum): (&PathBuf, &Option<String>)| {
            Some(format!("{}  {}\n", sum.as_ref()?, name.display()))
        };
        let lines: Option<String> = self.sums.lock().iter().map(line).collect();
        let lines = lines.ok_or_else(|| {
            Error::failed(ErrorCode::NotRead, "a file of the backup was not read")
        })?;
        let size = Some(lines.len() as u64);
        Ok(SourceEntryKind::whole_file(size, Box::new(|| Ok(Box::new(Cursor::new(lines))))))
    }
}

fn item_size(item: &ChecksummedItem) -> u64 {
    match item {
        ChecksummedItem::Dir => 0,
        ChecksummedItem::File { size, .. } | ChecksummedItem::Remote { size, .. } => *size,
        ChecksummedItem::Bytes(bytes) => bytes.len() as u64,
    }
}

impl SnapshotSource for ChecksummedSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        let (path, mode, kind) = match self.items.pop_first() {
            Some((name, ChecksummedItem::Dir)) => (name, 0o700, Ok(SourceEntryKind::Dir)),
            Some((name, item)) => (name.clone(), 0o600, Ok(self.file_entry(&name, item))),
            None if self.has_sent_list => return None,
            None => {
                self.has_sent_list = true;
                (CHECKSUMS_FILE.into(), 0o600, self.checksum_list_entry())
            }
        };
        Some(kind.map(|kind| SourceEntry {
            path,
            mode,
            mtime: jiff::Timestamp::now().into(),
            kind,
        }))
    }

    fn finish(&mut self) -> Result<BackupMetadata> {
        (self.finish)()
    }

    fn expected_bytes(&self) -> Option<u64> {
        Some(self.bytes)
    }
}

struct Sha256Reader {
    inner: Box<dyn Read + Send>,
    sum: Sha256,
    name: PathBuf,
    sums: Sums,
}

impl Read for Sha256Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        self.sum.update(&buffer[..read]);
        Ok(read)
    }
}

/// Records the checksum. If a storage has read only a part of the file, it fails the backup itself.
impl Drop for Sha256Reader {
    fn drop(&mut self) {
        let sum = hex::encode(std::mem::take(&mut self.sum).finalize());
        self.sums.lock().insert(std::mem::take(&mut self.name), Some(sum));
    }
}

/// Returns the SHA-256 of the first `bytes` bytes of a file.
pub fn file_sha256(path: &Path, bytes: u64) -> io::Result<[u8; 32]> {
    let mut file = files::open(path)?.take(bytes);
    let mut sum = Sha256::new();
    let mut buffer = vec![0; 1 << 20];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(sum.finalize().into()),
            read => sum.update(&buffer[..read]),
        }
    }
}

/// Compares restored files with the list of checksums, and removes the list if they match.
pub async fn verify(root: &Path) -> Result<Check> {
    let root = root.to_owned();
    tokio::task::spawn_blocking(move || compare(&root)).await.map_err(Error::internal)?
}

fn compare(root: &Path) -> Result<Check> {
    const NAME: &str = "checksums";
    let mut files = list_tree(root)?;
    files.retain(|_, item| !matches!(item, ChecksummedItem::Dir));
    if files.remove(Path::new(CHECKSUMS_FILE)).is_none() {
        return Ok(Check::new(NAME, false, "the list of checksums is missing"));
    }
    let list = String::from_utf8_lossy(&files::read(root.join(CHECKSUMS_FILE))?).into_owned();
    for (sum, name) in list.lines().map(|line| line.split_once("  ").unwrap_or(("", line))) {
        if files.remove(Path::new(name)).is_none()
            || hex::encode(file_sha256(&root.join(name), u64::MAX)?) != sum
        {
            return Ok(Check::new(
                NAME,
                false,
                format!("{} is missing or differs from its checksum", sanitize(name)),
            ));
        }
    }
    if let Some(name) = files.keys().next() {
        return Ok(Check::new(
            NAME,
            false,
            format!("{} is not in the list of checksums", sanitize(&name.to_string_lossy())),
        ));
    }
    files::remove_file(root.join(CHECKSUMS_FILE))?;
    Ok(Check::new(
        NAME,
        true,
        format!("{} as they were backed up", pluralize(list.lines().count(), "file")),
    ))
}
