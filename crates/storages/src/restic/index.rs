//! In which pack each blob lies.
//!
//! A pack that is gone or known to be damaged is left out. Else every later backup would refer to the lost data instead of storing it.

use super::{
    Repo,
    seal::{BlobId, OVERHEAD},
    table::{IndexBlob, Table},
};
use crate::workers::Workers;
use mainstay_model::{Error, Result};
use rustic_core::{FileType, Id, repofile::BlobType};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;

/// An index file, as far as readers need it.
#[derive(Default, Serialize, Deserialize)]
pub struct IndexFile {
    pub packs: Vec<IndexPack>,
}

#[derive(Serialize, Deserialize)]
pub struct IndexPack {
    pub id: Id,
    pub blobs: Vec<IndexBlob>,
    #[serde(skip_deserializing)]
    pub time: jiff::Timestamp,
}

impl IndexPack {
    /// The blobs, the sealed header with a line for each, and the header's length.
    pub fn size(&self) -> u64 {
        let with_line = |blob: &IndexBlob| u64::from(blob.length) + if blob.uncompressed_length.is_some() { 41 } else { 37 };
        self.blobs.iter().map(with_line).sum::<u64>() + OVERHEAD as u64 + 4
    }
}

/// Calls `visit` with each pack that an index file names.
pub fn each_pack(repo: &Repo, mut visit: impl FnMut(IndexPack) -> Result<()>) -> Result<()> {
    let (objects, seal, readers) = (repo.objects.clone(), repo.seal.clone(), repo.readers());
    let read = move |id: &Id| {
        let damaged = |why| Error::integrity(format!("the index file {} is damaged: {why}", objects.name(FileType::Index, id)));
        let plain = seal.open_object(&objects.read(FileType::Index, id)?).map_err(|e| damaged(e.message))?;
        serde_json::from_slice::<IndexFile>(&plain).map_err(|e| damaged(e.to_string()))
    };
    let files = repo.objects.list(FileType::Index)?.into_iter().map(|object| object.id);
    Workers::new(readers, readers, read)?.for_each(files, |file| file.packs.into_iter().try_for_each(&mut visit))
}

pub struct Pack {
    pub id: Id,
    /// As the index says.
    pub size: u64,
    /// As the storage says.
    pub stored_size: u64,
}

pub struct Index {
    table: Table,
    packs: Vec<Pack>,
    /// Packs that an index file names and that are not there.
    pub missing: Vec<Id>,
}

impl Index {
    /// As it is in the storage now.
    pub fn read(repo: &Repo) -> Result<Index> {
        let stored: HashMap<Id, u64> = repo.objects.list(FileType::Pack)?.into_iter().map(|object| (object.id, object.size)).collect();
        let (damaged, mut index) =
            (repo.site.damaged(), Index { table: Table::new(repo.scratch.as_deref()), packs: vec![], missing: vec![] });
        each_pack(repo, |pack| {
            match stored.get(&pack.id) {
                _ if damaged.contains(&pack.id) => {}
                None => index.missing.push(pack.id),
                Some(&stored_size) => {
                    index.table.extend(index.packs.len() as u32, &pack.blobs);
                    index.packs.push(Pack { id: pack.id, size: pack.size(), stored_size });
                }
            }
            Ok(())
        })?;
        index.table.freeze();
        Ok(index)
    }

    pub fn find(&self, kind: BlobType, id: &BlobId) -> Result<Option<(&Pack, IndexBlob)>> {
        Ok(self.table.find(kind, id)?.map(|(pack, blob)| (&self.packs[pack as usize], blob)))
    }
}
