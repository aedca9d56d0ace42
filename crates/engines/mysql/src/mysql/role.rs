//! Stores a node's role as for MariaDB: in an SQL file that the server runs before it accepts
//! connections.
//!
//! A replica that was once a primary, or followed another primary, may have transactions that its
//! new primary lacks, and the server does not check that. So replication starts only after both
//! GTID sets were compared. Until then, the file configures the primary but leaves out
//! `START REPLICA`.

use super::{
    accounts::bootstrap_statements,
    clone, group_config,
    status::{replica_status, source_address},
};
use crate::{
    connect::{Session, admin_session, literal, peer_session_at},
    names::REPLICATION,
    role::{FIRST_START_MARKER, Role, is_replica, memory_tables, read, write_text},
};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
};
use mainstay_model::{Error, ErrorCode};
use std::{net::IpAddr, path::Path};

const START_REPLICA: &str = "START REPLICA";
const RESET_REPLICA: &str = "RESET REPLICA ALL";
const ACCEPT_WRITES: &str = "SET GLOBAL read_only = OFF";

/// Returns the statements that give a server this role. For a replica, `START REPLICA` must stay
/// the last one, because [`write_pending_replica_role`] cuts that off.
fn role_statements(role: &Role<'_>) -> Vec<String> {
    match role {
        Role::Primary => vec![RESET_REPLICA.into(), ACCEPT_WRITES.into()],
        Role::ReplicaOf { address, port, password } => vec![
            format!(
                "CHANGE REPLICATION SOURCE TO SOURCE_HOST = {}, SOURCE_PORT = {port}, SOURCE_USER = {}, SOURCE_PASSWORD = {}, \
                 SOURCE_AUTO_POSITION = 1, SOURCE_CONNECT_RETRY = 1, SOURCE_RETRY_COUNT = 1000000000, SOURCE_SSL = 1",
                literal(&address.to_string()),
                literal(REPLICATION),
                literal(password.reveal())
            ),
            START_REPLICA.into(),
        ],
    }
}

/// Writes the role file. `marker` is a comment line that precedes the statements, or empty.
async fn write_file(
    node: &Node,
    data: &Path,
    role: &Role<'_>,
    marker: &str,
    statements: &[String],
) -> Result<()> {
    let head = format!("{}\n{marker}", role.first_line());
    let text = match node.plan.peers {
        Some(_) => {
            render(head, member_statements(statements))
                + &format!("{};\n", group_config::recovery_login(node))
        }
        None => render(head, statements.iter()),
    };
    write_text(node, data, text).await
}

fn render<'a>(head: String, statements: impl Iterator<Item = &'a String>) -> String {
    statements.fold(head, |text, statement| text + statement + ";\n")
}

/// Leaves out the statement that allows writes, because group replication allows them once a member
/// has joined. A server that cannot join returns to its earlier `read_only` value, and writes that
/// it then accepted would be on no other node.
fn member_statements(statements: &[String]) -> impl Iterator<Item = &String> {
    statements.iter().filter(|statement| *statement != ACCEPT_WRITES)
}

/// Writes the role file for data whose history is known to match. A group member keeps its relay
/// log, which has the transactions that it received but has not applied.
pub(super) async fn write_role(node: &Node, data: &Path, role: &Role<'_>) -> Result<()> {
    let mut statements = role_statements(role);
    if node.plan.peers.is_some() {
        statements.retain(|statement| statement != RESET_REPLICA);
    }
    write_file(node, data, role, "", &statements).await
}

/// Writes the role file for a clone of a group member. The clone lacks that member's relay log, so
/// replication is reset.
pub(super) async fn write_cloned_member(node: &Node, data: &Path) -> Result<()> {
    write_file(
        node,
        data,
        &Role::Primary,
        &format!("{FIRST_START_MARKER}\n"),
        &role_statements(&Role::Primary),
    )
    .await
}

/// Writes the role file of a new primary. It creates the accounts, which `mysqld --initialize`
/// cannot do.
pub(super) async fn write_new_primary(node: &Node, data: &Path) -> Result<()> {
    let mut statements = bootstrap_statements(node);
    statements.extend(role_statements(&Role::Primary));
    write_file(node, data, &Role::Primary, &format!("{FIRST_START_MARKER}\n"), &statements).await
}

/// Writes a replica's role file without `START REPLICA`, which is added once the GTID sets were
/// compared. A file that already follows this primary stays as it is.
pub(super) async fn write_pending_replica_role(
    node: &Node,
    data: &Path,
    role: &Role<'_>,
) -> Result<()> {
    let statements = role_statements(role);
    let old_text = read(data).await.unwrap_or_default();
    if statements.iter().all(|s| old_text.contains(s.as_str())) {
        return Ok(());
    }
    write_file(node, data, role, "", &statements[..statements.len() - 1]).await
}

