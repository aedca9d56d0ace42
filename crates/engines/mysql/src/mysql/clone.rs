//! Runs `CLONE LOCAL`: the server copies its data into a new directory on its host while clients
//! keep working.
//!
//! A server runs one clone at a time and continues it after its client has gone, so an abandoned
//! clone is killed. The server copies only InnoDB's rows, and [`non_innodb`] adds the others.

use super::non_innodb::{self, TableLock};
use crate::connect::{Session, admin_session, literal, peer_session, server_error, sql_error};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Exposure, Node},
    files,
    progress::Progress,
};
use mainstay_engine_support::{remove_dir, track_written_bytes};
use mainstay_model::{Error, ErrorCode, ErrorKind};
use std::{
    path::{Path, PathBuf},
    pin::pin,
    sync::LazyLock,
    time::Duration,
};
use tokio::{
    runtime::Handle,
    time::{Instant, sleep},
};

const ACTION: &str = "copying its data";
/// The server's errors while DDL or another clone is running.
const BUSY_ERRORS: [u16; 2] = [3633, 3634];
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The space that a clone needs for logs, in addition to its tables.
const LOG_BYTES: u64 = 128 << 20;

const DATA_SIZE: &str =
    "SELECT CAST(SUM(FILE_SIZE) AS UNSIGNED) FROM information_schema.INNODB_TABLESPACES";

/// Tables that are not InnoDB are locked when a clone has this many bytes left to copy, or needs
/// [`LOCKED_TIME`] for the rest.
const LOCKED_BYTES: u64 = 128 << 20;
const LOCKED_TIME: Duration = Duration::from_secs(3);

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

    /// Returns the source as a node, for its files and for a login on its socket. `session` is a
    /// session of the source.
    async fn as_node(&self, node: &Node, session: &mut Session) -> Result<Node> {
        const ACTION: &str = "looking for its data";
        let mut server = node.clone();
        let CloneSource::Upstream(upstream) = self else { return Ok(server) };
        let socket = PathBuf::from(session.scalar(ACTION, "SELECT @@socket").await?);
        let data = PathBuf::from(session.scalar(ACTION, "SELECT @@datadir").await?);
        server.plan.name = upstream.name.clone();
        server.exposure = Exposure::Served;
        server.paths.sockets = socket.with_file_name("");
        // The server must not be able to name the files of another node.
        server.paths.root = node.paths.root.with_file_name(upstream.node.as_str());
        server.paths.data = server.paths.root.join(data.file_name().unwrap_or_default());
        Ok(server)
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
    let server = source.as_node(node, &mut session).await?;
    let innodb_bytes: u64 =
        session.scalar("reading the size of its data", DATA_SIZE).await?.parse().unwrap_or(0);
    let size = innodb_bytes + non_innodb::size(&server.paths.data).await?;
    require_free_space(node, source.name(node), size).await?;
    progress.set_total(size);
    let job = CloneJob { node, source, server, destination, innodb_bytes, progress };
    tokio::select! {
        copied = job.copy_all_tables(&mut session) => copied,
        () = track_written_bytes(destination, progress) => {
            Err(Error::failed(ErrorCode::Cancelled, format!("copying the data of {} was cancelled", source.name(node))))
        }
    }
}

struct CloneJob<'a> {
    node: &'a Node,
    source: &'a CloneSource,
    /// The source, as a node.
    server: Node,
    destination: &'a Path,
    innodb_bytes: u64,
    progress: &'a Progress,
}

impl CloneJob<'_> {
    async fn copy_all_tables(&self, session: &mut Session) -> Result<()> {
        if !non_innodb::has_tables(session).await? {
            run_clone(self.node, self.source, session, self.destination).await?;
            // Such a table may have been created during the clone.
            if !non_innodb::has_tables(session).await? {
                return Ok(());
            }
        }
        non_innodb::set_serial_apply(&self.server, true).await?;
        let copied = self.copy_with_lock(session).await;
        let reset = non_innodb::set_serial_apply(&self.server, false).await;
        copied.and(reset)
    }

    /// Clones the server, and adds its tables that are not InnoDB. These are locked as late as
    /// possible. If that was too late, the clone is repeated with the lock from its start.
    async fn copy_with_lock(&self, session: &mut Session) -> Result<()> {
        let lock = match self.clone_with_late_lock(session).await? {
            Some(lock) => lock,
            None => {
                let lock = TableLock::take(&self.server).await?;
                run_clone(self.node, self.source, session, self.destination).await?;
                lock
            }
        };
        lock.copy_tables(&self.server, self.destination).await
    }

    /// Clones the server, and takes the lock shortly before the end. Returns the lock if the clone
    /// fixed its consistency point under it. With `None`, the caller must clone under a lock from
    /// the start: the lock came too late, the data is small, or the server reports no progress.
    async fn clone_with_late_lock(&self, session: &mut Session) -> Result<Option<TableLock>> {
        let reports_stage = session.scalar(ACTION, "SELECT @@performance_schema").await? == "1";
        if !reports_stage || self.innodb_bytes <= LOCKED_BYTES {
            return Ok(None);
        }
        let id = session.scalar(ACTION, "SELECT CONNECTION_ID()").await?;
        let mut clone = pin!(run_clone(self.node, self.source, session, self.destination));
        let lock = tokio::select! {
            cloned = &mut clone => return cloned.map(|()| None),
            lock = self.lock_near_end(&id) => lock?,
        };
        clone.await.map(|()| lock)
    }

    /// Takes the lock shortly before the clone of the session `id` has copied its files. Returns
    /// `None` if it had copied them by then, as it may have fixed its consistency point.
    async fn lock_near_end(&self, id: &str) -> Result<Option<TableLock>> {
        let started = Instant::now();
        loop {
            sleep(POLL_INTERVAL / 5).await;
            let done = self.progress.sample().done;
            let bytes_per_second = done as f64 / started.elapsed().as_secs_f64();
            let last_bytes = (bytes_per_second * LOCKED_TIME.as_secs_f64()) as u64;
            if self.innodb_bytes.saturating_sub(done) <= last_bytes.max(LOCKED_BYTES) {
                break;
            }
        }
        let lock = TableLock::take(&self.server).await?;
        let copies_files = format!(
            "SELECT COUNT(*) FROM performance_schema.clone_status s, performance_schema.clone_progress p
              WHERE s.PID = {id} AND p.STAGE = 'FILE COPY' AND p.STATE = 'In Progress'"
        );
        let mut session = admin_session(&self.server).await?;
        let is_in_time = session.scalar(ACTION, &copies_files).await? == "1";
        Ok(is_in_time.then_some(lock))
    }
}

/// Runs the statement, and retries it while the server is busy.
async fn run_clone(
    node: &Node,
    source: &CloneSource,
    session: &mut Session,
    destination: &Path,
) -> Result<()> {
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
