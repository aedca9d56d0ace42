//! The limits of relay logs and temporary tables. A running server cannot change them, so they are
//! in its configuration file.

use crate::{
    connect::{Session, to_named_row},
    dialect::{Vendor, dialect},
    parameters::ConfigLine,
};
use mainstay_drivers::{
    disk_limits::round_down_to_step,
    engine::{Exposure, Node},
};

const RELAY_LIMIT: &str = "relay_log_space_limit";
const MIN_RELAY_BYTES: u64 = 64 << 20;
const MAX_RELAY_FILE_BYTES: u64 = 256 << 20;

/// Returns the limits as configuration lines. They follow the size of the disk, not its free space.
/// There are none if that size is unknown.
pub(super) fn lines(node: &Node) -> Vec<ConfigLine> {
    // The data directory may not exist yet, so its parents are tried too.
    let Some(disk) = node.paths.data.ancestors().find_map(|dir| rustix::fs::statvfs(dir).ok())
    else {
        return vec![];
    };
    lines_for(
        disk.f_blocks.saturating_mul(disk.f_frsize),
        dialect(node).vendor,
        node.plan.peers.is_some(),
    )
}

/// Whether the server needs a restart to limit its relay logs. Version 0.1.0 of Mainstay started
/// servers without that limit.
pub(super) async fn lacks_relay_limit(node: &Node, session: &mut Session) -> sqlx::Result<bool> {
    const LIMIT: &str = "SELECT @@global.relay_log_space_limit AS relay_bytes";
    if node.exposure != Exposure::Served || node.plan.peers.is_some() {
        return Ok(false);
    }
    let row = session.try_rows(LIMIT).await?.first().map(to_named_row).unwrap_or_default();
    let is_unlimited = row.get("relay_bytes").is_some_and(|bytes| bytes == "0");
    Ok(is_unlimited && lines(node).iter().any(|(name, _)| *name == RELAY_LIMIT))
}

/// Limits the relay logs to a tenth of the disk, except in a multi-primary cluster, and MariaDB's
/// temporary tables to a quarter.
fn lines_for(disk_bytes: u64, vendor: Vendor, is_multi_primary: bool) -> Vec<ConfigLine> {
    let mut lines = vec![];
    if disk_bytes == 0 {
        return lines;
    }
    if !is_multi_primary {
        let relay_bytes = round_down_to_step(disk_bytes / 10).max(MIN_RELAY_BYTES);
        lines.push((RELAY_LIMIT, relay_bytes.to_string()));
        lines.push(("max_relay_log_size", (relay_bytes / 4).min(MAX_RELAY_FILE_BYTES).to_string()));
    }
    // MySQL has temporary tables in files of each session, for which there is no limit.
    if vendor == Vendor::MariaDb {
        let megabytes = (round_down_to_step(disk_bytes / 4) >> 20).max(64);
        lines.push((
            "innodb_temp_data_file_path",
            format!("ibtmp1:12M:autoextend:max:{megabytes}M"),
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_of_a_start_follow_the_size_of_the_disk() {
        for (megabytes, vendor, is_multi_primary, expected) in [
            (200_u64, Vendor::MariaDb, false, "67108864 16777216 ibtmp1:12M:autoextend:max:64M"),
            (
                20_480,
                Vendor::MariaDb,
                false,
                "2147483648 268435456 ibtmp1:12M:autoextend:max:5120M",
            ),
            (20_480, Vendor::MariaDb, true, "ibtmp1:12M:autoextend:max:5120M"),
            (20_480, Vendor::MySql, false, "2147483648 268435456"),
            (0, Vendor::MariaDb, false, ""),
        ] {
            let values: Vec<String> = lines_for(megabytes << 20, vendor, is_multi_primary)
                .into_iter()
                .map(|(_, value)| value)
                .collect();
            assert_eq!(values.join(" "), expected);
        }
    }
}
