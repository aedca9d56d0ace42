//! Fails a live migration on statements that it cannot apply. The binary log tool passes on a
//! statement only if its session had selected the database, so `TRUNCATE shop.orders` from any
//! other session would be missed. A new view, trigger, routine or event names its definer, which
//! the account that applies changes is not allowed to do.

use super::{changes::is_server_statement, listing::Event};
use crate::connect::ident;
use mainstay_drivers::Result;
use mainstay_engine_support::migrating::sanitize_server_message;
use mainstay_model::{Error, ErrorCode, Sensitive};

/// The first words of DDL statements. Changes of rows are logged as row events.
const DDL_KEYWORDS: [&str; 5] = ["ALTER", "CREATE", "DROP", "RENAME", "TRUNCATE"];

/// Fails if the event is such a statement.
pub(super) fn require_supported(event: &Event, database: &str) -> Result<()> {
    let reason = match event.kind.starts_with("Query") {
        true if is_skipped_by_binlog_tool(event.text, database) => {
            "its session had not selected the database"
        }
        true if has_definer(event.text, database) => "it defines a view, trigger, routine or event",
        _ => return Ok(()),
    };
    let message = format!(
        "the source ran a statement that cannot be followed, as {reason}: {}",
        Sensitive(sanitize_server_message(event.text))
    );
    Err(Error::failed(ErrorCode::StatementMissed, message)
        .with_hint("start again, and change no definitions until the cutover"))
}

/// Whether the statement has a definer. The server rewrites these statements for its binary log,
/// with the definer among the first words.
fn has_definer(text: &str, database: &str) -> bool {
    let statement = text.strip_prefix(&format!("use {}; ", ident(database))).unwrap_or_default();
    let precedes_definer = |word: &&str| {
        ["CREATE", "ALTER", "OR", "REPLACE"].contains(word) || word.starts_with("ALGORITHM=")
    };
    statement
        .split_whitespace()
        .find(|word| !precedes_definer(word))
        .is_some_and(|word| word.starts_with("DEFINER="))
}

/// Whether the statement changes the database from a session that had not selected it. `text`
/// begins with `use NAME; ` if the session had selected any database.
fn is_skipped_by_binlog_tool(text: &str, database: &str) -> bool {
    if text.starts_with(&format!("use {}; ", ident(database))) {
        return false;
    }
    let statement = text
        .strip_prefix("use `")
        .and_then(|rest| rest.split_once("`; "))
        .map_or(text, |(_, statement)| statement);
    let is_name_part = |c: char| c.is_alphanumeric() || c == '_' || c == '$';
    let plain = statement.to_lowercase().replace(['`', '"'], "");
    let name = database.to_lowercase().replace(['`', '"'], "");
    let qualifies = |at: usize| {
        !plain[..at].ends_with(is_name_part)
            && plain[at + name.len()..].trim_start().starts_with('.')
    };
    // Every word is tested, because clients may put a comment before the first keyword.
    let is_ddl = statement
        .split(|c| !is_name_part(c))
        .any(|word| DDL_KEYWORDS.iter().any(|known| known.eq_ignore_ascii_case(word)));
    // Statements about accounts are excluded. A host such as `shop.example.com` looks like a table
    // of the database `shop`, and the error would then quote a statement with a password.
    is_ddl
        && !is_server_statement(&statement.to_uppercase())
        && plain.match_indices(&name).any(|(at, _)| qualifies(at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_of_the_database_from_outside_are_missed() {
        for missed in [
            "TRUNCATE shop.orders",
            "use `mysql`; /* by a tool */ alter table `shop` . `t` add n int",
            "DROP TABLE a.b,`shop`.`t`",
        ] {
            assert!(is_skipped_by_binlog_tool(missed, "shop"), "{missed}");
        }
        for other in [
            "use `shop`; TRUNCATE shop.orders",
            "TRUNCATE workshop.orders",
            "use `other`; CREATE TABLE shop (n int)",
            "GRANT CREATE, DROP ON shop.* TO ada",
            "create user ada@'shop.example.com' identified by 'secret'",
            "ANALYZE TABLE shop.orders",
            "ALTER DATABASE `shop` READ ONLY = 1",
            "COMMIT",
        ] {
            assert!(!is_skipped_by_binlog_tool(other, "shop"), "{other}");
        }
    }
}
