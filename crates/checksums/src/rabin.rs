//! Finds restic's chunk boundaries: after 64 bytes whose Rabin fingerprint ends in zeros. Each step
//! depends on the previous one, so libraries stall on a table lookup at every byte. This code
//! searches four parts of the stream at once.

/// The number of bytes that a fingerprint covers.
pub const WINDOW: usize = 64;
/// The number of parts that are searched at once.
const LANES: usize = 4;
/// The length in bytes of each such part.
const STRIDE: usize = 4096;

pub struct Rabin {
    /// Each byte's share of the fingerprint when it is the oldest in the window.
    leaving: [u64; 256],
    /// Reduces a fingerprint that has this byte above its degree.
    reducing: [u64; 256],
    /// Shifting a fingerprint right by this many bits leaves its top byte.
    shift: u32,
    /// The bits of a fingerprint that are zero at a boundary.
    mask: u64,
}

/// Returns `value` modulo `polynomial`. Both are polynomials over GF(2), one bit for each term.
fn remainder(mut value: u64, polynomial: u64) -> u64 {
    while value.leading_zeros() <= polynomial.leading_zeros() {
        value ^= polynomial << (polynomial.leading_zeros() - value.leading_zeros());
    }
    value
}

impl Rabin {
    /// Creates a search for chunks of `average` bytes on average. Returns `None` for parameters
    /// that restic would not use.
    pub fn new(polynomial: u64, average: usize) -> Option<Rabin> {
        let degree = polynomial
            .checked_ilog2()
            .filter(|degree| (9..=56).contains(degree) && average.is_power_of_two())?;
        let leaving = std::array::from_fn(|byte| {
            (1..WINDOW).fold(byte as u64, |value, _| remainder(value << 8, polynomial))
        });
        let reducing = std::array::from_fn(|byte| {
            (byte as u64) << degree | remainder((byte as u64) << degree, polynomial)
        });
        Some(Rabin { leaving, reducing, shift: degree - 8, mask: average as u64 - 1 })
    }

    /// Returns the first boundary in `bytes`, which is after [`WINDOW`] bytes at the earliest.
    #[inline(never)]
    pub fn find(&self, bytes: &[u8]) -> Option<usize> {
        // Blocks without a boundary are skipped quickly. The rest is searched byte by byte.
        let mut from = 0;
        while bytes[from..].first_chunk().is_some_and(|block| !self.may_cut(block)) {
            from += LANES * STRIDE;
        }
        let rest = &bytes[from..];
        let mut fingerprint = self.fingerprint_of(rest.get(..WINDOW)?);
        for (offset, (old, new)) in rest.iter().zip(&rest[WINDOW..]).enumerate() {
            if fingerprint & self.mask == 0 {
                return Some(from + offset + WINDOW);
            }
            fingerprint = self.slide(fingerprint, *old, *new);
        }
        (fingerprint & self.mask == 0).then_some(bytes.len())
    }

    /// Whether any window that begins in the block's strides ends at a boundary.
    fn may_cut(&self, block: &[u8; LANES * STRIDE + WINDOW]) -> bool {
        let mut fingerprints: [u64; LANES] =
            std::array::from_fn(|lane| self.fingerprint_of(&block[lane * STRIDE..][..WINDOW]));
        for offset in 0..STRIDE {
            for (lane, fingerprint) in fingerprints.iter_mut().enumerate() {
                if *fingerprint & self.mask == 0 {
                    return true;
                }
                *fingerprint = self.slide(
                    *fingerprint,
                    block[lane * STRIDE + offset],
                    block[lane * STRIDE + offset + WINDOW],
                );
            }
        }
        false
    }

    fn fingerprint_of(&self, window: &[u8]) -> u64 {
        window.iter().fold(0, |fingerprint, byte| self.slide(fingerprint, 0, *byte))
    }

    /// Moves the window on by one byte: `old` leaves it and `new` enters.
    #[inline(always)]
    fn slide(&self, fingerprint: u64, old: u8, new: u8) -> u64 {
        let rest = fingerprint ^ self.leaving[usize::from(old)];
        (rest << 8 | u64::from(new)) ^ self.reducing[usize::from((rest >> self.shift) as u8)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLYNOMIAL: u64 = 0x003D_A335_8B4D_C173;

    #[test]
    fn the_first_cut_is_where_long_division_finds_it() {
        let mut state = 1u64;
        let mut next = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 56) as u8
        };
        let bytes: Vec<u8> = (0..300_000).map(|_| next()).collect();
        let average = 1 << 15;
        let rabin = Rabin::new(POLYNOMIAL, 1 << 15).unwrap();
        let is_cut = |end: &usize| {
            bytes[end - WINDOW..*end]
                .iter()
                .fold(0, |sum, b| remainder(sum << 8 | u64::from(*b), POLYNOMIAL))
                % average
                == 0
        };
        let cuts: Vec<usize> = (WINDOW..=bytes.len()).filter(is_cut).collect();
        assert!(cuts.len() > 3);
        let edges = cuts.iter().flat_map(|cut| {
            [0, 1, STRIDE, LANES * STRIDE - 1, LANES * STRIDE]
                .map(|back| cut.saturating_sub(WINDOW + back))
        });
        for from in (0..bytes.len()).step_by(1009).chain(edges) {
            let wanted = cuts.iter().find(|cut| **cut >= from + WINDOW).map(|cut| cut - from);
            assert_eq!(rabin.find(&bytes[from..]), wanted, "from {from}");
        }
        assert_eq!(
            (rabin.find(&bytes[..cuts[0]]), rabin.find(&bytes[..cuts[0] - 1])),
            (Some(cuts[0]), None)
        );
        assert!(Rabin::new(0, 1024).is_none());
        assert!(Rabin::new(POLYNOMIAL, 1000).is_none());
    }
}
