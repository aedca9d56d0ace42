//! Re-enables scheduled events. A replica marks replicated events as disabled, so a node that
//! becomes primary, by promotion or from a replica's backup, must enable them again.
//!
//! A replica does not know which events a user has disabled on purpose. So the primary lists those
//! in a replicated table, which exists only once there was such an event.

use crate::connect::{Rows, Session, admin_session, ident, literal};
use mainstay_drivers::{Result, engine::Node};

/// Selects the disabled events, with the time at which each was last altered.
const SELECT_DISABLED: &str = "
    SELECT CAST(EVENT_SCHEMA AS BINARY) AS db, CAST(EVENT_NAME AS BINARY) AS name,
        FLOOR(UNIX_TIMESTAMP(LAST_ALTERED)) AS altered
    FROM information_schema.EVENTS WHERE STATUS = 'DISABLED' ORDER BY 1, 2";
const HAS_LIST: &str = "SELECT COUNT(*) FROM information_schema.TABLES
    WHERE TABLE_SCHEMA = 'mysql' AND TABLE_NAME = 'mainstay_disabled_events'";
const CREATE_LIST: &str = "CREATE TABLE IF NOT EXISTS mysql.mainstay_disabled_events (
    db VARBINARY(256), name VARBINARY(256), altered BIGINT, PRIMARY KEY (db, name)) ENGINE = InnoDB";
const LISTED: &str = "SELECT db, name, altered FROM mysql.mainstay_disabled_events ORDER BY 1, 2";
/// Selects the listed events that nobody has altered since.
const STILL_DISABLED: &str = "
    SELECT d.db, d.name FROM mysql.mainstay_disabled_events d JOIN information_schema.EVENTS e
        ON d.db = CAST(e.EVENT_SCHEMA AS BINARY) AND d.name = CAST(e.EVENT_NAME AS BINARY)
            AND d.altered = FLOOR(UNIX_TIMESTAMP(e.LAST_ALTERED))";

/// Selects the events that MariaDB disabled on a replica. A one-time event whose time has passed is
/// left out, because it would run again.
pub(super) const DISABLED_ON_REPLICA: &str =
    "SELECT db, name, definer, collation_connection FROM mysql.event
 WHERE status = 'SLAVESIDE_DISABLED' AND (execute_at IS NULL OR execute_at > UTC_TIMESTAMP())";

/// Enables the events that MariaDB disabled on a replica.
pub(super) async fn enable_replicated(session: &mut Session) -> Result<()> {
    enable_selected(session, DISABLED_ON_REPLICA).await
}

/// Enables the events that `query` selects, as database, name, definer and collation. Those that
/// were disabled on the primary are disabled instead.
pub(super) async fn enable_selected(session: &mut Session, query: &str) -> Result<()> {
    const ACTION: &str = "enabling its events";
    let events = session.rows(ACTION, query).await?;
    if events.is_empty() {
        return Ok(());
    }
    let listed = read_list(session, ACTION, STILL_DISABLED).await?;
    let (disabled, enabled): (Rows, Rows) =
        events.into_iter().partition(|event| listed.iter().any(|key| event.starts_with(key)));
    alter_all(session, ACTION, enabled, "ENABLE").await?;
    if disabled.is_empty() {
        return Ok(());
    }
    alter_all(session, ACTION, disabled, "DISABLE").await?;
    update_list(session).await
}

/// Runs a query of the list of disabled events, which may not exist.
async fn read_list(session: &mut Session, action: &str, query: &str) -> Result<Rows> {
    if session.scalar(action, HAS_LIST).await? == "0" {
        return Ok(vec![]);
    }
    session.rows(action, query).await
}

/// Updates the list of disabled events on a writable primary. In a multi-primary cluster, each event
/// keeps its state on the node that owns it.
pub(super) async fn record_disabled(node: &Node) -> Result<()> {
    if node.plan.peers.is_some() {
        return Ok(());
    }
    let mut session = admin_session(node).await?;
    if session.scalar("reading its role", "SELECT @@GLOBAL.read_only").await? != "0" {
        return Ok(());
    }
    // A node that was just promoted still needs the list to disable its recurring events.
    let pending = format!(
        "{STILL_DISABLED} WHERE e.STATUS NOT IN ('ENABLED', 'DISABLED') AND e.EXECUTE_AT IS NULL"
    );
    if !read_list(&mut session, "reading its events", &pending).await?.is_empty() {
        return Ok(());
    }
    update_list(&mut session).await
}

/// Does the same as [`record_disabled`] before a switchover, which a failure must not prevent.
pub(super) async fn record_disabled_or_warn(node: &Node) {
    if let Err(e) = record_disabled(node).await {
        tracing::warn!(node = node.plan.name, "recently disabled events may be enabled: {e}");
    }
}

/// Writes the list, unless it is up to date.
async fn update_list(session: &mut Session) -> Result<()> {
    const ACTION: &str = "recording its disabled events";
    let disabled = session.rows(ACTION, SELECT_DISABLED).await?;
    if disabled == read_list(session, ACTION, LISTED).await? {
        return Ok(());
    }
    let fill = format!("INSERT INTO mysql.mainstay_disabled_events {SELECT_DISABLED}");
    let clear = "DELETE FROM mysql.mainstay_disabled_events";
    let statements = [CREATE_LIST, "BEGIN", clear, fill.as_str(), "COMMIT"].map(String::from);
    session.run_all(ACTION, &statements).await
}

/// Applies `change`, such as `ENABLE`, to events given as database, name, definer and collation.
pub(super) async fn alter_all(
    session: &mut Session,
    action: &str,
    events: Rows,
    change: &str,
) -> Result<()> {
    for row in events {
        let [Some(database), Some(name), Some(definer), collation] = row.as_slice() else {
            continue;
        };
        // An event compares texts by the collation of the session that last altered it.
        let event_collation = collation
            .as_deref()
            .filter(|name| name.starts_with("utf8mb4"))
            .map_or("@@collation_connection".into(), literal);
        let set_collation = format!(
            "SET @mainstay_collation = @@collation_connection, collation_connection = {event_collation}"
        );
        session
            .run_all(
                action,
                &[
                    set_collation,
                    alter_statement(database, name, definer, change),
                    "SET collation_connection = @mainstay_collation".into(),
                ],
            )
            .await?;
    }
    Ok(())
}

/// Builds the `ALTER EVENT`. It names the definer, which would otherwise become Mainstay's user. A
/// user name may contain `@`, but a host cannot.
fn alter_statement(database: &str, name: &str, definer: &str, change: &str) -> String {
    let (user, host) = definer.rsplit_once('@').unwrap_or((definer, "%"));
    format!(
        "ALTER DEFINER = {}@{} EVENT {}.{} {change}",
        literal(user),
        literal(host),
        ident(database),
        ident(name)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_keeps_its_definer() {
        let expected = "ALTER DEFINER = 'o''dd@name'@'%' EVENT `shop`.`a``b` ENABLE";
        assert_eq!(alter_statement("shop", "a`b", "o'dd@name@%", "ENABLE"), expected);
    }
}
