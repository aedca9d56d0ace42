//! Restores a table's page from its image in a WAL record, and reads the tuples in it.

use super::{
    PAGE_BYTES,
    bytes::{Cursor, u16_at, u32_at},
};

/// The flags of an image.
const HAS_HOLE: u8 = 0x01;
const PGLZ: u8 = 0x04;
const LZ4: u8 = 0x08;
const ZSTD: u8 = 0x10;
const COMPRESSED: u8 = PGLZ | LZ4 | ZSTD;

const PD_LOWER_OFFSET: usize = 12;
const LINE_POINTERS_OFFSET: usize = 24;
const LP_NORMAL: usize = 1;
/// The offsets in a tuple's header, and the flags of its `t_infomask`.
const XMAX_OFFSET: usize = 4;
const INFOMASK_OFFSET: usize = 20;
const T_HOFF_OFFSET: usize = 22;
const XMAX_LOCK_ONLY: u16 = 0x0080;
const XMIN_COMMITTED: u16 = 0x0100;
const XMIN_INVALID: u16 = 0x0200;
const XMAX_INVALID: u16 = 0x0800;

/// A page without its *hole*, the free space in its middle.
pub struct Image<'a> {
    pub length: usize,
    pub hole_offset: usize,
    pub flags: u8,
    pub bytes: &'a [u8],
}

impl Image<'_> {
    /// Returns an image without its `bytes`.
    pub fn parse_header(input: &mut Cursor) -> Option<Image<'static>> {
        let length = input.u16()?.into();
        let hole_offset = input.u16()?.into();
        let flags = input.u8()?;
        if flags & HAS_HOLE != 0 && flags & COMPRESSED != 0 {
            // This is the length of the hole, which also follows from the decompressed size.
            input.u16()?;
        }
        Some(Image { length, hole_offset, flags, bytes: &[] })
    }

    pub fn restore(&self) -> Option<Page> {
        let bytes = match self.flags & COMPRESSED {
            0 => self.bytes.to_vec(),
            PGLZ => decompress_pglz(self.bytes)?,
            LZ4 => lz4_flex::block::decompress(self.bytes, PAGE_BYTES).ok()?,
            ZSTD => zstd::bulk::decompress(self.bytes, PAGE_BYTES).ok()?,
            _ => return None,
        };
        let hole = vec![0; PAGE_BYTES.checked_sub(bytes.len())?];
        let (start, end) = bytes.split_at_checked(self.hole_offset)?;
        Some(Page([start, &hole, end].concat()))
    }
}

/// Each bit of a control byte says whether a literal byte follows, or a reference to earlier output.
fn decompress_pglz(compressed: &[u8]) -> Option<Vec<u8>> {
    let mut input = Cursor(compressed);
    let mut output = Vec::with_capacity(PAGE_BYTES);
    while let Some(control) = input.u8() {
        for bit in 0..8 {
            let Some(first) = input.u8() else { break };
            if (control >> bit) & 1 == 0 {
                output.push(first);
                continue;
            }
            let distance = (usize::from(first & 0xf0) << 4) | usize::from(input.u8()?);
            let mut length = usize::from(first & 0x0f) + 3;
            if length == 18 {
                length += usize::from(input.u8()?);
            }
            for _ in 0..length {
                output.push(*output.get(output.len().checked_sub(distance)?)?);
            }
        }
        if output.len() > PAGE_BYTES {
            return None;
        }
    }
    Some(output)
}

pub struct Page(Vec<u8>);

impl Page {
    /// A line pointer has 15 bits of offset, 2 of state and 15 of length. The first has number 1.
    fn tuple(&self, number: u16) -> Option<&[u8]> {
        let index = usize::from(number).checked_sub(1)?;
        let pointer = u32_at(&self.0, LINE_POINTERS_OFFSET + 4 * index)? as usize;
        let tuple = self.0.get(pointer & 0x7fff..)?.get(..pointer >> 17)?;
        ((pointer >> 15) & 3 == LP_NORMAL).then_some(tuple)
    }

    /// Returns the columns of the tuple with this number.
    pub fn columns(&self, number: u16) -> Option<&[u8]> {
        let tuple = self.tuple(number)?;
        tuple.get(usize::from(*tuple.get(T_HOFF_OFFSET)?)..)
    }

    /// Returns the number and the columns of each tuple that is visible, if all transactions have
    /// committed that the page does not mark as rolled back.
    pub fn live_tuples(&self) -> impl Iterator<Item = (u16, &[u8])> {
        let lower = u16_at(&self.0, PD_LOWER_OFFSET).unwrap_or(0);
        let count = lower.saturating_sub(LINE_POINTERS_OFFSET as u16) / 4;
        (1..=count).filter_map(|number| {
            let tuple = self.tuple(number)?;
            let mask = u16_at(tuple, INFOMASK_OFFSET)?;
            let is_inserted = mask & (XMIN_COMMITTED | XMIN_INVALID) != XMIN_INVALID;
            let is_deleted =
                u32_at(tuple, XMAX_OFFSET)? != 0 && mask & (XMAX_INVALID | XMAX_LOCK_ONLY) == 0;
            (is_inserted && !is_deleted).then_some((number, self.columns(number)?))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pglz_repeats_earlier_output() {
        let compressed = [0b1100, b'a', b'b', 0x02, 2, 0x0f, 1, 2, b'c'];
        let expected = format!("abababa{}c", "a".repeat(20));
        assert_eq!(decompress_pglz(&compressed).unwrap(), expected.as_bytes());
        for damaged in [&[1, 0, 1][..], &[2, b'a', 0, 0], &[2, b'a', 0x0f, 1]] {
            assert_eq!(decompress_pglz(damaged), None);
        }
    }

    #[test]
    fn each_compression_restores_the_hole() {
        let bytes = [[1; 30], [2; 30]].concat();
        for (flags, stored) in [
            (0, bytes.clone()),
            (LZ4, lz4_flex::block::compress(&bytes)),
            (ZSTD, zstd::bulk::compress(&bytes, 1).unwrap()),
        ] {
            let image = Image { length: stored.len(), hole_offset: 30, flags, bytes: &stored };
            let page = image.restore().unwrap().0;
            assert_eq!(page, [&[1; 30][..], &[0; PAGE_BYTES - 60], &[2; 30]].concat());
        }
    }
}
