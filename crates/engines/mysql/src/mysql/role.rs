//! Stores a node's role as for MariaDB: in an SQL file that the server runs before it accepts
//! connections.
//!
//! A replica that was once a primary, or followed another primary, may have transactions that its
//! new primary lacks, and the server does not check that. So replication starts only after both
//! GTID sets were compared. Until then, the file configures the primary but leaves out
//! `START REPLICA`.

use super::{
    accounts::first_statements,
    clone, group_config,
    status::{source, status},
};
use crate::{
    connect::{Session, admin, literal, peer_at},
    names::REPLICATION,
    role::{FIRST, Role, is_replica, put, read},
};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
};
use mainstay_model::{Error, ErrorCode};
use std::{net::IpAddr, path::Path};

const START: &str = "START REPLICA";
const FORGET: &str = "RESET REPLICA ALL";
const ACCEPT_WRITES: &str = "SET GLOBAL read_only = OFF";

fn statements(role: &Role<'_>) -> Vec<String> {
    match role {
        Role::Primary => vec![FORGET.into(), ACCEPT_WRITES.into()],
        Role::ReplicaOf { address, port, password } => vec![
            format!(
                "CHANGE REPLICATION SOURCE TO SOURCE_HOST = {}, SOURCE_PORT = {port}, SOURCE_USER = {}, SOURCE_PASSWORD = {}, \
                 SOURCE_AUTO_POSITION = 1, SOURCE_CONNECT_RETRY = 1, SOURCE_RETRY_COUNT = 1000000000, SOURCE_SSL = 1",
                literal(&address.to_string()),
                literal(REPLICATION),
                literal(password.reveal())
            ),
            START.into(),
        ],
    }
}

/// Writes the role file. `marker` is a comment line that precedes the statements, or empty.
async fn write(
    node: &Node,
    data: &Path,
    role: &Role<'_>,
    head: &str,
    statements: &[String],
) -> Result<()> {
    let head = format!("{}\n{head}", role.first_line());
    let text = match node.plan.peers {
        Some(_) => {
            written(head, of_member(statements)) + &format!("{};\n", group_config::login(node))
        }
        None => written(head, statements.iter()),
    };
    put(node, data, text).await
}

fn written<'a>(head: String, statements: impl Iterator<Item = &'a String>) -> String {
    statements.fold(head, |all, s| all + s + ";\n")
}

/// Leaves out the statement that allows writes, because the group does that for a member. A server
/// that cannot join returns to its earlier state, and writes that it accepted then would be on no
/// other node.
fn of_member(statements: &[String]) -> impl Iterator<Item = &String> {
    statements.iter().filter(|statement| *statement != ACCEPT_WRITES)
}

/// Writes the role file for data whose history is known to match. A group member keeps its relay
/// log, which has the transactions that it received but has not applied.
pub(super) async fn settle(node: &Node, data: &Path, role: &Role<'_>) -> Result<()> {
    let mut all = statements(role);
    if node.plan.peers.is_some() {
        all.retain(|statement| statement != FORGET);
    }
    write(node, data, role, "", &all).await
}

/// Writes the role file for a clone of a group member. The clone lacks that member's relay log, so
/// replication is reset.
pub(super) async fn copied(node: &Node, data: &Path) -> Result<()> {
    write(node, data, &Role::Primary, &format!("{FIRST}\n"), &statements(&Role::Primary)).await
}

/// Writes the role file of a new primary. It creates the accounts, which `mysqld --initialize`
/// cannot do.
pub(super) async fn first(node: &Node, data: &Path) -> Result<()> {
    let mut all = first_statements(node);
    all.extend(statements(&Role::Primary));
    write(node, data, &Role::Primary, &format!("{FIRST}\n"), &all).await
}

/// Writes a replica's role file without `START REPLICA`, which is added once the GTID sets were
/// compared. A file that already follows this primary stays as it is.
pub(super) async fn follow_later(node: &Node, data: &Path, role: &Role<'_>) -> Result<()> {
    let all = statements(role);
    let former = read(data).await.unwrap_or_default();
    if all.iter().all(|s| former.contains(s.as_str())) {
        return Ok(());
    }
    write(node, data, role, "", &all[..all.len() - 1]).await
}

