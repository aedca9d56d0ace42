//! Builds and parses the names of WAL files.

pub(super) const PARTIAL_SUFFIX: &str = ".partial";

pub(super) const HISTORY_SUFFIX: &str = ".history";

pub(super) fn is_hex(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|b| b.is_ascii_digit() || (b'A'..=b'F').contains(&b))
}

/// Returns the LSN at which the segment with this name and size begins. `None` if the file is no
/// segment.
pub(super) fn segment_start_lsn(name: &str, size: u64) -> Option<u64> {
    if !is_hex(name, 24) || !size.is_power_of_two() || !(1 << 20..=1 << 30).contains(&size) {
        return None;
    }
    let number = |digits: &str| u64::from_str_radix(digits, 16).ok();
    let segments_per_log_id = 0x1_0000_0000 / size;
    Some((number(&name[8..16])? * segments_per_log_id + number(&name[16..24])?) * size)
}

/// Returns a segment's name: the timeline and the two halves of its number, each as 8 hexadecimal
/// digits.
pub(super) fn segment_name(timeline: u32, number: u64, size: u64) -> String {
    let segments_per_log_id = 0x1_0000_0000 / size;
    format!(
        "{timeline:08X}{:08X}{:08X}",
        number / segments_per_log_id,
        number % segments_per_log_id
    )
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
