//! Takes a MariaDB backup: the `mariadb-backup` stream as one file, and the backup's metadata.
//!
//! The tool copies files while they change, and briefly blocks commits at the end: that is the
//! backup's consistency point. Before that, it writes all table definitions, which do not fit into
//! a pipe's buffer. So a group backup stops reading at the first definition until the group is
//! ready. This blocks the tool, but not the clients.
//!
//! The rest of the stream, up to 1 GiB, is buffered on this host's disk as fast as the tool writes
//! it. Otherwise writers would wait for the slowest storage.
//!
//! A group backup captures several clusters at one moment. Its gate opens when all of them are
//! ready to fix their consistency points.

use crate::{
    connect::{Session, admin_session},
    counts::{self, Counts},
    galera, gtid,
    login_file::LoginFile,
    missing_tables,
    parameters::lower_case,
    stream_files::StreamFiles,
    tools::{large_pipe, require_backup_completed, tool},
};
use mainstay_drivers::{
    Result,
    engine::Node,
    files,
    gate::CaptureGate,
    progress::Progress,
    runtime::{ToolOutput, ToolStreams},
    storage::{SnapshotSource, SourceEntry, SourceEntryKind},
};
use mainstay_engine_support::arg;
use mainstay_model::{
    Error, Time,
    backup::BackupMetadata,
    node::{NodeRole, WalPosition},
};
use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufReader, PipeReader, Read, Seek, Write},
    os::fd::OwnedFd,
    sync::{Arc, OnceLock},
};
use tokio::{runtime::Handle, task::JoinHandle};

/// The name of the stream in a backup.
pub(super) const STREAM_FILE: &str = "backup.xb";

/// The names that the last file of a stream has in different versions. A complete stream ends with
/// the end marker of that file.
pub(super) const LAST_FILE_NAMES: [&str; 2] = ["mariadb_backup_info", "xtrabackup_info"];
/// The limit for the buffer on disk. Tables of other storage engines than InnoDB may be large.
const MAX_BUFFERED_BYTES: u64 = 1 << 30;

/// Returns the backup as a source for a storage. The tool starts when the storage opens the stream.
pub(super) async fn capture(
    node: &Node,
    gate: Option<Arc<dyn CaptureGate>>,
    progress: &Progress,
) -> Result<Box<dyn SnapshotSource>> {
    let mut session = admin_session(node).await?.with_long_timeout();
    let is_replica =
        session.named_row("reading its replication", "SHOW SLAVE STATUS").await?.is_some();
    let (role, variable) = if is_replica {
        (NodeRole::Replica, "@@gtid_slave_pos")
    } else {
        (NodeRole::Primary, "@@gtid_binlog_pos")
    };
    let start = match node.plan.peers {
        Some(_) => galera::position(&mut session).await?,
        None => gtid::position(
            &session.scalar("reading its position", &format!("SELECT {variable}")).await?,
        ),
    };
    let started_at = session.scalar("reading its clock", missing_tables::SELECT_TIME).await?;
    let tables_before = counts::count_tables(&mut session).await?;
    let metadata = BackupMetadata {
        engine: node.plan.engine.clone(),
        engine_version: node.installed.version.clone(),
        node: node.plan.name.clone(),
        role: Some(role),
        fixed_settings: lower_case::fixed_settings(node),
        migrated_database: crate::names::migrated_database(node),
        start,
        tools: BTreeMap::from([("mariadb-backup".to_string(), node.installed.version.clone())]),
        ..BackupMetadata::default()
    };
    let context = BackupToolContext {
        node: node.clone(),
        started_at,
        gate,
        progress: progress.clone(),
        tool_log: Arc::default(),
        handle: Handle::current(),
    };
    Ok(Box::new(BackupStream { context, session, metadata, tables_before, is_opened: false }))
}

/// The state that a storage's thread needs to start the tool and to report its result.
#[derive(Clone)]
struct BackupToolContext {
    node: Node,
    /// The start of the backup, in seconds of the server's clock.
    started_at: String,
    gate: Option<Arc<dyn CaptureGate>>,
    progress: Progress,
    /// The tool's log, set once the tool has succeeded.
    tool_log: Arc<OnceLock<String>>,
    handle: Handle,
}

/// A backup whose only file is the tool's stream.
struct BackupStream {
    context: BackupToolContext,
    session: Session,
    metadata: BackupMetadata,
    /// The table counts before the backup. They are exact only if they are the same afterwards.
    tables_before: Counts,
    /// Whether `next` has returned the stream's entry.
    is_opened: bool,
}

