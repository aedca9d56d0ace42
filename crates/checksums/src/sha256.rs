//! SHA-256 of several messages at once, each in one lane of the processor's vectors. Libraries hash
//! one message at a time, which is several times slower on a processor without SHA instructions.

/// How many messages are hashed at once.
pub const LANES: usize = 16;

/// Returns the digests of the [`LANES`] equal parts of `bytes`. The result is `None` if a part is
/// not a whole number of 64-byte blocks, or if this processor has no suitable vector instructions
/// or hashes single messages faster. The caller then has to hash each part itself.
#[inline(never)]
pub fn digests(bytes: &[u8]) -> Option<[[u8; 32]; LANES]> {
    if !bytes.len().is_multiple_of(64 * LANES) {
        return None;
    }
    #[cfg(target_arch = "x86_64")]
    return x86::digests(bytes);
    #[cfg(not(target_arch = "x86_64"))]
    None
}

#[cfg(target_arch = "x86_64")]
mod x86 {
    use super::LANES;

    /// One word of each message.
    type Words = [u32; LANES];
    type Digests = [[u8; 32]; LANES];

    const INITIAL: [u32; 8] = [
        0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a, 0x510e527f, 0x9b05688c, 0x1f83d9ab,
        0x5be0cd19,
    ];
    #[rustfmt::skip]
    const ROUNDS: [u32; 64] = [
        0x428a2f98, 0x71374491, 0xb5c0fbcf, 0xe9b5dba5, 0x3956c25b, 0x59f111f1, 0x923f82a4, 0xab1c5ed5,
        0xd807aa98, 0x12835b01, 0x243185be, 0x550c7dc3, 0x72be5d74, 0x80deb1fe, 0x9bdc06a7, 0xc19bf174,
        0xe49b69c1, 0xefbe4786, 0x0fc19dc6, 0x240ca1cc, 0x2de92c6f, 0x4a7484aa, 0x5cb0a9dc, 0x76f988da,
        0x983e5152, 0xa831c66d, 0xb00327c8, 0xbf597fc7, 0xc6e00bf3, 0xd5a79147, 0x06ca6351, 0x14292967,
        0x27b70a85, 0x2e1b2138, 0x4d2c6dfc, 0x53380d13, 0x650a7354, 0x766a0abb, 0x81c2c92e, 0x92722c85,
        0xa2bfe8a1, 0xa81a664b, 0xc24b8b70, 0xc76c51a3, 0xd192e819, 0xd6990624, 0xf40e3585, 0x106aa070,
        0x19a4c116, 0x1e376c08, 0x2748774c, 0x34b0bcb5, 0x391c0cb3, 0x4ed8aa4a, 0x5b9cca4f, 0x682e6ff3,
        0x748f82ee, 0x78a5636f, 0x84c87814, 0x8cc70208, 0x90befffa, 0xa4506ceb, 0xbef9a3f7, 0xc67178f2,
    ];

    #[allow(
        unsafe_code,
        reason = "Rust has no safe way to choose instructions at run time; the functions themselves are safe code"
    )]
    pub fn digests(bytes: &[u8]) -> Option<Digests> {
        if is_x86_feature_detected!("avx512f") && is_x86_feature_detected!("avx512bw") {
            // SAFETY: The processor has the features that the function is compiled for.
            return Some(unsafe { with_avx512(bytes) });
        }
        if is_x86_feature_detected!("avx2") && !is_x86_feature_detected!("sha") {
            // SAFETY: The processor has the feature that the function is compiled for.
            return Some(unsafe { with_avx2(bytes) });
        }
        None
    }

    #[target_feature(enable = "avx512f,avx512bw")]
    fn with_avx512(bytes: &[u8]) -> Digests {
        hash(bytes)
    }

    #[target_feature(enable = "avx2")]
    fn with_avx2(bytes: &[u8]) -> Digests {
        hash(bytes)
    }

    #[inline(always)]
    fn hash(bytes: &[u8]) -> Digests {
        let blocks = bytes.as_chunks::<64>().0;
        let count = blocks.len() / LANES;
        // All messages fill whole blocks and are equally long, so they share one block of padding:
        // a set bit, zeros, and the length in bits.
        let mut padding = [0; 64];
        padding[0] = 0x80;
        padding[56..].copy_from_slice(&(count as u64 * 512).to_be_bytes());
        let mut state = INITIAL.map(|word| [word; LANES]);
        let mut message = [[0; LANES]; 16];
        for number in 0..=count {
            for lane in 0..LANES {
                let block = if number < count { &blocks[lane * count + number] } else { &padding };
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
}
