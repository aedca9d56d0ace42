//! The repository's index, which says in which packs each blob is.
//!
//! Readers take no lock, so index files may be replaced while they are read. Their successors are
//! written first, which is why the files are listed again until none has vanished.
//!
//! A blob is a chunk of a file or a directory listing, and a pack is one stored object with many
//! blobs. A prune first marks an unused pack for deletion, and deletes it a day later.

use super::{
    crypto::{BlobId, object_id},
    header,
    index_files::SMALL_INDEX_BYTES,
    index_format::{IndexFile, IndexPack},
    repo::Repo,
    table::{IndexBlob, Row, Table},
};
use crate::workers::Workers;
use jiff::Timestamp;
use mainstay_model::{Error, ErrorCode, ErrorKind, Result};
use rustic_core::{FileType, Id, repofile::BlobType};
use std::{
    collections::{HashMap, HashSet},
    ops::Range,
};

const MAX_LISTINGS: usize = 20;

/// Which packs an index includes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// The packs in the small index files. The storage's packs are not listed.
    SmallFiles,
    /// The packs that restic would find.
    Indexed,
    /// Also the packs that are marked for deletion, and those in no index file.
    Everything,
}

/// The state of a pack. Better sources of a blob sort first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PackHealth {
    /// Only these packs count as good, and are reused by new backups.
    Sound,
    /// The pack is marked for deletion, or is in no index file.
    Unindexed,
    Damaged,
    /// An index file lists the pack, but the storage does not have it.
    Missing,
}

/// How an index file lists a pack.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PackStatus {
    InUse,
    MarkedForDeletion,
}

pub struct Pack {
    pub id: Id,
    pub size: u64,
    pub health: PackHealth,
    /// The index file that lists the pack, as in use or as marked for deletion.
    pub file: Option<Id>,
    /// Whether the pack is marked for deletion.
    pub is_marked: bool,
    /// When the pack was written, or marked for deletion.
    pub time: Option<Timestamp>,
    /// The rows of the pack's blobs in `Index::table`.
    pub rows: Range<u32>,
}

pub struct Index {
    pub scope: Scope,
    pub table: Table,
    pub packs: Vec<Pack>,
    /// The sizes of the index files that were read.
    pub files: HashMap<Id, u64>,
    pub damaged_files: Vec<Id>,
    /// The index files that list a pack which another file lists too.
    pub redundant_files: HashSet<Id>,
    pack_numbers: HashMap<Id, usize>,
}

impl Index {
    fn empty(repo: &Repo, scope: Scope) -> Index {
        let table = Table::new(repo.scratch.as_deref());
        Index {
            scope,
            table,
            packs: vec![],
            files: HashMap::new(),
            damaged_files: vec![],
            redundant_files: HashSet::new(),
            pack_numbers: HashMap::new(),
        }
    }

    /// Builds an index of only these packs.
    pub fn with_packs(repo: &Repo, packs: &[IndexPack]) -> Index {
        let mut index = Index::empty(repo, Scope::SmallFiles);
        packs.iter().for_each(|pack| index.add(pack, None, PackStatus::InUse));
        index.table.freeze();
        index
    }

    /// Reads the current index from the storage.
    pub fn read(repo: &Repo, scope: Scope) -> Result<Index> {
        Index::load_remaining(Index::empty(repo, scope), repo)
    }

    /// Returns the same as [`Index::read`]. Every file is read from the storage again, but one that
    /// still has its hash is not parsed again.
    pub fn reread(mut self, repo: &Repo) -> Result<Index> {
        let scope = self.scope;
        if scope != Scope::Indexed || !self.damaged_files.is_empty() || !self.is_intact(repo)? {
            drop(self);
            return Index::read(repo, scope);
        }
        self.packs.iter_mut().for_each(|pack| pack.health = PackHealth::Sound);
        Index::load_remaining(self, repo)
    }

    /// Whether the storage still has all files that were read, with the same content.
    fn is_intact(&self, repo: &Repo) -> Result<bool> {
        let reader_repo = repo.clone();
        let readers = repo.readers().min(self.files.len());
        let check = move |id: &Id| match reader_repo
            .track_read(|| reader_repo.objects.read(FileType::Index, id))
        {
            Err(e) if e.is_transient() => Err(e),
            read => Ok(read.is_ok_and(|bytes| object_id(&bytes) == *id)),
        };
        let mut is_intact = true;
        Workers::new(readers, readers, check)?.for_each(self.files.keys().copied(), |is_same| {
            is_intact &= is_same;
            Ok(())
        })?;
        Ok(is_intact)
    }

