//! Runs `CLONE LOCAL`: the server copies its data into a new directory on its host while clients
//! keep working.
//!
//! A server runs one clone at a time and continues it after its client has gone, so an abandoned
//! clone is killed. A clone has only InnoDB's rows, so a server with tables of another on-disk
//! storage engine, such as MyISAM, is refused.

use crate::connect::{
    Session, admin_session, ident, literal, peer_session, server_error, sql_error,
};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    files,
    progress::Progress,
};
use mainstay_engine_support::{remove_dir, track_written_bytes};
use mainstay_model::{Error, ErrorCode, ErrorKind};
use std::{
    path::{Path, PathBuf},
    sync::LazyLock,
    time::Duration,
};
use tokio::{runtime::Handle, time::sleep};

/// The server's errors while DDL or another clone is running.
const BUSY_ERRORS: [u16; 2] = [3633, 3634];
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The space that a clone needs for logs, in addition to its tables.
const LOG_BYTES: u64 = 128 << 20;

const DATA_SIZE: &str =
    "SELECT CAST(SUM(FILE_SIZE) AS UNSIGNED) FROM information_schema.INNODB_TABLESPACES";

/// Selects the tables whose rows a clone would lack. MEMORY tables do not count, because a restart
/// empties them too.
const NON_INNODB_TABLES: &str =
    "SELECT TABLE_SCHEMA, TABLE_NAME, ENGINE FROM information_schema.TABLES
 WHERE TABLE_TYPE = 'BASE TABLE' AND ENGINE NOT IN ('InnoDB', 'MEMORY', 'BLACKHOLE', 'FEDERATED')
   AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')
 ORDER BY TABLE_SCHEMA, TABLE_NAME";
/// The most tables that an error lists.
const MAX_LISTED_TABLES: usize = 10;

const SCRATCH_PREFIX: &str = "backup.";
/// The prefix of this process's scratch directories. Any other is a leftover of an earlier process.
static PROCESS_PREFIX: LazyLock<String> =
    LazyLock::new(|| format!("{SCRATCH_PREFIX}{:08x}.", rand::random::<u32>()));

/// Returns a new path in a node's directory for a temporary clone.
pub(super) fn scratch_path(root: &Path) -> PathBuf {
    root.join(format!("{}{:08x}", *PROCESS_PREFIX, rand::random::<u32>()))
}

/// Deletes the temporary clones that earlier processes of Mainstay have left in the node's
/// directory.
pub(super) async fn remove_leftovers(node: &Node) -> Result<()> {
    for entry in files::read_dir(&node.paths.root)?.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with(SCRATCH_PREFIX) && !name.starts_with(PROCESS_PREFIX.as_str()) {
            remove_dir(&entry.path()).await?;
        }
    }
    Ok(())
}

/// The server that is cloned: the node itself, or another node on this host.
#[derive(Clone)]
pub(super) enum CloneSource {
    Itself,
    Upstream(ClusterPeer),
}

impl CloneSource {
    async fn session(&self, node: &Node) -> Result<Session> {
        match self {
            CloneSource::Itself => admin_session(node).await,
            CloneSource::Upstream(upstream) => peer_session(node, upstream).await,
        }
    }

    fn name<'a>(&'a self, node: &'a Node) -> &'a str {
        match self {
            CloneSource::Itself => &node.plan.name,
            CloneSource::Upstream(upstream) => &upstream.name,
        }
    }
}

/// Clones `source` into `destination`, which is replaced if it exists. Its parent must belong to
/// the servers' OS user.
pub(super) async fn clone_to(
    node: &Node,
    source: &CloneSource,
    destination: &Path,
    progress: &Progress,
) -> Result<()> {
    let mut session = source.session(node).await?.with_long_timeout();
    require_only_innodb(&mut session).await?;
    let size =
        session.scalar("reading the size of its data", DATA_SIZE).await?.parse().unwrap_or(0);
    require_free_space(node, source.name(node), size).await?;
    progress.set_total(size);
    tokio::select! {
        copied = run_clone(node, source, &mut session, destination) => copied?,
        () = track_written_bytes(destination, progress) => {
            return Err(Error::failed(ErrorCode::Cancelled, format!("copying the data of {} was cancelled", source.name(node))));
        }
    }
    // Such a table may have been created during the clone.
    require_only_innodb(&mut session).await
}

