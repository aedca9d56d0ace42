//! The settings of Mainstay's own sessions. They are sent as startup options, which override an
//! owner's `ALTER DATABASE … SET` and `ALTER ROLE … SET`. Command-line tools get them through
//! `PGOPTIONS`.

use mainstay_engine_support::version_key;

/// A setting, and the first version that knows it.
type Own = (&'static str, &'static str, u32);

/// What any role may say at its login.
const ANYBODY: [Own; 16] = [
    ("role", "none", 0),
    ("default_transaction_isolation", "read committed", 0),
    ("default_transaction_read_only", "off", 0),
    ("default_transaction_deferrable", "off", 0),
    ("row_security", "on", 0),
    ("synchronous_commit", "on", 0),
    ("statement_timeout", "0", 0),
    ("lock_timeout", "0", 0),
    ("idle_in_transaction_session_timeout", "0", 0),
    ("idle_session_timeout", "0", 0),
    ("transaction_timeout", "0", 17),
    ("client_min_messages", "warning", 0),
    ("standard_conforming_strings", "on", 0),
    ("extra_float_digits", "1", 0),
    ("datestyle", "ISO", 0),
    ("local_preload_libraries", "", 0),
];

/// Users may make functions with the names of PostgreSQL's own. Tools find their way by themselves.
const PATH: Own = ("search_path", "pg_catalog", 0);

/// What only the administrator may say. Statements of ours may hold verifiers of passwords: no log
/// has them, whatever is logged of others.
const ADMINISTRATOR: [Own; 13] = [
    ("pg_stat_statements.track", "none", 0),
    ("session_replication_role", "origin", 0),
    ("session_preload_libraries", "", 0),
    ("event_triggers", "off", 17),
    ("lc_messages", "C", 0),
    ("log_statement", "none", 0),
    ("log_duration", "off", 0),
    ("log_min_duration_statement", "-1", 0),
    ("log_min_duration_sample", "-1", 0),
    ("log_transaction_sample_rate", "0", 0),
    ("log_min_error_statement", "panic", 0),
    ("log_statement_stats", "off", 0),
    ("log_error_verbosity", "default", 0),
];

pub(super) fn administrator(version: &str) -> String {
    options(version, ANYBODY.iter().chain([&PATH]).chain(&ADMINISTRATOR))
}

pub(super) fn replication(version: &str) -> String {
    options(version, ANYBODY.iter().chain([&PATH]))
}

/// For tools, whoever they log in as.
pub(super) fn tool(version: &str) -> String {
    options(version, ANYBODY.iter())
}

fn options<'a>(version: &str, own: impl Iterator<Item = &'a Own>) -> String {
    let major = version_key(version).first().copied().unwrap_or_default();
    let known = own.filter(|(.., since)| *since <= major);
    known
        .map(|(name, value, _)| format!("-c {name}={}", value.replace(' ', "\\ ")))
        .collect::<Vec<_>>()
        .join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_told_what_it_knows() {
        let old = administrator("15.18");
        let new = administrator("17.2");
        assert!(old.contains("-c default_transaction_isolation=read\\ committed "));
        assert!(!old.contains("transaction_timeout"));
        assert!(new.contains("-c transaction_timeout=0"));
        assert!(new.contains("-c event_triggers=off"));
        assert!(!replication("17.2").contains("log_"));
        assert!(!tool("17.2").contains("search_path"));
    }
}
