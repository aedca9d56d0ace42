//! SFTP requests over one connection. The server's status, success or error, is returned to the
//! caller as an `SftpResult`.

use super::client::{Session, SftpResult, SftpStatus, status_of};
use crate::cancellation;
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};
use russh_sftp::{
    extensions::FSYNC,
    protocol::{File, FileAttributes, OpenFlags},
};

/// The most data in one packet that every server accepts.
const PACKET_BYTES: usize = 32 << 10;
/// The most requests in flight for one transfer.
pub const CONCURRENCY: usize = 64;

/// The most levels of directories that are created at once.
const MAX_MISSING_PARENTS: usize = 64;

fn with_permissions(permissions: u32) -> FileAttributes {
    FileAttributes {
        size: None,
        uid: None,
        user: None,
        gid: None,
        group: None,
        permissions: Some(permissions),
        atime: None,
        mtime: None,
    }
}

/// Lists a directory, without `.` and `..`.
pub async fn list_entries(session: &Session, dir: &str) -> SftpResult<Vec<File>> {
    let handle = session.sftp.opendir(dir).await?.handle;
    let mut files = Vec::new();
    let last_error = loop {
        match session.sftp.readdir(handle.as_str()).await {
            Ok(names) => files.extend(
                names
                    .files
                    .into_iter()
                    .filter(|file| !matches!(file.filename.as_str(), "." | "..")),
            ),
            Err(error) => break error,
        }
    };
    session.sftp.close(handle).await?;
    if status_of(&last_error) == Some(SftpStatus::EndOfFile) { Ok(files) } else { Err(last_error) }
}

/// Creates a directory, unless it exists. SFTP has no status for that case, so the path is checked
/// after an error.
pub async fn make_dir(session: &Session, path: &str) -> SftpResult<()> {
    match session.sftp.mkdir(path, with_permissions(0o700)).await {
        Ok(_) => Ok(()),
        Err(error) => match session.sftp.stat(path).await {
            Ok(existing) if existing.attrs.is_dir() => Ok(()),
            _ => Err(error),
        },
    }
}

/// Creates a directory and its missing parents.
pub async fn make_dirs(session: &Session, path: &str) -> SftpResult<()> {
    // A stack: a directory whose parent is missing is tried again after that parent.
    let mut missing = vec![path];
    while let Some(dir) = missing.pop() {
        match make_dir(session, dir).await {
            Ok(()) => {}
            Err(error) if status_of(&error) == Some(SftpStatus::NoSuchFile) => {
                match dir.rsplit_once('/') {
                    Some((parent, _))
                        if !parent.is_empty() && missing.len() < MAX_MISSING_PARENTS =>
                    {
                        missing.extend([dir, parent])
                    }
                    _ => return Err(error),
                }
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Writes a file, and syncs it if the server supports that.
pub async fn write_and_sync(session: &Session, path: &str, content: &[Bytes]) -> SftpResult<()> {
    // Truncate, as an attempt on a broken connection may have left a partial file.
    let flags = OpenFlags::WRITE | OpenFlags::CREATE | OpenFlags::TRUNCATE;
    let handle = session.sftp.open(path, flags, with_permissions(0o600)).await?.handle;
    let written = write_packets(session, &handle, content).await;
    let synced = match written {
        Ok(()) if session.has_extension(FSYNC) => {
            session.sftp.fsync(handle.as_str()).await.map(drop)
        }
        other => other,
    };
    let closed = session.sftp.close(handle).await;
    synced?;
    closed.map(drop)
}

/// Writes `content` to an open file in rate-limited packets, many of them at once. It stops early
/// if the thread's job is cancelled, so the caller must check that before it uses the file.
async fn write_packets(session: &Session, handle: &str, content: &[Bytes]) -> SftpResult<()> {
    let mut packets = Vec::new();
    let mut offset = 0u64;
    for piece in content {
        for packet in piece.chunks(PACKET_BYTES) {
            packets.push((offset, packet));
            offset += packet.len() as u64;
        }
    }
    let send = |(offset, packet): (u64, Vec<u8>)| async move {
        session.limiter.meter.count_sent(packet.len());
        session.sftp.write(handle, offset, packet).await.map(drop)
    };
    let packets = stream::iter(packets).map(|(offset, packet)| (offset, packet.to_vec()));
    packets
        .take_while(|_| std::future::ready(!cancellation::is_cancelled()))
        .then(|packet| throttled(session, packet.1.len(), packet))
        .map(send)
        .buffered(CONCURRENCY)
        .try_collect()
        .await
}

/// Returns `request` once the rate limit allows its bytes. A transfer reserves bandwidth for one
/// request at a time. If it reserved for all requests in flight, the small requests of others would
/// queue behind megabytes.
async fn throttled<T>(session: &Session, bytes: usize, request: T) -> T {
    session.limiter.acquire(bytes, || session.last_received.touch()).await;
    request
}

/// Reads up to `length` bytes, or fewer if the file ends earlier.
pub async fn read(session: &Session, path: &str, offset: u64, length: usize) -> SftpResult<Bytes> {
    let handle = session.sftp.open(path, OpenFlags::READ, with_permissions(0o600)).await?.handle;
    // Requests beyond the end of the file would use up bandwidth, and delay other transfers.
    let size = if length > PACKET_BYTES {
        session.sftp.fstat(handle.as_str()).await.ok().and_then(|file| file.attrs.size)
    } else {
        None
    };
    let length =
        size.map_or(length, |size| size.saturating_sub(offset).min(length as u64) as usize);
    let pieces = (0..length.div_ceil(PACKET_BYTES)).map(|index| {
        let from = index * PACKET_BYTES;
        (offset + from as u64, PACKET_BYTES.min(length - from))
    });
    let pieces = pieces.take_while(|_| !cancellation::is_cancelled());
    let pieces = stream::iter(pieces).then(|(start, size)| throttled(session, size, (start, size)));
    let results: SftpResult<Vec<Bytes>> = pieces
        .map(|(start, size)| read_packet(session, &handle, start, size))
        .buffered(CONCURRENCY)
        .try_collect()
        .await;
    session.sftp.close(handle.as_str()).await?;
    let mut content = BytesMut::with_capacity(length);
    for piece in results? {
        content.extend_from_slice(&piece);
        // A short packet marks the end of the file.
        if !content.len().is_multiple_of(PACKET_BYTES) {
            break;
        }
    }
    Ok(content.freeze())
}

/// Reads `size` bytes, or fewer at the end of the file. A server may return a short read anywhere,
/// so this loops.
async fn read_packet(
    session: &Session,
    handle: &str,
    offset: u64,
    size: usize,
) -> SftpResult<Bytes> {
    let mut bytes = BytesMut::with_capacity(size);
    while bytes.len() < size {
        match session
            .sftp
            .read(handle, offset + bytes.len() as u64, (size - bytes.len()) as u32)
            .await
        {
            Ok(data) if data.data.is_empty() => break,
            Ok(data) => bytes.extend_from_slice(&data.data),
            Err(error) if status_of(&error) == Some(SftpStatus::EndOfFile) => break,
            Err(error) => return Err(error),
        }
    }
    session.limiter.meter.count_received(bytes.len());
    Ok(bytes.freeze())
}
