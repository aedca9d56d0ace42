//! MariaDB's replication positions. A GTID is `domain-server-number`, and the number only grows
//! within a domain. A node gets a new server ID each time it becomes primary, so the ID works like
//! a PostgreSQL timeline: two primaries that both accepted writes never share one.

use mainstay_model::node::WalPosition;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Gtid {
    pub server: u64,
    pub number: u64,
}

/// The replication domain in which all clusters write.
const DOMAIN: &str = "0";

/// Parses a comma-separated list of GTIDs such as `0-77-12`, and skips those of other domains.
pub(super) fn parse(list: &str) -> Vec<Gtid> {
    let parse_gtid = |text: &str| {
        let mut parts = text.trim().split('-');
        if parts.next()? != DOMAIN {
            return None;
        }
        Some(Gtid { server: parts.next()?.parse().ok()?, number: parts.next()?.parse().ok()? })
    };
    list.split(',').filter_map(parse_gtid).collect()
}

impl Gtid {
    /// Converts the GTID into a position. Its history has two parts, as for all engines: the
    /// domain, which a promotion keeps, and the server ID, which it changes.
    pub fn position(self) -> WalPosition {
        let text = format!("{DOMAIN}-{}-{}", self.server, self.number);
        WalPosition::from_transactions(format!("{DOMAIN}/{}", self.server), text, self.number)
    }
}

/// Selects the last GTIDs of all transactions that a server has, whether it wrote or replicated
/// them.
pub(super) const SELECT_EXECUTED: &str =
    "SELECT CONCAT(@@gtid_slave_pos, ',', @@gtid_binlog_state)";

/// Lets replication go on after the node's binary log, which has every transaction that it has
/// replicated or written. A new copy has no binary log yet.
pub(super) const RESUME_AFTER_OWN_LOG: &str =
    "SET GLOBAL gtid_slave_pos = IF(@@gtid_binlog_pos = '', @@gtid_slave_pos, @@gtid_binlog_pos)";

/// Returns the position of the newest GTID in the list.
pub(super) fn position(list: &str) -> Option<WalPosition> {
    parse(list).into_iter().max_by_key(|gtid| gtid.number).map(Gtid::position)
}

/// Returns how many bytes a server with the GTIDs `executed` is behind `wanted`, or `None` if it
/// has no transaction of that history.
pub(super) fn missing_bytes(executed: &str, wanted: &WalPosition) -> Option<u64> {
    let positions = parse(executed).into_iter().map(Gtid::position);
    positions.filter_map(|position| position.bytes_behind(wanted)).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_compare_within_one_reign() {
        let at = |text: &str| position(text).unwrap();
        assert_eq!((at("0-77-12").history, at("0-77-12").bytes), ("0/77".into(), 12 * 1024));
        assert_eq!(at("0-77-26,0-100-28").text, "0-100-28");
        assert_eq!((position(""), position("1-2-3"), position("0-x-3")), (None, None, None));
        assert_eq!(missing_bytes("0-77-26,0-100-28", &at("0-77-27")), Some(1024));
        assert_eq!(missing_bytes("0-77-26,0-100-28", &at("0-77-20")), Some(0));
        assert_eq!(missing_bytes("0-77-26", &at("0-100-20")), None);
    }
}
