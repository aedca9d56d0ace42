//! Engines' checksums. Every byte of a backup passes through them, so they have their own crate,
//! which is optimised even in test builds. A function inlined into another crate would lose that
//! optimisation.

pub mod chunker;
pub mod rabin;
pub mod sha256;

use crc::{CRC_64_REDIS, Crc, Table};

const LANES: usize = 32;
/// The prime of the 32-bit FNV hash.
const PRIME: u32 = 16_777_619;
/// The start value of each lane, as in PostgreSQL's `checksum_impl.h`.
const INITIAL_SUMS: [u32; LANES] = [
    0x5B1F_36E9,
    0xB852_5960,
    0x02AB_50AA,
    0x1DE6_6D2A,
    0x79FF_467A,
    0x9BB9_F8A3,
    0x217E_7CD2,
    0x83E1_3D2C,
    0xF8D4_474F,
    0xE39E_B970,
    0x42C6_AE16,
    0x9932_16FA,
    0x7B09_3B5D,
    0x98DA_FF3C,
    0xF718_902A,
    0x0B1C_9CDB,
    0xE58F_764B,
    0x1876_36BC,
    0x5D7B_3BB1,
    0xE73D_E7DE,
    0x92BE_C979,
    0xCCA6_C0B2,
    0x304A_0979,
    0x85AA_43D4,
    0x7831_25BB,
    0x6CA8_EAA2,
    0xE407_EAC6,
    0x4B5C_FC3E,
    0x9FBF_8C76,
    0x15CA_20BE,
    0xF2CA_9FD3,
    0x959B_D756,
];

/// PostgreSQL's checksum of a page: FNV-1a in 32 independent lanes, which the compiler vectorizes.
/// The page's checksum field counts as zero, and the block number is mixed in last.
#[inline(never)]
#[allow(
    unsafe_code,
    reason = "Rust has no safe way to choose instructions at run time; the functions themselves are safe code"
)]
pub fn page(page: &[u8], number: u32) -> u16 {
    // The instructions that every x86-64 processor has cannot multiply vectors of 32-bit words.
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("avx2") {
        // SAFETY: The processor has the feature that the function is compiled for.
        return unsafe { page_with_avx2(page, number) };
    }
    page_checksum(page, number)
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn page_with_avx2(page: &[u8], number: u32) -> u16 {
    page_checksum(page, number)
}

#[inline(always)]
fn page_checksum(page: &[u8], number: u32) -> u16 {
    let mut sums = INITIAL_SUMS;
    let (head, rest) = page.split_at(LANES * 4);
    let mut first = [0; LANES * 4];
    first.copy_from_slice(head);
    // These two bytes are the page's checksum field.
    first[8..10].fill(0);
    mix(&mut sums, &first);
    // The remaining rows follow, and then two rows of zeros that mix the last one in fully.
    for row in rest.as_chunks().0 {
        mix(&mut sums, row);
    }
    mix(&mut sums, &[0; LANES * 4]);
    mix(&mut sums, &[0; LANES * 4]);
    let folded = sums.iter().fold(0u32, |folded, sum| folded ^ sum) ^ number;
    // The checksum is never zero.
    (folded % 65_535 + 1) as u16
}

#[inline(always)]
fn mix(sums: &mut [u32; LANES], row: &[u8; LANES * 4]) {
    for (sum, word) in sums.iter_mut().zip(row.as_chunks().0) {
        let mixed = *sum ^ u32::from_le_bytes(*word);
        *sum = mixed.wrapping_mul(PRIME) ^ (mixed >> 17);
    }
}

/// Continues `crc` over `bytes`. This is the checksum at the end of a Redis snapshot.
#[inline(never)]
pub fn crc64(crc: u64, bytes: &[u8]) -> u64 {
    static REDIS: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);
    // The library takes a start value with its bits in the opposite order of a result's.
    let mut digest = REDIS.digest_with_initial(crc.reverse_bits());
    digest.update(bytes);
    digest.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshots_checksum_is_the_servers_own() {
        assert_eq!(crc64(0, b"123456789"), 0xe9c6_d914_c4b8_d9ca);
        let long: Vec<u8> = (0..1000u32).map(|n| (n * 7 % 251) as u8).collect();
        let bytewise = long.iter().fold(0, |crc, byte| crc64(crc, &[*byte]));
        assert_eq!(crc64(0, &long), bytewise);
    }
}
