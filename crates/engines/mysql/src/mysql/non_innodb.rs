//! Adds the tables of MyISAM, CSV, ARCHIVE and MERGE to a clone, which has only InnoDB's rows.
//!
//! Their files are copied under a lock that was taken before the clone fixed its consistency point,
//! so they are from that same point.

use super::status::replica_status;
use crate::{
    connect::{Session, admin_session, cells, ident, server_error, sql_error},
    semi_sync::status::is_applying,
};
use mainstay_drivers::{Result, engine::Node, files};
use mainstay_engine_support::chown_to_node_user;
use mainstay_model::{Error, ErrorCode};
use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{task::spawn_blocking, time::sleep};

const ACTION: &str = "locking its tables that are not InnoDB";

/// The other storage engines have no files with rows.
const TABLES: &str = "
SELECT TABLE_SCHEMA, TABLE_NAME, ENGINE FROM information_schema.TABLES
 WHERE TABLE_TYPE = 'BASE TABLE' AND ENGINE NOT IN ('InnoDB', 'MEMORY', 'BLACKHOLE', 'FEDERATED')
   AND TABLE_SCHEMA NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')";

const FILE_EXTENSIONS: [&str; 7] = ["MYD", "MYI", "MRG", "CSV", "CSM", "ARZ", "sdi"];

/// While a clone has this file, its first start creates the directories of databases, and empties
/// all MyISAM and CSV tables.
const FIXUP_MARKER: &str = "#clone/#status_fix";

/// The errors of a table whose files are missing or damaged.
const UNREADABLE_ERRORS: [u16; 8] = [29, 130, 144, 145, 1017, 1034, 1194, 1195];
/// A lock's timeout, and a deadlock.
const LOCK_ERRORS: [u16; 2] = [1205, 1213];
const LOCK_ATTEMPTS: usize = 30;
/// Queries queue behind a lock that is waited for, and get this much time between two attempts.
const LOCK_PAUSE: Duration = Duration::from_secs(3);

/// Whether the server has tables whose rows a clone lacks.
pub(super) async fn has_tables(session: &mut Session) -> Result<bool> {
    Ok(!session.rows("looking for tables that are not InnoDB", TABLES).await?.is_empty())
}

/// Returns the size of these tables' files in a data directory.
pub(super) async fn size(data: &Path) -> Result<u64> {
    let data = data.to_owned();
    let measure = move || -> io::Result<u64> {
        let mut bytes = 0;
        // A database or table may be dropped meanwhile.
        for directory in database_directories(&data)? {
            let paths = table_files(&data, &directory).unwrap_or_default();
            let found = paths.iter().filter_map(|path| files::metadata(data.join(path)).ok());
            bytes += found.map(|metadata| metadata.len()).sum::<u64>();
        }
        Ok(bytes)
    };
    Ok(spawn_blocking(measure).await.map_err(Error::internal)??)
}

/// Keeps all DDL and the writes to these tables waiting, until it is dropped.
pub(super) struct TableLock {
    session: Session,
}

impl TableLock {
    pub async fn take(server: &Node) -> Result<TableLock> {
        for _ in 0..LOCK_ATTEMPTS {
            let mut session = admin_session(server).await?.with_long_timeout();
            match lock_tables(&mut session).await {
                Ok(()) => return Ok(TableLock { session }),
                Err(e) if is_one_of(&e, &LOCK_ERRORS) => drop(session),
                Err(e) => return Err(sql_error(&server.plan.name, ACTION, &e)),
            }
            sleep(LOCK_PAUSE).await;
        }
        let message = format!(
            "node {}, {ACTION}: a session changes a table's definition or keeps such a table in \
             use; end that session, or try again later",
            server.plan.name
        );
        Err(Error::unavailable(ErrorCode::Locked, message))
    }

