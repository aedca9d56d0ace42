//! Hashes two messages at a time with the processor's SHA instructions. One message has to wait for
//! the result of each instruction, and the other one uses that time.

use super::{
    Digest,
    constants::{INITIAL, ROUNDS},
};
use std::arch::x86_64::{
    __m128i, _mm_add_epi32, _mm_alignr_epi8, _mm_extract_epi32, _mm_set_epi32, _mm_set_epi64x,
    _mm_sha256msg1_epu32, _mm_sha256msg2_epu32, _mm_sha256rnds2_epu32, _mm_shuffle_epi8,
    _mm_shuffle_epi32,
};

type Block = [u8; 64];
/// The working variables in the order that the instructions need: `a b e f` and `c d g h`.
type State = [__m128i; 2];

/// Returns `None` if the processor has no SHA instructions.
#[allow(
    unsafe_code,
    reason = "Rust has no safe way to choose instructions at run time; the functions themselves are safe code"
)]
pub fn digests(messages: &[&[u8]]) -> Option<Vec<Digest>> {
    let is_supported = is_x86_feature_detected!("sha") && is_x86_feature_detected!("sse4.1");
    // SAFETY: The processor has the features that the function is compiled for.
    is_supported.then(|| unsafe { hash_all(messages) })
}

/// A message that is being hashed.
struct Running<'a> {
    number: usize,
    state: State,
    /// The whole blocks that are still to be added.
    blocks: &'a [Block],
}

/// When the shorter message of a pair ends, the next message takes its place.
#[target_feature(enable = "sha,sse4.1")]
fn hash_all(messages: &[&[u8]]) -> Vec<Digest> {
    let mut found = vec![Digest::default(); messages.len()];
    let [a, b, c, d, e, f, g, h] = INITIAL.map(u32::cast_signed);
    let state = [_mm_set_epi32(a, b, e, f), _mm_set_epi32(c, d, g, h)];
    let mut longer: Option<Running> = None;
    for (number, message) in messages.iter().enumerate() {
        let mut next = Running { number, state, blocks: message.as_chunks().0 };
        if let Some(mut shorter) = longer {
            if shorter.blocks.len() > next.blocks.len() {
                std::mem::swap(&mut shorter, &mut next);
            }
            let (shared, rest) = next.blocks.split_at(shorter.blocks.len());
            [shorter.state, next.state] =
                compress([shorter.state, next.state], [shorter.blocks, shared]);
            next.blocks = rest;
            found[shorter.number] = finish(shorter.state, messages[shorter.number]);
        }
        longer = Some(next);
    }
    if let Some(last) = longer {
        let [state] = compress([last.state], [last.blocks]);
        found[last.number] = finish(state, messages[last.number]);
    }
    found
}

/// Adds the bytes after the last whole block of `message` and the padding: a set bit, zeros, and the
/// length in bits.
#[target_feature(enable = "sha,sse4.1")]
fn finish(state: State, message: &[u8]) -> Digest {
    let rest = message.as_chunks::<64>().1;
    let mut padded = [0; 128];
    // One byte for the set bit, and eight for the length.
    let end = (rest.len() + 9).next_multiple_of(64);
    padded[..rest.len()].copy_from_slice(rest);
    padded[rest.len()] = 0x80;
    padded[end - 8..end].copy_from_slice(&(message.len() as u64 * 8).to_be_bytes());
    let [[abef, cdgh]] = compress([state], [padded[..end].as_chunks().0]);
    let words = [
        _mm_extract_epi32::<3>(abef),
        _mm_extract_epi32::<2>(abef),
        _mm_extract_epi32::<3>(cdgh),
        _mm_extract_epi32::<2>(cdgh),
        _mm_extract_epi32::<1>(abef),
        _mm_extract_epi32::<0>(abef),
        _mm_extract_epi32::<1>(cdgh),
        _mm_extract_epi32::<0>(cdgh),
    ];
    std::array::from_fn(|byte| words[byte / 4].to_be_bytes()[byte % 4])
}

/// Adds `blocks[n]` to `states[n]`. All slices of `blocks` must have the same length.
#[target_feature(enable = "sha,sse4.1")]
#[expect(clippy::needless_range_loop, reason = "`number` indexes the blocks of each message")]
fn compress<const N: usize>(mut states: [State; N], blocks: [&[Block]; N]) -> [State; N] {
    for number in 0..blocks[0].len() {
        let before = states;
        // The last 16 words of each message schedule, four in a vector.
        let mut schedules = [[_mm_set_epi64x(0, 0); 4]; N];
        macro_rules! unrolled {
            ($($group:literal)*) => { $(
                for n in 0..N {
                    schedules[n][$group % 4] = next_words(&schedules[n], &blocks[n][number], $group);
                    states[n] = four_rounds(states[n], schedules[n][$group % 4], $group);
                }
            )* };
        }
        unrolled!(0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15);
        for n in 0..N {
            states[n][0] = _mm_add_epi32(states[n][0], before[n][0]);
            states[n][1] = _mm_add_epi32(states[n][1], before[n][1]);
        }
    }
    states
}

/// Returns the words of the message schedule for the rounds from `4 * group` on.
#[inline]
#[target_feature(enable = "sha,sse4.1")]
fn next_words(schedule: &[__m128i; 4], block: &Block, group: usize) -> __m128i {
    if group < 4 {
        let bytes = u128::from_le_bytes(block.as_chunks().0[group]);
        // This shuffle reverses the bytes of each 32-bit word.
        let big_endian = _mm_set_epi64x(0x0c0d_0e0f_0809_0a0b, 0x0405_0607_0001_0203);
        return _mm_shuffle_epi8(_mm_set_epi64x((bytes >> 64) as i64, bytes as i64), big_endian);
    }
    let earlier = |groups: usize| schedule[(group - groups) % 4];
    let oldest = _mm_sha256msg1_epu32(earlier(4), earlier(3));
    let middle = _mm_alignr_epi8::<4>(earlier(1), earlier(2));
    _mm_sha256msg2_epu32(_mm_add_epi32(oldest, middle), earlier(1))
}

#[inline]
#[target_feature(enable = "sha,sse4.1")]
fn four_rounds([abef, cdgh]: State, words: __m128i, group: usize) -> State {
    let constant = |round: usize| ROUNDS[4 * group + round].cast_signed();
    let constants = _mm_set_epi32(constant(3), constant(2), constant(1), constant(0));
    let sums = _mm_add_epi32(words, constants);
    let cdgh = _mm_sha256rnds2_epu32(cdgh, abef, sums);
    let abef = _mm_sha256rnds2_epu32(abef, cdgh, _mm_shuffle_epi32::<0x0e>(sums));
    [abef, cdgh]
}
