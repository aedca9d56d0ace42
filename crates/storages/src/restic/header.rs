//! Encodes and reads the header at the end of each pack, which lists its blobs. An index can be
//! rebuilt from the headers.

use super::{index_format::LENGTH_FIELD_BYTES, repo::Repo, table::IndexBlob};
use mainstay_model::{Error, Result};
use rustic_core::{FileType, Id, repofile::BlobType};

/// How much of a pack's end is read first. It covers the header of a full pack of database pages.
const INITIAL_READ_BYTES: u64 = 64 << 10;
const COMPRESSED_FLAG: u8 = 2;
const TREE_TYPE: u8 = 1;
const DATA_TYPE: u8 = 0;

/// Encodes each blob as its type, its stored length, its plain length if it is compressed, and its
/// ID.
pub fn encode(blobs: &[IndexBlob]) -> Vec<u8> {
    let mut header = Vec::new();
    for blob in blobs {
        let kind = if blob.kind == BlobType::Tree { TREE_TYPE } else { DATA_TYPE };
        header.push(if blob.uncompressed_length.is_some() { kind | COMPRESSED_FLAG } else { kind });
        header.extend_from_slice(&blob.length.to_le_bytes());
        header.extend(blob.uncompressed_length.iter().flat_map(|length| length.to_le_bytes()));
        header.extend_from_slice(&blob.id);
    }
    header
}

fn decode(mut header: &[u8]) -> Option<Vec<IndexBlob>> {
    fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
        let (first, rest) = bytes.split_first_chunk()?;
        *bytes = rest;
        Some(*first)
    }
    let mut blobs = Vec::new();
    let mut offset = 0u32;
    while let Some([code]) = take(&mut header) {
        let kind = match code & !COMPRESSED_FLAG {
            DATA_TYPE => BlobType::Data,
            TREE_TYPE => BlobType::Tree,
            _ => return None,
        };
        let length = u32::from_le_bytes(take(&mut header)?);
        let uncompressed_length = if code & COMPRESSED_FLAG == 0 {
            None
        } else {
            Some(u32::from_le_bytes(take(&mut header)?))
        };
        blobs.push(IndexBlob { id: take(&mut header)?, kind, offset, length, uncompressed_length });
        offset = offset.checked_add(length)?;
    }
    Some(blobs)
}

/// Reads the list of blobs from the header of a pack of `size` bytes.
pub fn read(repo: &Repo, pack: &Id, size: u64) -> Result<Vec<IndexBlob>> {
    let invalid = || {
        Error::integrity(format!("{} has no valid header", repo.objects.name(FileType::Pack, pack)))
    };
    let read_end = |length: u64| {
        let offset = size.checked_sub(length).ok_or_else(invalid)?;
        repo.track_read(|| repo.objects.read_at(FileType::Pack, pack, offset, length as usize))
    };
    let mut tail = read_end(INITIAL_READ_BYTES.min(size))?;
    let length =
        u32::from_le_bytes(*tail.last_chunk().ok_or_else(invalid)?) as usize + LENGTH_FIELD_BYTES;
    if length > tail.len() {
        tail = read_end(length as u64)?;
    }
    let blobs =
        decode(&repo.cipher.open(&tail[tail.len() - length..tail.len() - LENGTH_FIELD_BYTES])?)
            .ok_or_else(invalid)?;
    let is_whole = blobs.last().is_some_and(|last| last.end() + length as u64 == size);
    if is_whole { Ok(blobs) } else { Err(invalid()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    #[test]
    fn a_header_is_read_as_it_was_written_or_refused() {
        let blob = |kind, offset, uncompressed_length| IndexBlob {
            id: [7; 32],
            kind,
            offset,
            length: 40,
            uncompressed_length,
        };
        let header = encode(&[
            blob(BlobType::Data, 0, Some(9)),
            blob(BlobType::Tree, 40, None),
            blob(BlobType::Tree, 80, Some(5)),
        ]);
        let read: Vec<_> = decode(&header)
            .unwrap()
            .iter()
            .map(|blob| (blob.kind, blob.offset, blob.size()))
            .collect();
        assert_eq!(
            read,
            [(BlobType::Data, 0, 9), (BlobType::Tree, 40, 8), (BlobType::Tree, 80, 5)]
        );
        assert!(decode(&header[..header.len() - 1]).is_none());
        for seed in 0..2000 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut changed = header[..rng.random_range(1..=header.len())].to_vec();
            let offset = rng.random_range(0..changed.len());
            changed[offset] = rng.random();
            assert!(decode(&changed).is_none_or(|blobs| encode(&blobs) == changed), "seed {seed}");
        }
    }
}
