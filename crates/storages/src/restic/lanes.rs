//! Opens several blobs of one size together. Hashing is most of the work of reading a backup, and
//! SIMD hashes one blob in each lane at once.
//!
//! To open a blob is to decrypt and decompress it, and to compare it with its hash. A lane is one
//! of the parallel slots of a SIMD instruction.

use super::{
    crypto::{Cipher, hash},
    table::IndexBlob,
};
use mainstay_checksums::sha256::{LANES, digests};

/// A blob with its stored bytes, if those could be fetched.
pub type SealedBlob<'a> = (&'a IndexBlob, Option<&'a [u8]>);

/// Opens the first [`LANES`] blobs into the beginning of `plain`, and returns their total size.
/// The result is `None` unless all have one size and are good; the caller then opens the first
/// one alone, which also finds and reports damage.
pub fn open_group(cipher: &Cipher, blobs: &[SealedBlob], plain: &mut [u8]) -> Option<usize> {
    let group = blobs.first_chunk::<LANES>()?;
    let size = group[0].0.size() as usize;
    // A repeated blob is cheaper to copy than to open.
    let is_regular = |[(a, _), (b, _)]: &[SealedBlob; 2]| a.size() == b.size() && a.id != b.id;
    if size == 0 || !group.array_windows().all(is_regular) {
        return None;
    }
    let plain = plain.get_mut(..size * LANES)?;
    for ((blob, sealed), target) in group.iter().zip(plain.chunks_exact_mut(size)) {
        cipher.unpack((*sealed)?, blob.uncompressed_length.is_some(), target).ok()?;
    }
    let one_by_one = || std::array::from_fn(|lane| hash(&plain[lane * size..][..size]));
    let found = digests(plain).unwrap_or_else(one_by_one);
    let is_good = group.iter().zip(found).all(|((blob, _), found)| blob.id == found);
    is_good.then_some(plain.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustic_core::repofile::{BlobType, MasterKey};

    #[test]
    fn a_group_opens_only_if_each_blob_has_its_hash() {
        let cipher = Cipher::new(MasterKey::new());
        // Only the first size takes the SIMD path.
        for size in [4096, 1000] {
            let contents: Vec<Vec<u8>> = (0..LANES).map(|lane| vec![lane as u8; size]).collect();
            let stored: Vec<_> = contents.iter().map(|bytes| cipher.seal(bytes).unwrap()).collect();
            let blob = |lane: usize| IndexBlob {
                id: hash(&contents[lane]),
                kind: BlobType::Data,
                offset: 0,
                length: stored[lane].len() as u32,
                uncompressed_length: None,
            };
            let blobs: Vec<_> = (0..LANES).map(blob).collect();
            let group: Vec<SealedBlob> =
                blobs.iter().zip(&stored).map(|(blob, bytes)| (blob, Some(&bytes[..]))).collect();
            let mut plain = vec![0; size * LANES];
            assert_eq!(open_group(&cipher, &group, &mut plain), Some(size * LANES));
            assert_eq!(plain, contents.concat());
            assert_eq!(open_group(&cipher, &group[1..], &mut plain), None);
            for lane in 0..LANES {
                for wrong in [None, group[(lane + 1) % LANES].1] {
                    let mut changed = group.clone();
                    changed[lane].1 = wrong;
                    assert_eq!(open_group(&cipher, &changed, &mut plain), None, "lane {lane}");
                }
            }
        }
    }
}
