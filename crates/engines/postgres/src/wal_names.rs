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

/// Timeline, then the number in two parts, 8 hexadecimal digits each.
pub(super) fn segment_name(timeline: u32, number: u64, size: u64) -> String {
    let per_id = 0x1_0000_0000 / size;
    format!("{timeline:08X}{:08X}{:08X}", number / per_id, number % per_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_are_named_as_the_server_names_them() {
        let size = 16 << 20;
        assert_eq!(segment_name(1, 0x200_0028 / size, size), "000000010000000000000002");
        assert_eq!(segment_name(0x1f, 0x16_b374_d848 / size, size), "0000001F00000016000000B3");
    }
}
