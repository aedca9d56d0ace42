//! Reads the leading, fixed-size columns of catalogues without a server. Deleted rows are read too,
//! and a torn page may yield anything, so the result is only good for a guess.

use mainstay_drivers::{Result, files};
use std::{
    collections::BTreeMap,
    io::{ErrorKind, Read},
    path::Path,
};

const PAGE_BYTES: usize = 8192;
/// The offsets of `pd_lower` and of the line pointers in a page, and of `t_hoff` in a tuple.
const PD_LOWER_OFFSET: usize = 12;
const LINE_POINTERS_OFFSET: usize = 24;
const T_HOFF_OFFSET: usize = 22;
/// The state of a line pointer that points to a tuple.
const LP_NORMAL: usize = 1;
/// The size of a column of the type `name`, which is padded with zeros.
const NAME_LENGTH: usize = 64;

/// The columns of a row, which are addressed by their offsets.
pub(crate) struct Tuple<'a>(&'a [u8]);

impl Tuple<'_> {
    pub fn oid(&self, offset: usize) -> Option<u32> {
        Some(u32::from_ne_bytes(*self.0.get(offset..)?.first_chunk()?))
    }

    pub fn byte(&self, offset: usize) -> Option<u8> {
        self.0.get(offset).copied()
    }

    pub fn name(&self, offset: usize) -> Option<String> {
        let name = self.0.get(offset..offset + NAME_LENGTH)?.split(|byte| *byte == 0).next()?;
        Some(String::from_utf8_lossy(name).into_owned())
    }
}

/// Reads the rows of a relation in `directory`. It has none if it was not fetched.
pub(crate) fn scan<T>(
    directory: &Path,
    filenode: u32,
    read: impl Fn(Tuple) -> Option<T>,
) -> Result<Vec<T>> {
    let names = std::iter::once(filenode.to_string())
        .chain((1..).map(|segment: u32| format!("{filenode}.{segment}")));
    let mut rows = vec![];
    let mut page = [0; PAGE_BYTES];
    for path in names.map(|name| directory.join(name)).take_while(|path| files::is_file(path)) {
        let mut file = files::open(path)?;
        for _ in 0..file.metadata()?.len() / PAGE_BYTES as u64 {
            file.read_exact(&mut page)?;
            rows.extend(tuples(&page).filter_map(&read));
        }
    }
    Ok(rows)
}

/// Returns the columns of each tuple in a page. The line pointers end at `pd_lower`, and a tuple's
/// columns begin at its `t_hoff`.
fn tuples(page: &[u8; PAGE_BYTES]) -> impl Iterator<Item = Tuple<'_>> {
    let lower = usize::from(u16::from_ne_bytes([page[PD_LOWER_OFFSET], page[PD_LOWER_OFFSET + 1]]));
    let (pointers, _) = page.get(LINE_POINTERS_OFFSET..lower).unwrap_or_default().as_chunks::<4>();
    // A line pointer has 15 bits of offset, 2 of state and 15 of length.
    let pointers = pointers.iter().map(|pointer| u32::from_ne_bytes(*pointer) as usize);
    pointers.filter(|pointer| (pointer >> 15) & 3 == LP_NORMAL).filter_map(move |pointer| {
        let tuple = page.get(pointer & 0x7fff..)?.get(..pointer >> 17)?;
        tuple.get(usize::from(*tuple.get(T_HOFF_OFFSET)?)..).map(Tuple)
    })
}

/// Reads `pg_filenode.map`: the filenodes, by OID, of the catalogues for which `pg_class` has none.
/// The map is empty if it was not fetched.
pub(crate) fn filenode_map(directory: &Path) -> Result<BTreeMap<u32, u32>> {
    let bytes = match files::read(directory.join("pg_filenode.map")) {
        Err(e) if e.kind() == ErrorKind::NotFound => vec![],
        read => read?,
    };
    // The file consists of 32-bit numbers, which `Tuple::oid` can read: a magic number, the count
    // of the pairs, and then each pair of an OID and a filenode.
    let map = Tuple(&bytes);
    let count = map.oid(4).unwrap_or(0) as usize;
    Ok((1..=count).map_while(|pair| map.oid(8 * pair).zip(map.oid(8 * pair + 4))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pointers_that_lead_nowhere_are_skipped() {
        let pointers: [(u32, u32, u32); 5] =
            [(8000, 1, 28), (8000, 3, 28), (8190, 1, 28), (30_000, 1, 28), (8000, 1, 23)];
        let mut page = [0; PAGE_BYTES];
        for (n, (offset, state, length)) in pointers.into_iter().enumerate() {
            page[LINE_POINTERS_OFFSET + 4 * n..][..4]
                .copy_from_slice(&(offset | (state << 15) | (length << 17)).to_ne_bytes());
        }
        page[PD_LOWER_OFFSET] = 44;
        page[8000 + T_HOFF_OFFSET] = 24;
        page[8024] = 7;
        assert_eq!(
            tuples(&page).map(|tuple| (tuple.oid(0), tuple.name(4))).collect::<Vec<_>>(),
            [(Some(7), None)]
        );
        assert_eq!(tuples(&[0; PAGE_BYTES]).count() + tuples(&[0xff; PAGE_BYTES]).count(), 0);
    }
}
