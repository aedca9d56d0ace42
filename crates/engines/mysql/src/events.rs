//! Re-enables scheduled events. A replica marks replicated events as disabled, so a node that
//! becomes primary, by promotion or from a replica's backup, must enable them again.

use crate::connect::{Rows, Session, ident, literal};
use mainstay_drivers::Result;

/// Selects the events that MariaDB disabled on a replica. A one-time event whose time has passed is
/// left out, because it would run again.
const DISABLED_ON_REPLICA: &str = "SELECT db, name, definer, collation_connection FROM mysql.event
 WHERE status = 'SLAVESIDE_DISABLED' AND (execute_at IS NULL OR execute_at > UTC_TIMESTAMP())";

/// Enables the events that MariaDB disabled on a replica.
pub(super) async fn enable_replicated(session: &mut Session) -> Result<()> {
    enable_selected(session, DISABLED_ON_REPLICA).await
}

/// Enables the events that `query` selects, as database, name, definer and collation.
pub(super) async fn enable_selected(session: &mut Session, query: &str) -> Result<()> {
    const ACTION: &str = "enabling its events";
    let events = session.rows(ACTION, query).await?;
    alter_all(session, ACTION, events, "ENABLE").await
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
