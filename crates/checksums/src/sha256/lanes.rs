//! Hashes [`LANES`] messages of one length, each in one lane of the processor's vectors.

use super::{
    Digest, LANES,
    constants::{INITIAL, ROUNDS},
};

/// One word of each message.
type Words = [u32; LANES];
type Messages<'a> = [&'a [u8]; LANES];
type Digests = [Digest; LANES];

/// Returns `None` unless all messages have the same whole number of 64-byte blocks, and vectors are
/// the fastest way on this processor.
#[allow(
    unsafe_code,
    reason = "Rust has no safe way to choose instructions at run time; the functions themselves are safe code"
)]
pub fn digests(messages: &Messages) -> Option<Digests> {
    let length = messages[0].len();
    if !length.is_multiple_of(64) || messages.iter().any(|message| message.len() != length) {
        return None;
    }
    if is_x86_feature_detected!("avx512f") && is_x86_feature_detected!("avx512bw") {
        // SAFETY: The processor has the features that the function is compiled for.
        return Some(unsafe { with_avx512(messages) });
    }
    if is_x86_feature_detected!("avx2") && !is_x86_feature_detected!("sha") {
        // SAFETY: The processor has the feature that the function is compiled for.
        return Some(unsafe { with_avx2(messages) });
    }
    None
}

#[target_feature(enable = "avx512f,avx512bw")]
fn with_avx512(messages: &Messages) -> Digests {
    hash(messages)
}

#[target_feature(enable = "avx2")]
fn with_avx2(messages: &Messages) -> Digests {
    hash(messages)
}

#[inline(always)]
#[expect(clippy::needless_range_loop, reason = "`number` indexes the blocks of each message")]
fn hash(messages: &Messages) -> Digests {
    let count = messages[0].len() / 64;
    let blocks = messages.map(|message| &message.as_chunks::<64>().0[..count]);
    // All messages fill whole blocks and are equally long, so they share one block of padding:
    // a set bit, zeros, and the length in bits.
    let mut padding = [0; 64];
    padding[0] = 0x80;
    padding[56..].copy_from_slice(&(count as u64 * 512).to_be_bytes());
    let mut state = INITIAL.map(|word| [word; LANES]);
    let mut message = [[0; LANES]; 16];
    for number in 0..=count {
        for lane in 0..LANES {
            let block = if number < count { &blocks[lane][number] } else { &padding };
            for (words, word) in message.iter_mut().zip(block.as_chunks::<4>().0) {
                words[lane] = u32::from_ne_bytes(*word);
            }
        }
        compress(&mut state, &message);
    }
    std::array::from_fn(|lane| {
        std::array::from_fn(|byte| state[byte / 4][lane].to_be_bytes()[byte % 4])
    })
}

/// Adds one block of each message to `state`. The words of `message` are still big-endian. The
/// compiler turns the loop over the lanes into vector instructions, as long as it has no other
/// loop inside.
#[inline(always)]
fn compress(state: &mut [Words; 8], message: &[Words; 16]) {
    for lane in 0..LANES {
        let mut working = [0; 8];
        let mut schedule = [0; 16];
        macro_rules! unrolled {
            ($($n:literal)*) => {
                $(working[$n] = state[$n][lane];)*
                $(schedule[$n] = u32::from_be(message[$n][lane]);)*
                $(schedule[$n + 8] = u32::from_be(message[$n + 8][lane]);)*
                $(eight_rounds(&mut working, &mut schedule, $n);)*
                $(state[$n][lane] = state[$n][lane].wrapping_add(working[$n]);)*
            };
        }
        unrolled!(0 1 2 3 4 5 6 7);
    }
}

#[inline(always)]
fn eight_rounds(working: &mut [u32; 8], schedule: &mut [u32; 16], group: usize) {
    macro_rules! unrolled {
        ($($n:literal)*) => { $(round(working, schedule, 8 * group + $n);)* };
    }
    unrolled!(0 1 2 3 4 5 6 7);
}

/// Performs round `t`. `w` holds the last 16 words of the message schedule. The names are those
/// of FIPS 180-4.
#[inline(always)]
fn round(working: &mut [u32; 8], w: &mut [u32; 16], t: usize) {
    if t >= 16 {
        let x = w[(t - 15) % 16];
        let y = w[(t - 2) % 16];
        let sigma0 = x.rotate_right(7) ^ x.rotate_right(18) ^ (x >> 3);
        let sigma1 = y.rotate_right(17) ^ y.rotate_right(19) ^ (y >> 10);
        w[t % 16] =
            w[t % 16].wrapping_add(sigma0).wrapping_add(w[(t - 7) % 16]).wrapping_add(sigma1);
    }
    let [a, b, c, d, e, f, g, h] = *working;
    let sum0 = a.rotate_right(2) ^ a.rotate_right(13) ^ a.rotate_right(22);
    let sum1 = e.rotate_right(6) ^ e.rotate_right(11) ^ e.rotate_right(25);
    let t1 = h
        .wrapping_add(sum1)
        .wrapping_add((e & f) ^ (!e & g))
        .wrapping_add(ROUNDS[t])
        .wrapping_add(w[t % 16]);
    let t2 = sum0.wrapping_add((a & b) ^ (a & c) ^ (b & c));
    *working = [t1.wrapping_add(t2), a, b, c, d.wrapping_add(t1), e, f, g];
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `digests` does not take this way on every processor, so the test calls it directly.
    #[test]
    fn each_lane_has_the_digest_of_its_message() {
        for length in [0, 64, 4096] {
            let contents = std::array::from_fn(|lane| super::super::tests::message(lane, length));
            let messages: Messages = contents.each_ref().map(Vec::as_slice);
            assert_eq!(hash(&messages), messages.map(super::super::digest), "{length} bytes");
        }
    }
}