    /// Copies the tables of `server` into its finished `clone`, and releases the lock.
    pub async fn copy_tables(mut self, server: &Node, clone: &Path) -> Result<()> {
        let data = &server.paths.data;
        for directory in database_directories(data)? {
            server.put_dir(&clone.join(&directory)).await?;
            for path in table_files(data, &directory)? {
                let from = data.join(&path);
                let to = clone.join(&path);
                let copy = move || io::copy(&mut files::open(from)?, &mut files::create(to)?);
                let copied = spawn_blocking(copy).await.map_err(Error::internal)?;
                copied
                    .map_err(|e| Error::from(e).context(format!("copying {}", path.display())))?;
            }
        }
        // This fails if the session has ended, and the lock with it.
        self.session.run(ACTION, "UNLOCK TABLES; UNLOCK INSTANCE").await?;
        // Without the marker at this path, it is unknown what the first start would empty.
        files::remove_file(clone.join(FIXUP_MARKER))
            .map_err(|e| Error::from(e).context(format!("removing {FIXUP_MARKER} of the clone")))?;
        chown_to_node_user(server, clone).await
    }
}

/// Locks the tables, and makes the server write their files completely.
async fn lock_tables(session: &mut Session) -> sqlx::Result<()> {
    session.try_rows("LOCK INSTANCE FOR BACKUP").await?;
    let mut names = vec![];
    for row in session.try_rows(TABLES).await?.iter().map(cells) {
        let [Some(database), Some(table), Some(engine)] = row.as_slice() else { continue };
        // The rows of a MERGE table are in other tables, which need not exist.
        if engine.eq_ignore_ascii_case("MRG_MYISAM") {
            continue;
        }
        let name = format!("{}.{}", ident(database), ident(table));
        match session.try_rows(&format!("SELECT 1 FROM {name} LIMIT 0")).await {
            Ok(_) => names.push(name),
            // Nobody can write to this table, so its files are copied as they are.
            Err(e) if is_one_of(&e, &UNREADABLE_ERRORS) => {}
            Err(e) => return Err(e),
        }
    }
    if !names.is_empty() {
        session.try_rows(&format!("FLUSH TABLES {} WITH READ LOCK", names.join(", "))).await?;
    }
    Ok(())
}

fn is_one_of(e: &sqlx::Error, codes: &[u16]) -> bool {
    server_error(e).is_some_and(|(code, _)| codes.contains(&code))
}

/// Lists the names of the databases' directories. The server's other directories begin with `#`.
fn database_directories(data: &Path) -> io::Result<Vec<PathBuf>> {
    let mut names = vec![];
    for entry in files::read_dir(data)? {
        let entry = entry?;
        if files::is_dir(entry.path()) && !entry.file_name().to_string_lossy().starts_with('#') {
            names.push(entry.file_name().into());
        }
    }
    Ok(names)
}

/// Lists the files of these tables in a database's directory, by their paths below `data`.
fn table_files(data: &Path, directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = vec![];
    for entry in files::read_dir(data.join(directory))? {
        let path = directory.join(entry?.file_name());
        if path.extension().is_some_and(|found| FILE_EXTENSIONS.iter().any(|own| found == *own)) {
            paths.push(path);
        }
    }
    Ok(paths)
}

/// Makes a replica apply one transaction at a time, or several again. Does nothing on other nodes.
///
/// A clone waits for all transactions that are committing. With several workers, one of those may
/// wait for an earlier one that waits for the [`TableLock`], so the clone would never end.
pub(super) async fn set_serial_apply(server: &Node, is_serial: bool) -> Result<()> {
    let mut session = admin_session(server).await?.with_long_timeout();
    let status = replica_status(&mut session).await?;
    if server.plan.peers.is_some() || !status.as_ref().is_some_and(is_applying) {
        return Ok(());
    }
    let workers = if is_serial { "1" } else { "DEFAULT" };
    let statements = format!(
        "STOP REPLICA SQL_THREAD; SET GLOBAL replica_parallel_workers = {workers}; START REPLICA SQL_THREAD"
    );
    // In a task of its own, a cancelled backup cannot leave the replica stopped.
    let restart = async move { session.run("changing its workers", &statements).await };
    tokio::spawn(restart).await.map_err(Error::internal)?
}