    /// Adds the files that `index` lacks, and finds the health of all packs.
    fn load_remaining(mut index: Index, repo: &Repo) -> Result<Index> {
        let scope = index.scope;
        let uploads = repo.state.uploads.watch();
        let mut failures = HashMap::new();
        let mut listed = index.read_new_files(repo, &mut failures)?;
        // A pack is written before its index file, so all packs indexed by now must be in this
        // listing.
        let indexed_count = index.packs.len();
        let stored =
            if scope == Scope::SmallFiles { vec![] } else { repo.objects.list(FileType::Pack)? };
        // Read the index files again until none has vanished since the previous listing.
        for round in 0.. {
            let previous =
                std::mem::replace(&mut listed, index.read_new_files(repo, &mut failures)?);
            if previous.is_subset(&listed) {
                break;
            }
            if round == MAX_LISTINGS {
                let message = format!(
                    "the index at {} keeps changing; try again later",
                    repo.objects.location()
                );
                return Err(Error::unavailable(ErrorCode::RepositoryChanged, message));
            }
        }
        // A file that could not be read matters only if it still exists.
        for (id, e) in failures.into_iter().filter(|(id, _)| listed.contains(id)) {
            if e.kind != ErrorKind::Integrity {
                return Err(e);
            }
            tracing::warn!("{e}");
            index.damaged_files.push(id);
        }
        let sizes: HashMap<Id, u64> =
            stored.iter().map(|object| (object.id, object.size)).collect();
        if scope != Scope::SmallFiles {
            index.compare_with_listing(repo, indexed_count, &sizes);
        }
        if scope == Scope::Everything {
            // Packs that this process is uploading get their index file later.
            let unindexed = sizes
                .into_iter()
                .filter(|(id, _)| !index.pack_numbers.contains_key(id) && !uploads.contains(id))
                .collect();
            index.read_headers(repo, unindexed)?;
        }
        // Apply the damage that is already known, and record what this reading has found.
        let damaged = repo.load_damage()?;
        for pack in index.packs.iter_mut().filter(|pack| damaged.contains(&pack.id)) {
            pack.health = pack.health.max(PackHealth::Damaged);
        }
        let missing = index
            .packs
            .iter()
            .filter(|pack| pack.health == PackHealth::Missing && !pack.is_marked)
            .map(|pack| pack.id);
        repo.state
            .damage
            .lock()
            .record_bad_files(missing.chain(index.damaged_files.iter().copied()));
        index.table.freeze();
        Ok(index)
    }

    /// Adds the index files that were not read yet. Returns the IDs of all listed files. A file
    /// that cannot be read goes into `failures`, unless its error is transient.
    fn read_new_files(
        &mut self,
        repo: &Repo,
        failures: &mut HashMap<Id, Error>,
    ) -> Result<HashSet<Id>> {
        let mut listed = repo.objects.list(FileType::Index)?;
        listed.retain(|file| self.scope != Scope::SmallFiles || file.size < SMALL_INDEX_BYTES);
        let is_new = |id: &Id| !self.files.contains_key(id) && !failures.contains_key(id);
        let new_files: Vec<_> = listed
            .iter()
            .filter(|file| is_new(&file.id))
            .map(|file| (file.id, file.size))
            .collect();
        let reader_repo = repo.clone();
        let readers = repo.readers().min(new_files.len());
        let read =
            move |&(id, size): &(Id, u64)| Ok((id, size, IndexFile::read(&reader_repo, &id)));
        Workers::new(readers, readers, read)?.for_each(new_files, |(id, size, file)| {
            match file {
                Err(e) if e.is_transient() => return Err(e),
                Err(e) => drop(failures.insert(id, e)),
                Ok(file) => {
                    self.files.insert(id, size);
                    file.packs.iter().for_each(|pack| self.add(pack, Some(id), PackStatus::InUse));
                    let marked = if self.scope == Scope::Everything {
                        &file.packs_to_delete[..]
                    } else {
                        &[]
                    };
                    marked
                        .iter()
                        .for_each(|pack| self.add(pack, Some(id), PackStatus::MarkedForDeletion));
                }
            }
            Ok(())
        })?;
        Ok(listed.into_iter().map(|file| file.id).collect())
    }