/// Runs the statement, and retries it while the server is busy.
async fn run_clone(
    node: &Node,
    source: &CloneSource,
    session: &mut Session,
    destination: &Path,
) -> Result<()> {
    const ACTION: &str = "copying its data";
    let id = session.scalar(ACTION, "SELECT CONNECTION_ID()").await?;
    let mut running = RunningClone {
        node: node.clone(),
        source: source.clone(),
        id,
        handle: Handle::current(),
        has_ended: false,
    };
    let statement =
        format!("CLONE LOCAL DATA DIRECTORY = {}", literal(&destination.to_string_lossy()));
    loop {
        remove_dir(destination).await?;
        match session.try_rows(&statement).await {
            Err(e) if server_error(&e).is_some_and(|(code, _)| BUSY_ERRORS.contains(&code)) => {
                sleep(POLL_INTERVAL).await
            }
            result => {
                running.has_ended = true;
                return result.map(drop).map_err(|e| sql_error(source.name(node), ACTION, &e));
            }
        }
    }
}

/// Kills the clone if it is dropped before the clone has ended.
struct RunningClone {
    node: Node,
    source: CloneSource,
    /// The connection ID of the session that runs the clone.
    id: String,
    handle: Handle,
    has_ended: bool,
}

impl Drop for RunningClone {
    fn drop(&mut self) {
        if self.has_ended {
            return;
        }
        let node = self.node.clone();
        let source = self.source.clone();
        let kill = format!("KILL {}", self.id);
        self.handle.spawn(async move {
            // If the server has stopped, the clone has ended too.
            if let Ok(mut session) = source.session(&node).await {
                let _ = session.run("ending a copy of its data", &kill).await;
            }
        });
    }
}

/// Fails if a clone would lack the rows of a table.
async fn require_only_innodb(session: &mut Session) -> Result<()> {
    let rows = session.rows("looking for tables that are not InnoDB's", NON_INNODB_TABLES).await?;
    let tables: Vec<[String; 3]> = rows
        .into_iter()
        .filter_map(|row| {
            row.into_iter().map(Option::unwrap_or_default).collect::<Vec<_>>().try_into().ok()
        })
        .collect();
    if tables.is_empty() { Ok(()) } else { Err(not_innodb_error(&tables)) }
}

/// Builds the error that names these tables (database, name and engine) and the statements that
/// convert them.
fn not_innodb_error(tables: &[[String; 3]]) -> Error {
    let names: Vec<_> = tables
        .iter()
        .take(MAX_LISTED_TABLES)
        .map(|[database, name, engine]| format!("{database}.{name} ({engine})"))
        .collect();
    let convert = tables.iter().take(MAX_LISTED_TABLES).map(|[database, name, _]| {
        format!("ALTER TABLE {}.{} ENGINE = InnoDB;", ident(database), ident(name))
    });
    let more = if tables.len() > MAX_LISTED_TABLES {
        format!(" and {} more", tables.len() - MAX_LISTED_TABLES)
    } else {
        String::new()
    };
    let message = format!(
        "backups and replicas of MySQL have InnoDB tables only, and would lack {}{more}",
        names.join(", ")
    );
    Error::conflict(
        ErrorCode::NotInnodb,
        format!("{message}; convert them: {}", convert.collect::<Vec<_>>().join(" ")),
    )
}

/// Fails unless the node's disk has room for a clone of `size` bytes, with a tenth more and its
/// logs. `name` is the node that is cloned.
async fn require_free_space(node: &Node, name: &str, size: u64) -> Result<()> {
    let needed = size.saturating_add(size / 10).saturating_add(LOG_BYTES);
    let free = node.runtime.host_resources(&node.paths.root).await?.disk_free_bytes;
    if free >= needed {
        return Ok(());
    }
    let mib = |bytes: u64| bytes.div_ceil(1 << 20);
    let message = format!(
        "the data of {name} is first copied on this host, which needs {} MiB, but {} has only {} MiB free; free {} MiB there",
        mib(needed),
        node.paths.root.display(),
        free >> 20,
        mib(needed - free)
    );
    Err(Error::new(ErrorKind::NoSpace, ErrorCode::NoSpace, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_that_would_be_missing_are_named_with_what_converts_them() {
        let table = |name: &str| ["shop".to_string(), name.to_string(), "MyISAM".to_string()];
        let error = not_innodb_error(&[table("a"), table("b`c")]);
        assert!(
            error.message.contains("would lack shop.a (MyISAM), shop.b`c (MyISAM);"),
            "{error:?}"
        );
        assert!(error.message.ends_with(
            "ALTER TABLE `shop`.`a` ENGINE = InnoDB; ALTER TABLE `shop`.`b``c` ENGINE = InnoDB;"
        ));
        let many: Vec<_> = (0..12).map(|n| table(&n.to_string())).collect();
        assert!(not_innodb_error(&many).message.contains(" and 2 more; convert"));
    }
}
