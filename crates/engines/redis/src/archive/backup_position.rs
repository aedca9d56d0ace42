//! Finds the exact place of a backup in the archive, also if the backup is read from a replica.
//!
//! A snapshot has only a replication offset. So the primary gets a mark after the fork, and the
//! writes between that offset and the mark are counted in the node's replication backlog. The
//! primary's append-only file has the same writes before the mark.

use super::{
    entries::{Entries, Entry, encode},
    mark, spool,
};
use crate::{
    connect::{Access, Session, admin_session, admin_session_at},
    info::Info,
    names::REPLICATION_USER,
};
use mainstay_checksums::crc64;
use mainstay_drivers::{Result, engine::Node, files, wait::Wait};
use mainstay_model::{
    Error, ErrorCode, Secret, Time,
    backup::BackupMetadata,
    node::{NodeRole, WalPosition},
};
use std::{
    io::{BufRead, BufReader, Read, Write},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

/// How long a replica may be behind, and how long a group backup may pause the mark.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long a backup of a replica waits for a primary that does not answer.
const PRIMARY_TIMEOUT: Duration = Duration::from_secs(5);

/// A number of writes, with a checksum of their keys.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Writes {
    pub count: u64,
    checksum: u64,
}

impl Writes {
    pub fn add(&mut self, entry: &Entry) {
        if entry.is_write() {
            self.count += 1;
            self.checksum = self.checksum.wrapping_add(crc64(0, entry.key()));
        }
    }

    /// Returns the writes before `last`, which are the last ones of these.
    pub fn without(self, last: Writes) -> Option<Writes> {
        let checksum = self.checksum.wrapping_sub(last.checksum);
        Some(Writes { count: self.count.checked_sub(last.count)?, checksum })
    }
}

/// A backup has all writes before a mark, except the last few.
#[derive(Debug, PartialEq)]
pub(super) struct BackupPosition {
    pub mark: u64,
    pub missing: Writes,
}

/// The file in a restored data directory that has the backup's position.
pub(crate) fn file(data: &Path) -> PathBuf {
    data.join("mainstay-backup-position")
}

/// Saves the backup's position for a replay, if it has one in the archive.
pub(crate) fn save(data: &Path, metadata: &BackupMetadata) -> Result<()> {
    let stop = metadata.stop.as_ref().filter(|stop| BackupPosition::parse(&stop.text).is_some());
    Ok(stop.map_or(Ok(()), |stop| files::write(file(data), &stop.text))?)
}

impl BackupPosition {
    pub fn load(data: &Path) -> Option<BackupPosition> {
        BackupPosition::parse(&files::read_to_string(file(data)).ok()?)
    }

    fn parse(text: &str) -> Option<BackupPosition> {
        let [mark, count, checksum] = Vec::from_iter(text.split('-'))[..] else { return None };
        let checksum = u64::from_str_radix(checksum, 16).ok()?;
        let missing = Writes { count: count.parse().ok()?, checksum };
        Some(BackupPosition { mark: mark.parse().ok()?, missing })
    }

    pub fn text(&self) -> String {
        format!("{}-{}-{:x}", self.mark, self.missing.count, self.missing.checksum)
    }
}

/// Finds the position of one backup.
pub(crate) struct Locator {
    primary: Session,
    mark_key: String,
    source: Access,
    password: Secret,
    /// A time before which the backup has every write.
    earliest: WalPosition,
}

/// The result of a [`Locator`].
pub(crate) struct Location {
    /// The state of the backed-up node after the fork, and before the mark.
    pub info: Info,
    position: WalPosition,
    mark: u64,
}

impl Location {
    pub fn apply_to(self, metadata: &mut BackupMetadata) {
        metadata.history.clone_from(&self.position.history);
        metadata.start = Some(self.position.clone());
        metadata.stop = Some(self.position);
        metadata.stopped_at = Some(Time::from_micros(self.mark.cast_signed()));
    }
}

fn no_position(reason: &str) -> Error {
    Error::unavailable(ErrorCode::NoPosition, reason)
}

impl Locator {
    /// Connects to the node's primary, and waits until the node has all its writes so far.
    pub async fn prepare(node: &Node, session: &mut Session) -> Result<Locator> {
        let info = session.info().await?;
        let is_replica = info.role() == Some(NodeRole::Replica);
        let mut primary = if is_replica {
            let address = info.number("master_host").zip(info.number("master_port"));
            let address = address.filter(|_| info.is("master_link_status", "up"));
            let address =
                address.ok_or_else(|| no_position("it is not connected to its primary"))?;
            let connecting = admin_session_at(node, "its primary", address);
            let connected = tokio::time::timeout(PRIMARY_TIMEOUT, connecting).await;
            connected.map_err(|_| no_position("its primary does not answer"))??
        } else {
            admin_session(node).await?
        };
        primary.set_timeout(TIMEOUT);
        let info = primary.info().await?;
        let now = info.number("server_time_usec").zip(info.position());
        let (time, written) = now.ok_or_else(|| no_position("its primary reports no position"))?;
        let mut wait = Wait::new(TIMEOUT, Duration::from_millis(5));
        while is_replica
            && session.info().await?.position().and_then(|at| at.bytes_behind(&written)) != Some(0)
        {
            if !wait.tick().await {
                return Err(no_position("it is behind its primary"));
            }
        }
        let password = node.plan.accounts.replication.clone();
        let earliest = spool::position(node, time);
        let mark_key = mark::key(node, &mut primary).await?;
        Ok(Locator { primary, mark_key, source: Access::admin(node), password, earliest })
    }

    /// Must be called soon after the `fork`, as the backlog is short.
    pub async fn locate(self, fork: WalPosition) -> Result<Location> {
        let Locator { mut primary, mark_key, source, password, earliest } = self;
        let access = source.clone();
        let info = super::blocking(move || access.info_blocking()).await?;
        let (mark, _) = mark::write(&mut primary, &mark_key).await?;
        let missing =
            super::blocking(move || count_writes(&source.socket, &password, &fork, mark)).await?;
        let text = BackupPosition { mark, missing }.text();
        Ok(Location { info, position: WalPosition { text, ..earliest }, mark })
    }
}

/// Reads the replication stream from `fork` to the mark. It acknowledges nothing, so it never counts
/// for `WAIT`.
fn count_writes(socket: &Path, password: &Secret, fork: &WalPosition, mark: u64) -> Result<Writes> {
    let connection = UnixStream::connect(socket)?;
    connection.set_read_timeout(Some(TIMEOUT))?;
    let mut input = BufReader::new(&connection);
    let offset = (fork.bytes + 1).to_string();
    for (command, expected) in [
        (["AUTH", REPLICATION_USER, password.reveal()], "+OK"),
        (["PSYNC", &fork.history, &offset], "+CONTINUE"),
    ] {
        (&connection).write_all(encode(&command).as_bytes())?;
        let mut reply = String::new();
        (&mut input).take(1024).read_line(&mut reply)?;
        if !reply.starts_with(expected) {
            return Err(no_position("its replication backlog lacks the writes after the snapshot"));
        }
    }
    let deadline = Instant::now() + TIMEOUT;
    let mut entries = Entries::new(input);
    let mut writes = Writes::default();
    while let Some(entry) = entries.read()?.filter(|_| Instant::now() < deadline) {
        if mark::begins(entry, mark) {
            return Ok(writes);
        }
        writes.add(entry);
    }
    Err(no_position("it has stopped replicating"))
}
