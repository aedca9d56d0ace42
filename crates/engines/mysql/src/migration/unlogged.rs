//! Detects source settings that keep changes to the database out of the binary log.

use crate::migration::binlog_position::log_status;
use crate::{config::first_two_values, connect::Session};
use mainstay_drivers::Result;
use mainstay_engine_support::migrating::sanitize_server_message;
use mainstay_model::error::sanitize;
use std::collections::BTreeMap;

const ACTION: &str = "checking the binary log";

/// A problem and its fix.
pub(super) type Obstacle = (String, String);

/// Returns the settings that prevent a live migration. The user must be allowed to read the binary
/// log's status.
pub(super) async fn obstacles(session: &mut Session, database: &str) -> Result<Vec<Obstacle>> {
    let status: Vec<String> =
        log_status(session).await?.concat().into_iter().map(Option::unwrap_or_default).collect();
    let mut obstacles = Vec::from_iter(match status.as_slice() {
        [_, _, only, ignored, ..] => filter_obstacle(only, ignored, database),
        _ => None,
    });
    let names = "'log_slave_updates', 'log_replica_updates', 'wsrep_on'";
    let settings = session
        .rows(ACTION, &format!("SHOW GLOBAL VARIABLES WHERE Variable_name IN ({names})"))
        .await?;
    let settings: BTreeMap<String, String> =
        settings.into_iter().filter_map(first_two_values).collect();
    let is_on = |name: &str| settings.get(name).is_some_and(|value| value == "ON");
    if !is_on("log_slave_updates")
        && !is_on("log_replica_updates")
        && (is_on("wsrep_on") || is_replica(session).await?)
    {
        let name = if settings.contains_key("log_replica_updates") {
            "log_replica_updates"
        } else {
            "log_slave_updates"
        };
        let problem =
            "the source gets changes from other servers and does not write them to its binary log";
        obstacles.push((
            problem.into(),
            format!("migrate from the primary, or restart the source with {name} = ON"),
        ));
    }
    Ok(obstacles)
}

/// Checks `binlog_do_db` (`only`) and `binlog_ignore_db`. If the first is set, the server ignores
/// the second.
fn filter_obstacle(only: &str, ignored: &str, database: &str) -> Option<Obstacle> {
    let (setting, list, is_left_out) = match only {
        "" => ("binlog_ignore_db", ignored, ignored.split(',').any(|name| name == database)),
        _ => ("binlog_do_db", only, !only.split(',').any(|name| name == database)),
    };
    let problem = format!(
        "the binary log leaves {} out: {setting} is {}",
        sanitize(database),
        sanitize_server_message(list)
    );
    is_left_out.then(|| (problem, format!("restart the source without {setting}")))
}

/// Whether the source is a replica. Each server knows one of the statements. MariaDB's needs a
/// privilege, and without it only running replication is detected.
pub(super) async fn is_replica(session: &mut Session) -> Result<bool> {
    for statement in ["SHOW ALL SLAVES STATUS", "SHOW REPLICA STATUS", "SHOW SLAVE STATUS"] {
        if let Ok(sources) = session.rows(ACTION, statement).await {
            return Ok(!sources.is_empty());
        }
    }
    let running = session
        .rows(
            ACTION,
            "SHOW GLOBAL STATUS WHERE Variable_name IN ('Slaves_running', 'Slave_running')",
        )
        .await?;
    Ok(running
        .into_iter()
        .filter_map(first_two_values)
        .any(|(_, value)| !["0", "OFF"].contains(&value.as_str())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_filter_that_leaves_the_database_out_is_an_obstacle() {
        for (only, ignored, is_left_out) in [
            ("", "", false),
            ("other", "", true),
            ("a,shop", "shop", false),
            ("", "a,shop", true),
            ("", "shops", false),
        ] {
            assert_eq!(
                filter_obstacle(only, ignored, "shop").is_some(),
                is_left_out,
                "{only}; {ignored}"
            );
        }
    }
}