impl SnapshotSource for BackupStream {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        if std::mem::replace(&mut self.is_opened, true) {
            return None;
        }
        let context = self.context.clone();
        // Some storages ask for a few kilobytes at a time. Larger reads bypass the buffer.
        let buffered =
            |reader| Box::new(BufReader::with_capacity(64 << 10, reader)) as Box<dyn Read + Send>;
        let open = Box::new(move || BackupToolReader::start(context).map(buffered));
        let kind = SourceEntryKind::whole_file(None, open);
        Some(Ok(SourceEntry {
            path: STREAM_FILE.into(),
            mode: 0o600,
            mtime: jiff::Timestamp::now().into(),
            kind,
        }))
    }

    fn finish(&mut self) -> Result<BackupMetadata> {
        let Some(tool_log) = self.context.tool_log.get() else {
            return Err(Error::integrity(format!(
                "the backup of {} was not read to its end",
                self.context.node.plan.name
            )));
        };
        let mut metadata = self.metadata.clone();
        // The tool prints no GTID for a replica with an empty binary log. Such a replica has not
        // advanced since it was seeded.
        metadata.stop = parse_position(tool_log).or_else(|| metadata.start.clone());
        metadata.history = metadata.stop.as_ref().map(|p| p.history.clone()).unwrap_or_default();
        metadata.as_of = parse_commit_block_time(tool_log);
        // An end in the future would keep the next writes out of the recovery window.
        let now = Time::from(jiff::Timestamp::now());
        metadata.stopped_at = parse_end_time(tool_log).map(|end| end.min(now));
        let counting = counts::record(&mut self.session, &self.tables_before, &mut metadata);
        self.context.handle.block_on(counting)?;
        Ok(metadata)
    }

    fn expected_bytes(&self) -> Option<u64> {
        None
    }
}

/// Reads the backup's position from the log line `… GTID of the last change '0-77-7'`.
fn parse_position(tool_log: &str) -> Option<WalPosition> {
    let line =
        tool_log.lines().rev().find_map(|line| line.split("GTID of the last change '").nth(1))?;
    gtid::position(line.split('\'').next()?)
}

/// Reads when the tool began to block commits, from the log line `[00] 2026-12-23 16:58:03 Starting
/// BACKUP STAGE BLOCK_COMMIT`.
fn parse_commit_block_time(tool_log: &str) -> Option<Time> {
    parse_log_time(tool_log.lines().find(|line| line.contains("BLOCK_COMMIT"))?)
}

/// Reads when the tool ended, rounded up because its log has only whole seconds.
fn parse_end_time(tool_log: &str) -> Option<Time> {
    Some(parse_log_time(tool_log.lines().next_back()?)?.plus_seconds(1))
}

fn parse_log_time(line: &str) -> Option<Time> {
    let time = line.split_once("] ")?.1.get(..19)?;
    let time: jiff::civil::DateTime = time.parse().ok()?;
    Some(time.to_zoned(jiff::tz::TimeZone::UTC).ok()?.timestamp().into())
}

/// Reads the tool's output. The stream ends without an error only if the tool reports success.
struct BackupToolReader {
    pipe: PipeReader,
    /// Output that was buffered on disk before the storage asked for it.
    disk_buffer: Option<File>,
    /// Tracks the names of the files that have passed in the stream.
    files: StreamFiles,
    /// Whether the table definitions have begun, after which the consistency point follows.
    has_definitions: bool,
    /// The task that runs the tool. `None` once its result was taken.
    tool: Option<JoinHandle<Result<ToolOutput>>>,
    /// The option file with the password. It is deleted once the tool has logged in.
    login: Option<LoginFile>,
    context: BackupToolContext,
}

impl BackupToolReader {
    fn start(context: BackupToolContext) -> io::Result<BackupToolReader> {
        // A gate can stop the tool only through a small pipe.
        let (pipe, writer) = if context.gate.is_some() { io::pipe()? } else { large_pipe()? };
        let login = context
            .handle
            .block_on(LoginFile::for_admin(&context.node))
            .map_err(io::Error::other)?;
        let tool = context.handle.spawn(run_tool(
            context.node.clone(),
            login.argument(),
            File::from(OwnedFd::from(writer)),
        ));
        Ok(BackupToolReader {
            pipe,
            disk_buffer: None,
            files: StreamFiles::new(),
            has_definitions: false,
            tool: Some(tool),
            login: Some(login),
            context,
        })
    }