/// Writes the role file and applies the role to the running server. If the server refuses, the old
/// file is put back.
pub(super) async fn apply_role(
    node: &Node,
    session: &mut Session,
    action: &str,
    role: &Role<'_>,
) -> Result<()> {
    let old_text = read(&node.paths.data).await?;
    write_role(node, &node.paths.data, role).await?;
    if matches!(role, Role::ReplicaOf { .. }) {
        crate::semi_sync::switches::forget_primary(node, session).await?;
        memory_tables::before_following(node, session).await?;
    }
    let result = session.run_all(action, &role_statements(role)).await;
    if result.as_ref().is_err_and(|e| !e.is_transient()) {
        // After a transient error the server may have the new role, so the new file stays then.
        write_text(node, &node.paths.data, old_text).await?;
    }
    result
}

/// Makes a replica use the current replication password. If its GTID set was not compared yet,
/// replication still does not start.
pub(super) async fn update_replication_password(
    node: &Node,
    session: &mut Session,
    address: IpAddr,
    port: u16,
) -> Result<()> {
    let role = replica_of(node, address, port);
    if !read(&node.paths.data).await?.contains(START_REPLICA) {
        return write_pending_replica_role(node, &node.paths.data, &role).await;
    }
    session.run("stopping replication", "STOP REPLICA").await?;
    apply_role(node, session, "changing the login of replication", &role).await
}

/// Removes the statements of the first start from the role file. A replica that has not started to
/// replicate is compared with its primary, and then starts.
pub(super) async fn after_start(node: &Node) -> Result<()> {
    if node.exposure == Exposure::Isolated {
        return Ok(());
    }
    let data = &node.paths.data;
    clone::remove_leftovers(node).await?;
    let text = read(data).await?;
    if text.contains(FIRST_START_MARKER) {
        return write_role(node, data, &Role::Primary).await;
    }
    if is_replica(data) != Some(true) || text.contains(START_REPLICA) {
        return Ok(());
    }
    let mut session = admin_session(node).await?;
    let Some((address, port)) =
        replica_status(&mut session).await?.as_ref().and_then(source_address)
    else {
        return Ok(());
    };
    match require_no_errant_transactions(node, &mut session, address, port).await {
        Ok(()) => {
            apply_role(
                node,
                &mut session,
                "following its primary",
                &replica_of(node, address, port),
            )
            .await
        }
        // The probe reports that the node does not replicate, and what to do.
        Err(e) => {
            tracing::warn!(node = node.plan.name, "replication does not start: {e}");
            Ok(())
        }
    }
}

pub(super) fn replica_of(node: &Node, address: IpAddr, port: u16) -> Role<'_> {
    Role::ReplicaOf { address, port, password: &node.plan.accounts.replication }
}

/// Fails if the node has errant transactions, which its primary lacks.
pub(super) async fn require_no_errant_transactions(
    node: &Node,
    session: &mut Session,
    address: IpAddr,
    port: u16,
) -> Result<()> {
    const ACTION: &str = "comparing histories";
    let executed = session.scalar(ACTION, "SELECT @@GLOBAL.gtid_executed").await?;
    let mut primary = peer_session_at(node, &format!("{address}:{port}"), address, port).await?;
    let errant = primary
        .scalar(
            ACTION,
            &format!("SELECT GTID_SUBTRACT({}, @@GLOBAL.gtid_executed)", literal(&executed)),
        )
        .await?;
    if errant.is_empty() {
        return Ok(());
    }
    let errant: String = errant.split_whitespace().collect();
    let message = format!("{} has writes that its primary lacks ({errant})", node.plan.name);
    Err(Error::conflict(ErrorCode::OtherHistory, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::Secret;

    #[test]
    fn a_replica_starts_to_follow_last() {
        let password = Secret::new("a'b");
        let statements = role_statements(&Role::ReplicaOf {
            address: "127.64.0.1".parse().unwrap(),
            port: 3306,
            password: &password,
        });
        assert!(statements[0].contains("SOURCE_HOST = '127.64.0.1'"));
        assert!(statements[0].contains("SOURCE_PASSWORD = 'a''b'"));
        assert_eq!(statements.last().map(String::as_str), Some(START_REPLICA));
        assert!(!role_statements(&Role::Primary).iter().any(|s| s.contains(START_REPLICA)));
    }

    #[test]
    fn a_node_without_its_group_accepts_no_writes() {
        let statements = role_statements(&Role::Primary);
        assert!(render(String::new(), statements.iter()).contains("read_only = OFF"));
        assert_eq!(
            render("-- primary\n".into(), member_statements(&statements)),
            "-- primary\nRESET REPLICA ALL;\n"
        );
    }
}
