//! Opens several blobs together. Hashing is most of the work of reading a backup, and the processor
//! hashes several blobs at once faster than one after the other.
//!
//! To open a blob is to decrypt and decompress it, and to compare it with its hash.

use super::{crypto::Cipher, table::IndexBlob};
use mainstay_checksums::sha256::{LANES, digests};

/// A blob with its stored bytes, if those could be fetched.
pub type SealedBlob<'a> = (&'a IndexBlob, Option<&'a [u8]>);

/// Opens up to [`LANES`] of the first blobs into the beginning of `plain`, as far as they fit, and
/// returns those blobs. The result is `None` unless they are at least two and all are good; the
/// caller then opens the first one alone, which also finds and reports damage.
pub fn open_group<'a, 'b>(
    cipher: &Cipher,
    blobs: &'a [SealedBlob<'b>],
    mut plain: &mut [u8],
) -> Option<&'a [SealedBlob<'b>]> {
    let mut targets = vec![];
    for (number, (blob, _)) in blobs.iter().enumerate().take(LANES) {
        // A repeated blob is cheaper to copy than to open.
        let is_repeated = blobs.get(number + 1).is_some_and(|(next, _)| next.id == blob.id);
        let size = blob.size() as usize;
        if is_repeated || size > plain.len() {
            break;
        }
        targets.push(plain.split_off_mut(..size)?);
    }
    let group = &blobs[..targets.len()];
    if group.len() < 2 {
        return None;
    }
    for ((blob, sealed), target) in group.iter().zip(&mut targets) {
        cipher.unpack((*sealed)?, blob.uncompressed_length.is_some(), target).ok()?;
    }
    let contents: Vec<&[u8]> = targets.iter().map(|target| &**target).collect();
    let is_good = group.iter().zip(digests(&contents)).all(|((blob, _), found)| blob.id == found);
    is_good.then_some(group)
}

#[cfg(test)]
mod tests {
    use super::{super::crypto::hash, *};
    use rustic_core::repofile::{BlobType, MasterKey};

    #[test]
    fn a_group_opens_only_if_each_blob_has_its_hash() {
        let cipher = Cipher::new(MasterKey::new());
        for (size, growth) in [(4096, 0), (1000, 0), (1000, 70)] {
            let contents: Vec<Vec<u8>> =
                (0..LANES).map(|lane| vec![lane as u8; size + lane * growth]).collect();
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
            let mut plain = vec![0; contents.concat().len()];
            let count = |blobs: &[SealedBlob], plain: &mut [u8]| {
                open_group(&cipher, blobs, plain).map(<[_]>::len)
            };
            assert_eq!(count(&group, &mut plain), Some(LANES));
            assert_eq!(plain, contents.concat());
            assert_eq!(count(&group, &mut plain[1..]), Some(LANES - 1), "the last does not fit");
            assert_eq!(count(&group[..1], &mut plain), None);
            let repeating = [group[0], group[1], group[2], group[2]];
            assert_eq!(count(&repeating, &mut plain), Some(2));
            for lane in 0..LANES {
                for wrong in [None, group[(lane + 1) % LANES].1] {
                    let mut changed = group.clone();
                    changed[lane].1 = wrong;
                    assert_eq!(count(&changed, &mut plain), None, "lane {lane}");
                }
            }
        }
    }
}
