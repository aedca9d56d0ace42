//! Whether a snapshot could be restored, found out without restoring it.

use super::{
    Repo,
    blobs::{Blobs, SLICE, check_object},
    index::{self, IndexPack},
    seal::name_of,
    snapshots, survey,
};
use crate::{source::Tally, workers::Workers};
use mainstay_drivers::{progress::Progress, storage::Depth};
use mainstay_model::{Kind, Result};
use rustic_core::{FileType, Id, repofile::BlobType};
use std::{
    collections::HashMap,
    sync::{Arc, OnceLock, atomic::AtomicBool},
};

/// Each has a whole pack in memory.
const READERS: usize = 2;

pub fn verify(repo: &Repo, snapshot: &str, depth: Depth, progress: &Progress, abandoned: Arc<AtomicBool>) -> Result<u64> {
    if depth == Depth::Data {
        find_repaired(repo, progress)?;
    }
    loop {
        let known = repo.site.damaged().len();
        let outcome = attempt(repo, snapshot, depth, progress, abandoned.clone());
        // A pack that was found damaged just now may have been replaced by a later backup: look
        // again without it. Each round knows more such packs than the one before.
        if outcome.is_ok() || repo.site.damaged().len() == known {
            return outcome;
        }
        if attempt(repo, snapshot, Depth::Structure, progress, abandoned.clone()).is_err() {
            return outcome;
        }
    }
}

/// A damaged pack may have been put back from elsewhere.
fn find_repaired(repo: &Repo, progress: &Progress) -> Result<()> {
    let damaged = repo.site.damaged();
    if damaged.is_empty() {
        return Ok(());
    }
    progress.say("reading damaged packs again");
    let blobs = Blobs::open(repo)?;
    index::each_pack(repo, |pack| {
        if damaged.contains(&pack.id) {
            if check_pack(&blobs, &pack).is_ok() {
                repo.site.note_repaired(&pack.id);
            }
            progress.add(pack.size());
        }
        Ok(())
    })
}

fn attempt(repo: &Repo, snapshot: &str, depth: Depth, progress: &Progress, abandoned: Arc<AtomicBool>) -> Result<u64> {
    let found = snapshots::get(repo, snapshot)?;
    progress.say("checking the structure");
    let blobs = Blobs::open(repo)?;
    let mut survey = survey::take(&blobs, &found.file.tree, progress)?;
    snapshots::record(&blobs, &found)?;
    if depth == Depth::Structure {
        return Ok(survey.tree_bytes);
    }
    progress.say("reading all data");
    progress.total(survey.packs.values().sum());
    if depth == Depth::Unread {
        let known = repo.site.read_lately();
        survey.packs.retain(|id, _| !known.contains(id));
    }
    data(repo, blobs, survey.packs, progress, &Tally::new(progress, abandoned))
}

/// Reads every pack whole: its hash covers each byte of it; and each blob: decrypted, decompressed
/// and held against its own hash. It goes on after damage, so that the next backup builds on none of it.
pub fn data(repo: &Repo, blobs: Blobs, mut unread: HashMap<Id, u64>, progress: &Progress, tally: &Tally) -> Result<u64> {
    let (site, shown, total) = (repo.site.clone(), progress.clone(), unread.values().sum());
    let first_damage = Arc::new(OnceLock::new());
    let found = first_damage.clone();
    let mut readers = Workers::new(READERS, READERS, move |pack: &IndexPack| {
        match check_pack(&blobs, pack) {
            Ok(()) => site.note_read(pack.id),
            Err(e) if e.kind == Kind::Integrity => {
                site.note_damaged(pack.id);
                found.get_or_init(|| e);
            }
            Err(e) => return Err(e),
        }
        shown.add(pack.size());
        Ok(())
    })?;
    let read = index::each_pack(repo, |pack| {
        tally.verdict()?;
        unread.remove(&pack.id).map_or(Ok(()), |_| readers.push(pack).map(drop))
    })
    .and_then(|()| {
        while readers.pop()?.is_some() {}
        Ok(())
    });
    first_damage.get().cloned().map_or(read, Err)?;
    // The index may have been rewritten meanwhile.
    unread.iter().try_for_each(|(id, size)| check_object(repo.objects.as_ref(), FileType::Pack, id, *size))?;
    Ok(total)
}

fn check_pack(blobs: &Blobs, pack: &IndexPack) -> Result<()> {
    let (id, size) = (&pack.id, pack.size());
    // The survey has opened the snapshot's trees, and those of a large database would not fit into memory twice.
    if size > SLICE && pack.blobs.iter().all(|blob| blob.kind == BlobType::Tree) {
        return check_object(blobs.objects.as_ref(), FileType::Pack, id, size);
    }
    // Once, and whole: what is hashed is what is opened, and over a wire it is one request.
    let bytes = blobs.objects.read_at(FileType::Pack, id, 0, size as usize)?;
    if name_of(&bytes) != *id {
        return Err(blobs.damaged(id, "its content does not match its hash"));
    }
    for blob in &pack.blobs {
        let sealed = bytes.get(blob.offset as usize..blob.end() as usize);
        let sealed = sealed.ok_or_else(|| blobs.damaged(id, "the index refers to data after its end"))?;
        blobs.open_blob(id, blob, sealed, &mut vec![0; blob.size() as usize])?;
    }
    Ok(())
}