    /// Adds a pack. It counts as marked for deletion only if no file lists it as in use.
    fn add(&mut self, pack: &IndexPack, file: Option<Id>, status: PackStatus) {
        let is_marked = status == PackStatus::MarkedForDeletion;
        let existing = self.pack_numbers.get(&pack.id).copied();
        if let Some(existing) = existing.map(|number| &self.packs[number]) {
            let is_better = existing.is_marked && !is_marked;
            // The file whose entry loses is the redundant one.
            self.redundant_files.extend(if is_better { existing.file } else { file });
            if !is_better {
                return;
            }
        }
        let number = existing.unwrap_or(self.packs.len());
        // A pack's blobs are added to the table only once.
        let rows = existing
            .map(|number| self.packs[number].rows.clone())
            .filter(|rows| !rows.is_empty())
            .unwrap_or_else(|| {
                let first = self.table.len();
                self.table.extend(number as u32, &pack.blobs);
                first..self.table.len()
            });
        let health = if is_marked { PackHealth::Unindexed } else { PackHealth::Sound };
        let entry =
            Pack { id: pack.id, size: pack.size(), health, file, is_marked, time: pack.time, rows };
        match existing {
            Some(number) => self.packs[number] = entry,
            None => self.packs.push(entry),
        }
        self.pack_numbers.insert(pack.id, number);
    }

    /// Finds missing packs and packs of the wrong size. Only the first `indexed_count` packs are
    /// known to be older than the listing.
    fn compare_with_listing(
        &mut self,
        repo: &Repo,
        indexed_count: usize,
        sizes: &HashMap<Id, u64>,
    ) {
        for (number, pack) in self.packs.iter_mut().enumerate() {
            match sizes.get(&pack.id) {
                None if number < indexed_count => pack.health = PackHealth::Missing,
                // Without a list of its blobs, the pack has no expected size.
                Some(&size) if pack.rows.is_empty() => pack.size = size,
                Some(&size) if size != pack.size => repo.mark_damaged(&pack.id),
                _ => {}
            }
        }
    }

    /// Adds unindexed packs from their headers. A pack whose header cannot be read is added without
    /// blobs.
    fn read_headers(&mut self, repo: &Repo, packs: Vec<(Id, u64)>) -> Result<()> {
        let reader_repo = repo.clone();
        let readers = repo.readers().min(packs.len());
        let read = move |&(id, size): &(Id, u64)| match header::read(&reader_repo, &id, size) {
            Err(e) if e.kind != ErrorKind::Integrity => Err(e),
            blobs => Ok((IndexPack { id, blobs: blobs.unwrap_or_default(), time: None }, size)),
        };
        Workers::new(readers, readers, read)?.for_each(packs, |(pack, size)| {
            self.add(&pack, None, PackStatus::InUse);
            if let Some(added) = self.packs.last_mut() {
                added.size = size;
                added.health = PackHealth::Unindexed;
            }
            Ok(())
        })
    }

    /// Returns all copies of a blob, the best first.
    pub fn copies(&self, kind: BlobType, id: &BlobId) -> Result<Vec<Row>> {
        let mut rows = self.table.find(kind, id)?;
        rows.sort_by_key(|row| self.packs[row.pack as usize].health);
        Ok(rows)
    }

    /// Finds a copy of the blob in a sound pack.
    pub fn find(&self, kind: BlobType, id: &BlobId) -> Result<Option<(&Pack, IndexBlob)>> {
        let copies = self
            .table
            .find(kind, id)?
            .into_iter()
            .map(|row| (&self.packs[row.pack as usize], row.blob));
        Ok(copies.into_iter().find(|(pack, _)| pack.health == PackHealth::Sound))
    }

    /// Returns the pack's entry for an index file.
    pub fn index_entry(&self, pack: &Pack) -> Result<IndexPack> {
        let blobs = pack
            .rows
            .clone()
            .map(|number| self.table.row(number).map(|row| row.blob))
            .collect::<Result<_>>()?;
        Ok(IndexPack { id: pack.id, blobs, time: pack.time })
    }
}
