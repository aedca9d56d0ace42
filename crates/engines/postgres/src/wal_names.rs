//! The names of WAL files.

pub(super) const PARTIAL: &str = ".partial";

pub(super) const HISTORY: &str = ".history";

pub(super) fn is_hex(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|b| b.is_ascii_digit() || (b'A'..=b'F').contains(&b))
}

/// Where a segment of that size begins in the log.
pub(super) fn begin_of(name: &str, size: u64) -> Option<u64> {
    if !is_hex(name, 24) || !size.is_power_of_two() || !(1 << 20..=1 << 30).contains(&size) {
        return None;
    }
    let number = |digits: &str| u64::from_str_radix(digits, 16).ok();
    let per_id = 0x1_0000_0000 / size;
    Some((number(&name[8..16])? * per_id + number(&name[16..24])?) * size)
}
