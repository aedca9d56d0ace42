//! SFTP requests over one connection. The server's status, success or error, is returned to the
//! caller as an `Outcome`.

use super::link::{Outcome, Session, SftpStatus, said};
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};
use russh_sftp::{
    extensions::FSYNC,
    protocol::{File, FileAttributes, OpenFlags},
};

/// What every server takes in one packet.
const PACKET: usize = 32 << 10;
/// Requests on their way at a time.
pub const AT_ONCE: usize = 64;

fn mode(permissions: u32) -> FileAttributes {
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

/// What is in a directory, without the two that always are.
pub async fn entries(s: &Session, dir: &str) -> Outcome<Vec<File>> {
    let handle = s.sftp.opendir(dir).await?.handle;
    let mut found = Vec::new();
    let ended = loop {
        match s.sftp.readdir(handle.as_str()).await {
            Ok(names) => found.extend(
                names.files.into_iter().filter(|f| !matches!(f.filename.as_str(), "." | "..")),
            ),
            Err(fault) => break fault,
        }
    };
    s.sftp.close(handle).await?;
    if said(&ended) == Some(SftpStatus::End) { Ok(found) } else { Err(ended) }
}

/// Done already is done; servers have no word for that either.
pub async fn make_dir(s: &Session, path: &str) -> Outcome<()> {
    match s.sftp.mkdir(path, mode(0o700)).await {
        Ok(_) => Ok(()),
        Err(fault) => match s.sftp.stat(path).await {
            Ok(there) if there.attrs.is_dir() => Ok(()),
            _ => Err(fault),
        },
    }
}

pub async fn make_dirs(s: &Session, path: &str) -> Outcome<()> {
    let mut missing = vec![path];
    while let Some(dir) = missing.pop() {
        match make_dir(s, dir).await {
            Ok(()) => {}
            Err(fault) if said(&fault) == Some(SftpStatus::NoSuchFile) => {
                match dir.rsplit_once('/') {
                    Some((parent, _)) if !parent.is_empty() && missing.len() < 64 => {
                        missing.extend([dir, parent])
                    }
                    _ => return Err(fault),
                }
            }
            Err(fault) => return Err(fault),
        }
    }
    Ok(())
}

pub async fn stage(s: &Session, path: &str, content: &[Bytes]) -> Outcome<()> {
    // Truncated: a connection that broke may have left the first half.
    let flags = OpenFlags::WRITE | OpenFlags::CREATE | OpenFlags::TRUNCATE;
    let handle = s.sftp.open(path, flags, mode(0o600)).await?.handle;
    let written = fill(s, &handle, content).await;
    let synced = match written {
        Ok(()) if s.has(FSYNC) => s.sftp.fsync(handle.as_str()).await.map(drop),
        other => other,
    };
    let closed = s.sftp.close(handle).await;
    synced?;
    closed.map(drop)
}

async fn fill(s: &Session, handle: &str, content: &[Bytes]) -> Outcome<()> {
    let mut packets = Vec::new();
    let mut at = 0u64;
    for piece in content {
        for packet in piece.chunks(PACKET) {
            packets.push((at, packet));
            at += packet.len() as u64;
        }
    }
    let send = |(at, packet): (u64, Vec<u8>)| async move {
        s.pace.meter.sent(packet.len());
        s.sftp.write(handle, at, packet).await.map(drop)
    };
    let packets = stream::iter(packets).map(|(at, packet)| (at, packet.to_vec()));
    packets
        .then(|packet| paced(s, packet.1.len(), packet))
        .map(send)
        .buffered(AT_ONCE)
        .try_collect()
        .await
}

/// Returns `request` when the bandwidth allows its bytes. A transfer waits for one request at a
/// time: if it booked all that may be on their way, every small request of others would queue
/// behind megabytes.
async fn paced<T>(s: &Session, bytes: usize, request: T) -> T {
    s.pace.pass(bytes, || s.heard.touch()).await;
    request
}

/// Up to `length` bytes: fewer where the file ends.
pub async fn read(s: &Session, path: &str, offset: u64, length: usize) -> Outcome<Bytes> {
    let handle = s.sftp.open(path, OpenFlags::READ, mode(0o600)).await?.handle;
    // Requests beyond the end would be charged to the bandwidth, and hold up others.
    let size = if length > PACKET {
        s.sftp.fstat(handle.as_str()).await.ok().and_then(|file| file.attrs.size)
    } else {
        None
    };
    let length =
        size.map_or(length, |size| size.saturating_sub(offset).min(length as u64) as usize);
    let pieces = (0..length.div_ceil(PACKET)).map(|n| {
        let from = n * PACKET;
        (offset + from as u64, PACKET.min(length - from))
    });
    let pieces = stream::iter(pieces).then(|(at, size)| paced(s, size, (at, size)));
    let got: Outcome<Vec<Bytes>> =
        pieces.map(|(at, size)| piece(s, &handle, at, size)).buffered(AT_ONCE).try_collect().await;
    s.sftp.close(handle.as_str()).await?;
    let mut whole = BytesMut::with_capacity(length);
    for piece in got? {
        whole.extend_from_slice(&piece);
        if !whole.len().is_multiple_of(PACKET) {
            break;
        }
    }
    Ok(whole.freeze())
}

/// A server may answer with less than it was asked for without being at the end.
async fn piece(s: &Session, handle: &str, offset: u64, size: usize) -> Outcome<Bytes> {
    let mut bytes = BytesMut::with_capacity(size);
    while bytes.len() < size {
        match s.sftp.read(handle, offset + bytes.len() as u64, (size - bytes.len()) as u32).await {
            Ok(data) if data.data.is_empty() => break,
            Ok(data) => bytes.extend_from_slice(&data.data),
            Err(fault) if said(&fault) == Some(SftpStatus::End) => break,
            Err(fault) => return Err(fault),
        }
    }
    s.pace.meter.received(bytes.len());
    Ok(bytes.freeze())
}
