//! Reads objects and compares them with the hash in their name.

use super::crypto::{HashingStream, object_id};
use crate::backends::Objects;
use bytes::Bytes;
use mainstay_model::{ActionKind, Error, Message, Result};
use rustic_core::{FileType, Id};
use std::io::{self, Write};

/// The most that one request reads. A pack of data fits into it.
pub const MAX_READ_BYTES: u64 = 24 << 20;

/// Returns the advice that ends an error about damaged or lost data.
pub fn repair_advice() -> Message {
    let repair = ActionKind::RepairStorage.action();
    let text = format!(
        "Check the disk and run {repair}, or restore another backup. A new backup stores the data again"
    );
    Message::new(text, [repair])
}

/// Returns the error for an object with wrong content.
pub fn damaged_error(name: &str, reason: &str) -> Error {
    let advice = repair_advice();
    let text = format!("{name} is damaged: {reason}. Backups that use it may be damaged. {advice}");
    Error::integrity(text).with_actions(advice.actions)
}

/// Reads an object from the storage in slices, and compares its hash with its name.
pub fn check_object(objects: &dyn Objects, kind: FileType, id: &Id, size: u64) -> Result<()> {
    let mut hashing = HashingStream::new(io::sink());
    let read_bytes = if objects.is_remote() { MAX_READ_BYTES } else { 1 << 20 };
    objects.drop_cached(kind, id);
    for offset in (0..size).step_by(read_bytes as usize) {
        hashing.write_all(&objects.read_at(
            kind,
            id,
            offset,
            read_bytes.min(size - offset) as usize,
        )?)?;
    }
    match Id::new(hashing.finish().1) == *id {
        true => Ok(()),
        false => Err(damaged_error(&objects.name(kind, id), "its content does not match its hash")),
    }
}

/// Reads a small object, and compares its hash with its name.
pub fn read_object(objects: &dyn Objects, kind: FileType, id: &Id) -> Result<Bytes> {
    objects.drop_cached(kind, id);
    let bytes = objects.read(kind, id)?;
    match object_id(&bytes) == *id {
        true => Ok(bytes),
        false => Err(damaged_error(&objects.name(kind, id), "its content does not match its hash")),
    }
}
