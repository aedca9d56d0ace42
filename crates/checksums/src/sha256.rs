//! SHA-256 of several messages at once. Each round of one message depends on the round before, so
//! libraries, which hash one message at a time, leave most of the processor idle.

#[cfg(target_arch = "x86_64")]
mod constants;
#[cfg(target_arch = "x86_64")]
mod lanes;
#[cfg(target_arch = "x86_64")]
mod pairs;

use aws_lc_rs::digest::SHA256;

/// The most messages that are hashed at once. Callers should pass at least this many.
pub const LANES: usize = 16;

pub type Digest = [u8; 32];

/// Returns the digests of `messages` in their order, in the fastest way that the processor has.
#[inline(never)]
pub fn digests(messages: &[&[u8]]) -> Vec<Digest> {
    let mut found = Vec::with_capacity(messages.len());
    let mut rest = messages;
    while !rest.is_empty() {
        #[cfg(target_arch = "x86_64")]
        if let Some(group) = rest.first_chunk().and_then(lanes::digests) {
            found.extend(group);
        } else if let Some(all) = pairs::digests(&rest[..rest.len().min(LANES)]) {
            found.extend(all);
        } else {
            found.push(digest(rest[0]));
        }
        #[cfg(not(target_arch = "x86_64"))]
        found.push(digest(rest[0]));
        rest = &messages[found.len()..];
    }
    found
}

fn digest(message: &[u8]) -> Digest {
    let mut found = Digest::default();
    found.copy_from_slice(aws_lc_rs::digest::digest(&SHA256, message).as_ref());
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    pub fn message(seed: usize, length: usize) -> Vec<u8> {
        (0..length).map(|at| ((at + 1) * (2 * seed + 7) % 251) as u8).collect()
    }

    fn assert_like_the_library(lengths: &[usize]) {
        let contents: Vec<Vec<u8>> =
            lengths.iter().enumerate().map(|(seed, length)| message(seed, *length)).collect();
        let messages: Vec<&[u8]> = contents.iter().map(Vec::as_slice).collect();
        let expected: Vec<Digest> = messages.iter().map(|message| digest(message)).collect();
        assert_eq!(digests(&messages), expected, "lengths {lengths:?}");
    }

    #[test]
    fn any_number_of_equal_messages_has_the_librarys_digests() {
        for count in 0..=2 * LANES + 1 {
            for length in [0, 64, 1000, 4096] {
                assert_like_the_library(&vec![length; count]);
            }
        }
    }

    /// The padding takes a second block from 56 bytes on.
    #[test]
    fn unequal_messages_have_the_librarys_digests() {
        for first in 0..200 {
            for second in [0, 55, 56, 63, 64, 119, 120, 700] {
                assert_like_the_library(&[first, second]);
                assert_like_the_library(&[second, first, 3 * first, second, 1]);
            }
        }
        let mut lengths = [4096; 3 * LANES];
        lengths[5] = 4000;
        assert_like_the_library(&lengths);
    }
}
