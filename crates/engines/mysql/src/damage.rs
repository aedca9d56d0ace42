//! Finds recent reads of corrupt pages in the error log, because InnoDB has no counter for them.

use crate::log_format;
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::served_instance;
use mainstay_model::{Time, error::sanitize, health::DAMAGE_REPORT_SECONDS};

/// The server prints a damaged page in about 500 lines.
const SCANNED_LINES: usize = 2_000;
/// The messages about corrupt pages that follow `[ERROR] `, for MariaDB and for MySQL.
const MESSAGES: [&str; 3] = [
    "InnoDB: Failed to read page ",
    "InnoDB: Database page corruption on disk",
    "[MY-011906] [InnoDB] ",
];

/// Returns the file or table of the newest corrupt page, if one was logged recently.
pub(super) async fn find_recent_corruption(node: &Node, now: Time) -> Result<Option<String>> {
    let lines = node.runtime.logs(&served_instance(node), SCANNED_LINES).await?;
    Ok(lines.iter().rev().find_map(|line| damaged_location(line, now)))
}

/// Returns where the corrupt page is, if this line of the error log is a recent report of one.
fn damaged_location(line: &str, now: Time) -> Option<String> {
    let message = line.split_once('[')?.1.strip_prefix("ERROR] ")?;
    if !MESSAGES.iter().any(|start| message.starts_with(start))
        || now.seconds_since(log_format::parse_time(line)?) > DAMAGE_REPORT_SECONDS as f64
    {
        return None;
    }
    let file = message.split_once("file '").and_then(|(_, rest)| rest.split_once('\''));
    Some(file.map_or_else(
        || "an InnoDB table".into(),
        |(file, _)| format!("the file {}", sanitize(file)),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_errors_of_innodb_are_damage() {
        let now = Time::parse("2026-12-29T09:00:00Z").unwrap();
        let failed = "InnoDB: Failed to read page 7 from file './app/t.ibd': Page read from tablespace is corrupted.";
        let corruption = "[MY-011906] [InnoDB] Database page corruption on disk or a failed file read of page [page id: space=2]";
        for (line, location) in [
            (format!("2026-12-29  8:31:50 4 [ERROR] {failed}"), Some("the file ./app/t.ibd")),
            (
                format!("2026-12-29T08:31:50.000000Z 9 [ERROR] {corruption}"),
                Some("an InnoDB table"),
            ),
            (format!("2026-12-29  7:31:50 4 [ERROR] {failed}"), None),
            (
                format!(
                    "2026-12-29  8:31:50 4 [ERROR] Slave SQL: Duplicate entry '[ERROR] {failed}'"
                ),
                None,
            ),
        ] {
            assert_eq!(damaged_location(&line, now).as_deref(), location, "{line}");
        }
    }
}
