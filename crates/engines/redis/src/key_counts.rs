//! Checks that a restored server has as many keys as were counted at backup time.
//!
//! Keys expire while the backup is in storage and while it is checked, and so does a hash whose
//! last field expires. The restored server counts all of these. The source's counts of expiring
//! keys are not from the exact time of the snapshot, so they are only a fallback for servers
//! without such counters.

use crate::info::Info;
use mainstay_model::backup::{BackupMetadata, Check};
use mainstay_model::text::pluralize;

/// Returns how many hashes a server skipped when it loaded its snapshot, because all their fields
/// had expired. Only its log has that number.
pub(super) fn hashes_not_loaded(log: &str) -> u64 {
    let Some(line) = log.lines().rev().find(|line| line.contains("keys loaded: ")) else {
        return 0;
    };
    let number =
        |name: &str| line.split_once(name)?.1.split([',', '.']).next()?.parse::<u64>().ok();
    ["empty keys skipped: ", "all fields expired hashes: "].into_iter().filter_map(number).sum()
}

/// Checks that each database has as many keys as the source had, minus those that have expired.
pub(super) fn check_key_counts(
    info: &Info,
    metadata: &BackupMetadata,
    hashes_not_loaded: u64,
) -> Check {
    let keyspace = info.keyspace();
    let mut problems = vec![];
    let number = |name| info.number::<u64>(name).unwrap_or(0);
    let not_loaded = number("rdb_last_load_keys_expired") + hashes_not_loaded;
    // The server counts expired fields, not hashes. Each hash that has expired had at least one.
    let expired =
        not_loaded + number("expired_keys") + number("expired_subkeys") + number("expired_fields");
    let database = |(name, source_keys): (&String, &u64)| {
        let db: u32 = name.strip_prefix("keys.db")?.parse().ok()?;
        Some((db, keyspace.get(&db).map_or(0, |k| k.keys), *source_keys))
    };
    // Each database with an exact count: its number, its keys now, and its keys at the source.
    let databases: Vec<_> = metadata.exact.iter().filter_map(database).collect();
    let source_total: u64 = databases.iter().map(|(_, _, source_keys)| source_keys).sum();
    let missing: u64 =
        databases.iter().map(|(_, keys, source_keys)| source_keys.saturating_sub(*keys)).sum();
    for (db, keys, source_keys) in &databases {
        let may_expire = metadata.estimates.get(&format!("expires.db{db}")).copied().unwrap_or(0);
        // Missing keys are a problem only if neither the source's count of expiring keys nor this
        // server's count of expired keys explains them.
        let lacks_keys = keys + may_expire < *source_keys && missing > expired;
        if keys > source_keys || lacks_keys {
            problems.push(format!("db{db} has {}, but the source had {source_keys}, {may_expire} of them with an expiry", pluralize(*keys, "key")));
        }
    }
    // The file itself must have had all keys, whatever has expired since it was loaded.
    if let Some(loaded) = info
        .number::<u64>("rdb_last_load_keys_loaded")
        .filter(|loaded| loaded + not_loaded < source_total)
    {
        problems.push(format!(
            "{loaded} keys were loaded and {not_loaded} had expired, but the source had {source_total}"
        ));
    }
    let total = info.keys();
    let estimate = |prefix: &str| {
        metadata
            .estimates
            .iter()
            .filter(|(name, _)| name.starts_with(prefix))
            .map(|(_, n)| n)
            .sum::<u64>()
    };
    // Without exact counts, only an empty server is noticed, if the source had permanent keys.
    if total == 0
        && databases.is_empty()
        && expired == 0
        && estimate("keys.") > estimate("expires.")
    {
        problems.push(format!(
            "nothing was restored, but the source had about {}",
            pluralize(estimate("keys."), "key")
        ));
    }
    match problems.is_empty() {
        true => Check::new(
            "key_counts",
            true,
            format!(
                "{} in {}; {missing} expired since the backup",
                pluralize(total, "key"),
                pluralize(keyspace.len(), "database")
            ),
        ),
        false => Check::new("key_counts", false, problems.join("; ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn backup_with(keys: u64, expires: u64) -> BackupMetadata {
        let estimates =
            BTreeMap::from([("keys.db0".to_string(), keys), ("expires.db0".to_string(), expires)]);
        BackupMetadata {
            exact: BTreeMap::from([("keys.db0".to_string(), keys)]),
            estimates,
            ..BackupMetadata::default()
        }
    }

    fn info(keys: u64, counters: &str) -> Info {
        let db =
            if keys > 0 { format!("db0:keys={keys},expires=0,avg_ttl=0") } else { String::new() };
        Info::parse(
            &format!("{} {db}", counters.replace("at_load_", "rdb_last_load_keys_"))
                .replace(' ', "\r\n"),
        )
    }

    #[test]
    fn expired_keys_are_allowed_and_lost_ones_are_not() {
        for (keys, counters, hashes, expires, ok) in [
            (8, "at_load_loaded:8 at_load_expired:2", 0, 2, true),
            (8, "at_load_loaded:8 at_load_expired:1", 0, 2, false),
            (7, "at_load_loaded:8 at_load_expired:2", 0, 2, false),
            (11, "at_load_loaded:11", 0, 2, false),
            // The keys expired at the source while the snapshot was sent.
            (8, "at_load_loaded:8 at_load_expired:2", 0, 0, true),
            (9, "at_load_loaded:10 expired_subkeys:3", 0, 0, true),
            (8, "at_load_loaded:9 expired_subkeys:3", 0, 0, false),
            (8, "at_load_loaded:9 expired_fields:1", 1, 0, true),
            (8, "at_load_loaded:8", 1, 0, false),
            (8, "", 0, 2, true),
            (7, "", 0, 2, false),
        ] {
            let check = check_key_counts(&info(keys, counters), &backup_with(10, expires), hashes);
            assert_eq!(check.ok, ok, "{keys} {counters} {hashes} {expires}: {}", check.detail);
        }
    }

    #[test]
    fn nothing_where_something_was_is_wrong() {
        let vague = BackupMetadata { exact: BTreeMap::new(), ..backup_with(10, 2) };
        assert!(!check_key_counts(&info(0, ""), &vague, 0).ok);
        assert!(check_key_counts(&info(9, ""), &vague, 0).ok);
        assert!(check_key_counts(&info(0, ""), &backup_with(2, 2), 0).ok);
        let written_afterwards =
            BackupMetadata { exact: backup_with(0, 0).exact, ..backup_with(10, 0) };
        assert!(check_key_counts(&info(0, "at_load_loaded:0"), &written_afterwards, 0).ok);
    }

    #[test]
    fn only_the_last_load_of_a_log_counts() {
        let line = |hashes: u64| {
            format!(
                "1:M * Done loading RDB, keys loaded: 5, keys expired: 1, all fields expired hashes: {hashes}.\n"
            )
        };
        assert_eq!(hashes_not_loaded(&format!("{}{}1:M * Ready\n", line(7), line(12))), 12);
        assert_eq!(
            hashes_not_loaded(&format!(
                "{}1:M * Done loading RDB, keys loaded: 5, keys expired: 1.\n",
                line(7)
            )),
            0
        );
    }
}