    /// Buffers the rest of the stream on disk, because the server now blocks writes until the tool
    /// ends.
    fn buffer_rest(&mut self) -> Result<()> {
        let path = self.context.node.paths.run.join("backup.rest");
        let mut file = files::create(&path)?;
        // The open file stays usable without its name, and a crash leaves nothing behind.
        files::remove_file(&path)?;
        let mut buffer = vec![0; 1 << 20];
        let mut size = 0;
        while size < MAX_BUFFERED_BYTES {
            let read = self.pipe.read(&mut buffer)?;
            if read == 0 {
                self.finish_tool()?;
                break;
            }
            file.write_all(&buffer[..read])?;
            self.files.feed(&buffer[..read]);
            size += read as u64;
        }
        file.rewind()?;
        self.disk_buffer = Some(file);
        Ok(())
    }

    /// Waits for the tool to exit, and checks that the stream is complete.
    fn finish_tool(&mut self) -> Result<()> {
        let Some(tool) = self.tool.take() else { return Ok(()) };
        let output = require_backup_completed(
            &self.context.node,
            self.context.handle.block_on(tool).map_err(Error::internal)??,
        )?;
        if !self.files.last_completed_file().is_some_and(|last| LAST_FILE_NAMES.contains(&last)) {
            let message = format!(
                "mariadb-backup of {} reported success, but its output is not complete",
                self.context.node.plan.name
            );
            return Err(Error::integrity(message));
        }
        if let Some(gate) = &self.context.gate {
            if !self.has_definitions {
                return Err(Error::internal("a backup ended before its point could be decided"));
            }
            gate.report_point_fixed();
        }
        self.context.handle.block_on(missing_tables::require_none_lost(
            &self.context.node,
            self.files.tables(),
            &self.context.started_at,
        ))?;
        let _ = self.context.tool_log.set(output.stderr); // The tool ends only once.
        Ok(())
    }
}

impl Read for BackupToolReader {
    /// Returns the output that is buffered on disk, if any, and else reads from the pipe. At the
    /// first table definition it waits for a group backup's gate, and then buffers the rest.
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if self.context.progress.is_cancelled() {
            return Err(io::Error::other("the backup was cancelled"));
        }
        let read = self.disk_buffer.as_mut().map_or(Ok(0), |file| file.read(buf))?;
        if read > 0 || buf.is_empty() {
            return Ok(read);
        }
        let read = self.pipe.read(buf)?;
        // The tool logs in before it writes anything.
        self.login = None;
        if read == 0 {
            self.finish_tool().map_err(io::Error::other)?;
        }
        self.files.feed(&buf[..read]);
        if !self.has_definitions && self.files.has_definitions() {
            self.has_definitions = true;
            self.context
                .gate
                .as_ref()
                .map_or(Ok(()), |gate| gate.wait_until_open())
                .map_err(io::Error::other)?;
            self.buffer_rest().map_err(io::Error::other)?;
        }
        Ok(read)
    }
}

impl Drop for BackupToolReader {
    /// Aborting the task kills the tool.
    fn drop(&mut self) {
        if let Some(tool) = &self.tool {
            tool.abort();
        }
    }
}

/// Runs `mariadb-backup`, which streams to `output`. `login` is the argument that names the option
/// file with the password.
async fn run_tool(node: Node, login: String, output: File) -> Result<ToolOutput> {
    let mut args = vec![login, "--backup".into(), "--stream=xbstream".into()];
    // At the end, commits wait for the tool's next read of the redo log. By default it reads once a
    // second.
    args.push("--log-copy-interval=10".into());
    // The tool requires a target directory, although it writes nothing there.
    args.extend([
        format!("--datadir={}", arg(&node.paths.data)),
        format!("--target-dir={}", arg(&node.paths.run)),
    ]);
    node.runtime
        .exec_with_streams(
            tool(&node, "mariadb-backup", args)?,
            ToolStreams { input: None, output: Some(output) },
        )
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tool_says_where_and_when_it_ended() {
        let tool_log = "[00] 2026-12-23 16:58:03 Starting BACKUP STAGE BLOCK_COMMIT\n\
                    [00] 2026-12-23 16:58:04 MySQL binlog position: filename 'binlog.000001', position '451', GTID of the last change '0-5-1'\n\
                    [00] 2026-12-23 16:58:04 completed OK!\n";
        assert_eq!(parse_position(tool_log).unwrap().text, "0-5-1");
        assert_eq!(parse_commit_block_time(tool_log), Time::parse("2026-12-23T16:58:03Z"));
        assert_eq!(parse_end_time(tool_log), Time::parse("2026-12-23T16:58:05Z"));
        assert_eq!(
            (parse_position("x"), parse_commit_block_time("BLOCK_COMMIT"), parse_end_time("")),
            (None, None, None)
        );
    }
}