/// Writes the role file and applies the role to the running server. If the server refuses, the old
/// file is put back.
pub(super) async fn take(
    node: &Node,
    session: &mut Session,
    doing: &str,
    role: &Role<'_>,
) -> Result<()> {
    let former = read(&node.paths.data).await?;
    settle(node, &node.paths.data, role).await?;
    let done = session.run_all(doing, &statements(role)).await;
    if done.as_ref().is_err_and(|e| !e.is_transient()) {
        // After a transient error the server may have the new role, so the new file stays then.
        put(node, &node.paths.data, former).await?;
    }
    done
}

/// Makes a replica use the current replication password. If its GTID set was not compared yet,
/// replication still does not start.
pub(super) async fn log_in_anew(
    node: &Node,
    session: &mut Session,
    address: IpAddr,
    port: u16,
) -> Result<()> {
    let role = replica_of(node, address, port);
    if !read(&node.paths.data).await?.contains(START) {
        return follow_later(node, &node.paths.data, &role).await;
    }
    session.run("stopping replication", "STOP REPLICA").await?;
    take(node, session, "changing the login of replication", &role).await
}

/// Removes the statements of the first start from the role file. A replica that has not started to
/// replicate is compared with its primary, and then starts.
pub(super) async fn started(node: &Node) -> Result<()> {
    if node.exposure == Exposure::Isolated {
        return Ok(());
    }
    let data = &node.paths.data;
    clone::remove_left_behind(node).await?;
    let written = read(data).await?;
    if written.contains(FIRST) {
        return settle(node, data, &Role::Primary).await;
    }
    if is_replica(data) != Some(true) || written.contains(START) {
        return Ok(());
    }
    let mut session = admin(node).await?;
    let Some((address, port)) = status(&mut session).await?.as_ref().and_then(source) else {
        return Ok(());
    };
    match refuse_other_history(node, &mut session, address, port).await {
        Ok(()) => {
            take(node, &mut session, "following its primary", &replica_of(node, address, port))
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
pub(super) async fn refuse_other_history(
    node: &Node,
    session: &mut Session,
    address: IpAddr,
    port: u16,
) -> Result<()> {
    const DOING: &str = "comparing histories";
    let own = session.one(DOING, "SELECT @@GLOBAL.gtid_executed").await?;
    let mut primary = peer_at(node, &format!("{address}:{port}"), address, port).await?;
    let more = primary
        .one(DOING, &format!("SELECT GTID_SUBTRACT({}, @@GLOBAL.gtid_executed)", literal(&own)))
        .await?;
    if more.is_empty() {
        return Ok(());
    }
    let more: String = more.split_whitespace().collect();
    let sentence = format!("{} has writes that its primary lacks ({more})", node.plan.name);
    Err(Error::conflict(ErrorCode::OtherHistory, sentence))
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::Secret;

    #[test]
    fn a_replica_starts_to_follow_last() {
        let password = Secret::new("a'b");
        let all = statements(&Role::ReplicaOf {
            address: "127.64.0.1".parse().unwrap(),
            port: 3306,
            password: &password,
        });
        assert!(all[0].contains("SOURCE_HOST = '127.64.0.1'"));
        assert!(all[0].contains("SOURCE_PASSWORD = 'a''b'"));
        assert_eq!(all.last().map(String::as_str), Some(START));
        assert!(!statements(&Role::Primary).iter().any(|s| s.contains(START)));
    }

    #[test]
    fn a_node_without_its_group_accepts_no_writes() {
        let all = statements(&Role::Primary);
        assert!(written(String::new(), all.iter()).contains("read_only = OFF"));
        assert_eq!(
            written("-- primary\n".into(), of_member(&all)),
            "-- primary\nRESET REPLICA ALL;\n"
        );
    }
}
