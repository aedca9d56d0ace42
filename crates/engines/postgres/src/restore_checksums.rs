//! Verifies the files and pages of a restore while they are written. Only a success is final: after
//! any mismatch, PostgreSQL's own tools read everything again and decide. A mismatch can be
//! harmless, such as a page that was torn during the backup and that the WAL repairs.

use crate::{
    capture::{
        manifest,
        pages::{is_intact, segment_number},
        pieces::FileChecksum,
    },
    restored_files::{RereadFiles, finish, prepare},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{Node, RestoreHooks},
    files::unblocked,
    storage::FileSink,
};
use mainstay_engine_support::restore_checksums::WrittenFiles;
use mainstay_model::backup::{BackupMetadata, Check};
use std::{
    fs::File,
    io,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// PostgreSQL's default sizes. On a server that was built with others, every page counts as
/// doubtful.
const PAGE_BYTES: usize = 8192;
const PAGES_IN_SEGMENT: u32 = 131_072;

/// Collects the checksums of the files of one restore, and whether any page was doubtful.
pub(crate) struct CheckedRestore {
    node: Node,
    files: WrittenFiles,
    has_doubtful_page: Arc<AtomicBool>,
}

impl CheckedRestore {
    pub fn new(node: &Node) -> CheckedRestore {
        CheckedRestore {
            node: node.clone(),
            files: WrittenFiles::default(),
            has_doubtful_page: Arc::default(),
        }
    }

    /// Whether every file of the backup's manifest was written with the listed size and checksum.
    async fn matches_manifest(&self) -> bool {
        let text = unblocked::read_to_string(self.node.paths.data.join("backup_manifest"))
            .await
            .unwrap_or_default();
        let written = |path: &str| {
            self.files
                .get(Path::new(path))
                .map(|file| (file.size, FileChecksum::crc32c(file.crc32c)))
        };
        manifest::parse(text.as_bytes()).is_some_and(|entries| {
            entries.into_iter().all(|entry| written(&entry.path) == Some((entry.size, entry.sum)))
        })
    }
}

#[async_trait]
impl RestoreHooks for CheckedRestore {
    fn wrap_file(&self, path: &Path, out: Box<dyn FileSink>) -> io::Result<Box<dyn FileSink>> {
        let out = self.files.watch(path, out);
        Ok(match segment_number(path) {
            Some(segment) => Box::new(PageVerifier::new(out, segment, &self.has_doubtful_page)),
            None => out,
        })
    }

    async fn prepare_restore(&self, metadata: &BackupMetadata) -> Result<Vec<Check>> {
        let reread = if self.matches_manifest().await { RereadFiles::No } else { RereadFiles::All };
        prepare(&self.node, metadata, reread).await
    }

    /// Pages that the server has written during recovery got their checksums from it, and need no
    /// check.
    async fn finish_restore(&self) -> Result<()> {
        let has_doubtful_page = self.has_doubtful_page.load(Ordering::Acquire);
        let reread = if has_doubtful_page { RereadFiles::All } else { RereadFiles::No };
        finish(&self.node, reread).await
    }
}

/// A sink for a relation file, which verifies the checksum of each page.
struct PageVerifier {
    out: Box<dyn FileSink>,
    /// The block number of the next page in its relation.
    block_number: u32,
    /// The bytes of that page that have arrived so far.
    partial_page: Vec<u8>,
    /// Whether any page of the restore has failed its check or could not be checked. All files
    /// share this flag, and stop checking once it is set.
    has_doubt: Arc<AtomicBool>,
}

impl PageVerifier {
    fn new(out: Box<dyn FileSink>, segment: u32, has_doubt: &Arc<AtomicBool>) -> PageVerifier {
        PageVerifier {
            out,
            block_number: segment.wrapping_mul(PAGES_IN_SEGMENT),
            partial_page: vec![],
            has_doubt: has_doubt.clone(),
        }
    }

    fn record_doubt(&self, is_doubtful: bool) {
        self.has_doubt.fetch_or(is_doubtful, Ordering::AcqRel);
    }

    fn verify_page(&mut self, page: &[u8]) {
        self.record_doubt(!is_intact(page, self.block_number));
        self.block_number = self.block_number.wrapping_add(1);
    }
}

impl FileSink for PageVerifier {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        if !self.has_doubt.load(Ordering::Acquire) {
            // The first bytes complete the page that an earlier write began, if there is one.
            let missing_bytes = (PAGE_BYTES - self.partial_page.len()) % PAGE_BYTES;
            let (first, rest) = bytes.split_at(bytes.len().min(missing_bytes));
            self.partial_page.extend_from_slice(first);
            if self.partial_page.len() == PAGE_BYTES {
                let page = std::mem::take(&mut self.partial_page);
                self.verify_page(&page);
            }
            let (pages, last) = rest.as_chunks::<PAGE_BYTES>();
            pages.iter().for_each(|page| self.verify_page(page));
            self.partial_page.extend_from_slice(last);
        }
        self.out.write(bytes)
    }

    /// The pages of a reflinked file do not pass through `write`, so they count as doubtful.
    fn reflink_from(&mut self, file: &File) -> io::Result<Option<File>> {
        self.out.reflink_from(file).inspect(|shared| self.record_doubt(shared.is_some()))
    }

    fn finish(self: Box<Self>) -> io::Result<()> {
        self.record_doubt(!self.partial_page.is_empty());
        self.out.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Nowhere;

    impl FileSink for Nowhere {
        fn write(&mut self, _: &[u8]) -> io::Result<()> {
            Ok(())
        }
        fn finish(self: Box<Self>) -> io::Result<()> {
            Ok(())
        }
    }

    fn is_doubtful(file: &[u8], segment: u32, piece: usize) -> bool {
        let has_doubt = Arc::default();
        let mut pages = Box::new(PageVerifier::new(Box::new(Nowhere), segment, &has_doubt));
        file.chunks(piece).for_each(|bytes| pages.write(bytes).unwrap());
        pages.finish().unwrap();
        has_doubt.load(Ordering::Acquire)
    }

    #[test]
    fn every_page_is_checked_in_whatever_pieces_it_comes() {
        let page = |number: u32| {
            let mut page = vec![number as u8 + 1; PAGE_BYTES];
            let sum = mainstay_checksums::page(&page, PAGES_IN_SEGMENT + number);
            page[8..10].copy_from_slice(&sum.to_le_bytes());
            page
        };
        let file = [page(0), page(1), vec![0; PAGE_BYTES], page(3)].concat();
        for piece in [100, PAGE_BYTES, PAGE_BYTES + 1, 3 * PAGE_BYTES - 1, file.len()] {
            assert!(!is_doubtful(&file, 1, piece), "pieces of {piece}");
            assert!(is_doubtful(&file, 0, piece));
            assert!(is_doubtful(&file[..file.len() - 1], 1, piece));
            for at in [0, PAGE_BYTES + 500, file.len() - 1] {
                let mut damaged = file.clone();
                damaged[at] ^= 1;
                assert!(is_doubtful(&damaged, 1, piece), "byte {at} in pieces of {piece}");
            }
        }
    }
}
