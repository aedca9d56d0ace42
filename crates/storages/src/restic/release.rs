//! Giving back space at once, for a disk that has none left.
//!
//! The library's way needs room to make room: it writes new indexes, and new packs for what is still needed of
//! old ones, and lets go of data a day later. Here whole packs that no snapshot needs are removed first, and
//! only then the indexes get smaller. That is safe because the repository is held alone, by its lock too: nobody
//! is writing a backup that may build on them. Interrupted anywhere, each snapshot is as whole as before, and an
//! index that names what is gone is not believed by Mainstay and mended by the next such call.

use super::{
    Repo,
    blobs::{Blobs, read_object},
    seal::{name_of, raw},
    snapshots,
};
use mainstay_model::{Error, ErrorCode, Kind, Result};
use rustic_core::{
    FileType, Id, TreeId,
    repofile::{BlobType, IndexFile},
};
use std::collections::HashSet;

pub fn release(repo: &Repo) -> Result<()> {
    let mut kept = needed(repo)?;
    // It is unknown which data in a damaged pack is still good.
    kept.extend(repo.site.damaged());
    let mut there = HashSet::new();
    for pack in repo.objects.list(FileType::Pack)? {
        if kept.contains(&pack.id) || !remove_pack(repo, &pack.id)? {
            there.insert(pack.id);
        }
    }
    match repo.with_reserve(|| mend(repo, &there)) {
        Err(e) if e.kind == Kind::NoSpace => {
            tracing::warn!("the index at {} can only be reduced when there is free space again: {e}", repo.objects.location());
            Ok(())
        }
        done => done,
    }
}

/// `false` for one that is locked for now: a later call finds it again.
pub fn remove_pack(repo: &Repo, id: &Id) -> Result<bool> {
    match repo.objects.remove(FileType::Pack, id) {
        Err(e) if e.code == ErrorCode::ObjectLocked => {
            tracing::info!("{e}");
            Ok(false)
        }
        other => other.map(|()| true),
    }
}

/// The packs that any snapshot needs. An error if a snapshot cannot be read, as its needs are unknown.
fn needed(repo: &Repo) -> Result<HashSet<Id>> {
    let (blobs, mut open) = (Blobs::open(repo)?, snapshots::trees(repo)?);
    let (mut packs, mut seen) = (HashSet::new(), HashSet::<TreeId>::new());
    while let Some(id) = open.pop() {
        if !seen.insert(id) {
            continue;
        }
        packs.insert(blobs.find(BlobType::Tree, &raw(&id))?.0.id);
        for (node, content) in blobs.tree(&id)?.nodes() {
            for piece in content {
                // What is lost already keeps nothing.
                packs.extend(blobs.index.find(BlobType::Data, &piece?)?.map(|(pack, _)| pack.id));
            }
            open.extend(node.subtree.filter(|_| node.is_dir()));
        }
    }
    Ok(packs)
}

/// Takes packs that are gone out of the index files, the new file before the old one goes.
fn mend(repo: &Repo, there: &HashSet<Id>) -> Result<()> {
    for index in repo.objects.list(FileType::Index)? {
        let plain = repo.seal.open_object(&read_object(repo.objects.as_ref(), FileType::Index, &index.id)?)?;
        let mut file: IndexFile = serde_json::from_slice(&plain).map_err(Error::internal)?;
        let named = file.packs.len() + file.packs_to_delete.len();
        file.packs.retain(|p| there.contains(&p.id.into_inner()));
        file.packs_to_delete.retain(|p| there.contains(&p.id.into_inner()));
        let left = file.packs.len() + file.packs_to_delete.len();
        if left == named {
            continue;
        }
        if left > 0 {
            let sealed = repo.seal.close_object(&serde_json::to_vec(&file).map_err(Error::internal)?)?;
            repo.objects.write(FileType::Index, &name_of(&sealed), &[sealed.into()])?;
        }
        repo.objects.remove(FileType::Index, &index.id)?;
    }
    Ok(())
}
