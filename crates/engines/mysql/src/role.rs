//! Stores a node's role in its data directory, as an SQL file that the server runs before it
//! accepts connections. The server does not start without the file, and is read-only unless the
//! file makes it writable. So a node that lost its data does not start empty, and a replica is
//! never writable, not even briefly.

pub(super) mod memory_tables;

use crate::{
    connect::{Session, literal},
    gtid,
    names::REPLICATION,
};
use mainstay_drivers::{
    Result,
    engine::Node,
    files::{self, unblocked},
    runtime::FileSpec,
    wait::Wait,
};
use mainstay_model::{Error, ErrorCode, Secret};
use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

const REPLICA_MARKER: &str = "-- replica";
/// Marks a role file of MySQL until the first start is complete.
pub(super) const FIRST_START_MARKER: &str = "-- first start";
const ACCEPT_WRITES: &str = "SET GLOBAL read_only = OFF";

pub(super) enum Role<'a> {
    Primary,
    ReplicaOf { address: IpAddr, port: u16, password: &'a Secret },
}

/// The path of the role file in a data directory.
pub(super) fn role_file_path(data: &Path) -> PathBuf {
    data.join("mainstay-role.sql")
}

/// Returns a new, random server ID. It is at least 2, because 0 disables replication and 1 is the
/// server's default. No ID is used twice: see [`super::gtid`].
fn new_server_id() -> u32 {
    rand::random::<u32>().max(2)
}

impl Role<'_> {
    /// Returns the statements that give a running server this role.
    fn statements(&self) -> Vec<String> {
        let set_server_id = format!("SET GLOBAL server_id = {}", new_server_id());
        match self {
            Role::Primary => vec![
                "RESET SLAVE ALL".into(),
                set_server_id,
                "SET SESSION server_id = @@GLOBAL.server_id".into(),
                // This only writes a first transaction with the new server ID, so that the position
                // differs from that of the previous primary.
                "FLUSH USER_RESOURCES".into(),
                ACCEPT_WRITES.into(),
            ],
            Role::ReplicaOf { address, port, password } => vec![
                set_server_id,
                gtid::RESUME_AFTER_OWN_LOG.into(),
                format!(
                    "CHANGE MASTER TO MASTER_HOST = {}, MASTER_PORT = {port}, MASTER_USER = {}, MASTER_PASSWORD = {}, \
                     MASTER_USE_GTID = slave_pos, MASTER_CONNECT_RETRY = 1, MASTER_SSL = 0, MASTER_SSL_VERIFY_SERVER_CERT = 0",
                    literal(&address.to_string()),
                    literal(REPLICATION),
                    literal(password.reveal())
                ),
                "START SLAVE".into(),
            ],
        }
    }

    /// Returns the comment that begins the role file, from which [`is_replica`] reads the role.
    pub fn first_line(&self) -> &'static str {
        match self {
            Role::Primary => "-- primary",
            Role::ReplicaOf { .. } => REPLICA_MARKER,
        }
    }
}

/// Writes the role file in `data`, and returns the statements that give a running server the role.
pub(super) async fn write(node: &Node, data: &Path, role: &Role<'_>) -> Result<Vec<String>> {
    let statements = role.statements();
    let text = statements
        .iter()
        .fold(format!("{}\n", role.first_line()), |script, statement| script + statement + ";\n");
    write_text(node, data, text).await?;
    Ok(statements)
}

/// Locked while a role file is written, so that an edit cannot bring an earlier role back.
static WRITING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

pub(super) async fn write_text(node: &Node, data: &Path, text: String) -> Result<()> {
    let _lock = WRITING.lock().await;
    put_file(node, data, text).await
}

pub(super) fn require_primary(node: &Node) -> Result<()> {
    match is_replica(&node.paths.data) {
        Some(false) => Ok(()),
        _ => {
            let message = format!("{} is not a primary", node.plan.name);
            Err(Error::conflict(ErrorCode::NotAPrimary, message))
        }
    }
}

/// Replaces the statement that has `word` in a primary's role file. The new one runs just before
/// writes are allowed.
pub(super) async fn set_before_writes(
    node: &Node,
    word: &str,
    statement: Option<&str>,
) -> Result<()> {
    let _lock = WRITING.lock().await;
    require_primary(node)?;
    let old_text = read(&node.paths.data).await?;
    let mut text = String::new();
    for line in old_text.lines().filter(|line| !line.contains(word)) {
        if let Some(statement) = statement.filter(|_| line.starts_with(ACCEPT_WRITES)) {
            text += &format!("{statement};\n");
        }
        text += &format!("{line}\n");
    }
    if text == old_text { Ok(()) } else { put_file(node, &node.paths.data, text).await }
}

