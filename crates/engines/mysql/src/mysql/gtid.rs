//! MySQL's replication positions. A position is a GTID set, `UUID:1-5,…`, in which each server
//! numbers its own transactions.
//!
//! A history identifies one term of a primary: its UUID, and the number of transactions from other
//! servers, which is constant during the term. So a successor has a different history, and so do
//! two primaries that both accepted writes.

use mainstay_model::node::{TRANSACTION_BYTES, WalPosition};

/// Counts the transactions in a set: all of them, and those of `server`.
fn count_by_origin(set: &str, server: &str) -> (u64, u64) {
    let mut total = 0;
    let mut of_server = 0;
    for member in set.split(',') {
        let mut parts = member.trim().split(':');
        let uuid = parts.next().unwrap_or_default();
        // Between the numbers there may be tags, which begin with a letter.
        let transactions: u64 = parts.filter_map(interval_length).sum();
        total += transactions;
        of_server += if uuid.eq_ignore_ascii_case(server) { transactions } else { 0 };
    }
    (total, of_server)
}

/// Counts the transactions in a set.
pub(crate) fn count_transactions(set: &str) -> u64 {
    let (total, _) = count_by_origin(set, "");
    total
}

/// Returns the highest number among one server's untagged transactions in a set.
pub(crate) fn highest_number(set: &str, server: &str) -> u64 {
    let members = set
        .split(',')
        .filter_map(|member| member.trim().split_once(':'))
        .filter(|(uuid, _)| uuid.eq_ignore_ascii_case(server));
    members
        .flat_map(|(_, ranges)| {
            ranges.split([':', '-']).map_while(|number| number.parse::<u64>().ok())
        })
        .max()
        .unwrap_or(0)
}

/// Removes the line breaks that servers put into a set.
pub(super) fn compact(set: &str) -> String {
    set.split_whitespace().collect()
}

/// Returns the length of an interval such as `7` or `7-9`.
fn interval_length(text: &str) -> Option<u64> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let first = first.parse::<u64>().ok()?;
    let last = last.parse::<u64>().ok()?;
    Some((last + 1).saturating_sub(first))
}

/// The part of a history before its `/`. In every engine, a promotion keeps that part and changes
/// the one after it.
const HISTORY_PREFIX: &str = "gtid";

/// Returns the position of a server that has this set, while `primary` accepts the writes.
pub(super) fn position(set: &str, primary: &str) -> WalPosition {
    let (total, of_primary) = count_by_origin(set, primary);
    WalPosition::from_transactions(
        format!("{HISTORY_PREFIX}/{primary}:{}", total - of_primary),
        compact(set),
        total,
    )
}

/// Returns the position in the archive after the GTID `last`, which is the `number`th transaction
/// of all.
pub(super) fn archive_position(last: String, number: u64) -> WalPosition {
    let server = last.split(':').next().unwrap_or_default();
    WalPosition::from_transactions(format!("{HISTORY_PREFIX}/{server}"), last, number)
}

/// Returns how many bytes a server is behind `wanted`, from the set that it lacks and the set that
/// it has executed. The result is the larger of two measures: the transactions that it lacks, and
/// the difference between the two positions.
pub(super) fn missing_bytes(lacking: &str, executed: &str, wanted: &WalPosition) -> u64 {
    let lacking = count_transactions(lacking);
    let executed = count_transactions(executed);
    (lacking * TRANSACTION_BYTES).max(wanted.bytes.saturating_sub(executed * TRANSACTION_BYTES))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_number_is_that_of_one_server() {
        let set = "a-1:1-5:9-12:tag:1-99,\nb-2:40,a-1:13";
        assert_eq!(
            [
                highest_number(set, "a-1"),
                highest_number(set, "B-2"),
                highest_number(set, "c"),
                highest_number("", "")
            ],
            [13, 40, 0, 0]
        );
    }

    const A: &str = "3e11fa47-71ca-11e1-9e33-c80aa9429562";
    const B: &str = "4a6f2a67-87be-11e9-b3a1-000c292c8a5b";

    #[test]
    fn sets_are_counted() {
        assert_eq!(count_by_origin("", A), (0, 0));
        assert_eq!(count_by_origin(&format!("{A}:1-5:7:9-10,\n{B}:1-3:tag:1-2"), A), (13, 8));
    }

    #[test]
    fn positions_compare_within_one_reign() {
        let first = position(&format!("{A}:1-5"), A);
        let later = position(&format!("{A}:1-7"), A);
        assert_eq!(
            (first.text.as_str(), first.bytes_behind(&later)),
            (&*format!("{A}:1-5"), Some(2 * TRANSACTION_BYTES))
        );
        // B took over after the seventh, and A wrote on.
        let promoted = position(&format!("{A}:1-7,\n{B}:1"), B);
        let old = position(&format!("{A}:1-9"), A);
        assert_eq!((promoted.bytes_behind(&old), old.bytes_behind(&promoted)), (None, None));
        assert_eq!(
            position(&format!("{A}:1-7"), B).bytes_behind(&promoted),
            Some(TRANSACTION_BYTES),
            "its replica is one behind"
        );
        // And back again.
        assert_ne!(position(&format!("{A}:1-9,{B}:1"), A).history, old.history);
    }

    #[test]
    fn what_is_missing_is_what_a_set_lacks() {
        let wanted = position(&format!("{A}:1-7"), A);
        assert_eq!(missing_bytes("", &format!("{A}:1-7,{B}:1"), &wanted), 0);
        assert_eq!(
            missing_bytes(&format!("{A}:6-7"), &format!("{A}:1-5,{B}:1-9"), &wanted),
            2 * TRANSACTION_BYTES
        );
        assert_eq!(
            missing_bytes(
                "",
                &format!("{A}:1-7"),
                &WalPosition { bytes: wanted.bytes + 5, ..wanted.clone() }
            ),
            5
        );
    }
}