/// Returns a replica's role file with the script for its `MEMORY` tables, and any other unchanged.
fn with_start_script(node: &Node, text: String) -> String {
    let script = memory_tables::replica_script(node);
    match text.split_once('\n') {
        Some((REPLICA_MARKER, rest)) if !rest.contains(&script) => {
            format!("{REPLICA_MARKER}\n{script}{rest}")
        }
        _ => text,
    }
}

/// Adds the script for `MEMORY` tables to a replica's role file that an earlier version has written.
pub(super) async fn add_start_script(node: &Node) -> Result<()> {
    let _lock = WRITING.lock().await;
    let Ok(old_text) = read(&node.paths.data).await else { return Ok(()) };
    let text = with_start_script(node, old_text.clone());
    if text == old_text { Ok(()) } else { put_file(node, &node.paths.data, text).await }
}

async fn put_file(node: &Node, data: &Path, text: String) -> Result<()> {
    let text = with_start_script(node, text);
    let spec = FileSpec { path: role_file_path(data), content: text.into_bytes(), mode: 0o600 };
    node.put_files(vec![spec]).await
}

pub(super) async fn read(data: &Path) -> Result<String> {
    let path = role_file_path(data);
    unblocked::read_to_string(&path)
        .await
        .map_err(|e| Error::from(e).context(format!("reading {}", path.display())))
}

/// Writes the role file and applies the role to the running server. If the server refuses to become
/// a primary, the old file is put back. A replica's file always stays, so that the node never
/// starts writable again.
pub(super) async fn apply_role(
    node: &Node,
    session: &mut Session,
    action: &str,
    role: &Role<'_>,
) -> Result<()> {
    let old_text = read(&node.paths.data).await?;
    let statements = write(node, &node.paths.data, role).await?;
    if matches!(role, Role::ReplicaOf { .. }) {
        crate::semi_sync::switches::forget_primary(node, session).await?;
        memory_tables::before_following(node, session).await?;
    }
    let result = run_statements(session, action, &statements).await;
    if matches!(role, Role::Primary) && result.as_ref().is_err_and(|e| !e.is_transient()) {
        // After a transient error the server may have become a primary, so the new file stays then.
        write_text(node, &node.paths.data, old_text).await?;
    }
    result
}

/// Runs the role's statements, and kills all client sessions before writes are allowed. A session
/// keeps the server ID that it began with. If an older one could write, the binary log would
/// alternate between two IDs, and a copy taken then would report the promotion as its position.
async fn run_statements(session: &mut Session, action: &str, statements: &[String]) -> Result<()> {
    for statement in statements {
        if statement == ACCEPT_WRITES {
            wait_for_logins(session).await?;
            session.kill_clients().await?;
        }
        session.run(action, statement).await?;
    }
    Ok(())
}

/// Waits up to a second for the logins in progress, because their users are unknown until they end.
async fn wait_for_logins(session: &mut Session) -> Result<()> {
    const LOGGING_IN: &str =
        "FROM information_schema.PROCESSLIST WHERE USER = 'unauthenticated user'";
    let last_id = session
        .scalar("looking for clients", &format!("SELECT COALESCE(MAX(ID), 0) {LOGGING_IN}"))
        .await?;
    let count_pending = format!("SELECT COUNT(*) {LOGGING_IN} AND ID <= {last_id}");
    let mut wait = Wait::new(Duration::from_secs(1), Duration::from_millis(10));
    while last_id != "0" && session.scalar("looking for clients", &count_pending).await? != "0" {
        if !wait.tick().await {
            break;
        }
    }
    Ok(())
}

/// Whether the role file has this replication password.
pub(super) fn has_password(data: &Path, password: &Secret) -> bool {
    files::read_to_string(role_file_path(data))
        .is_ok_and(|text| text.contains(&literal(password.reveal())))
}

/// Whether the role file starts replication from this address, with the current password.
pub(super) fn follows(node: &Node, address: IpAddr) -> bool {
    let parts = [&address.to_string(), node.plan.accounts.replication.reveal()].map(literal);
    files::read_to_string(role_file_path(&node.paths.data))
        .is_ok_and(|text| text.contains("\nSTART ") && parts.iter().all(|part| text.contains(part)))
}

/// Whether the role file is a replica's. `None` if it cannot be read.
pub(super) fn is_replica(data: &Path) -> Option<bool> {
    files::read_to_string(role_file_path(data)).ok().map(|text| text.starts_with(REPLICA_MARKER))
}

/// Whether the data is new or copied from another node, and its first start is not complete.
/// Galera's state transfer deletes the file, and MySQL's file says so.
pub(super) fn is_first_start(data: &Path) -> bool {
    match files::read_to_string(role_file_path(data)) {
        Ok(text) => text.contains(FIRST_START_MARKER),
        Err(e) => e.kind() == std::io::ErrorKind::NotFound,
    }
}
