//! Reads objects and compares them with the hash in their name.

use super::seal::{HashingStream, name_of};
use crate::backends::Objects;
use bytes::Bytes;
use mainstay_model::{Error, Result};
use rustic_core::{FileType, Id};
use std::io::{self, Write};

/// The most that one request reads. A pack of data fits into it.
pub const SLICE: u64 = 24 << 20;
pub const ADVICE: &str = "Check the disk and run `mainstay storage repair`, or restore another backup. A new backup stores the data again";

/// The error for an object whose bytes are wrong.
pub fn damaged(name: &str, why: &str) -> Error {
    Error::integrity(format!(
        "{name} is damaged: {why}. Backups that use it may be damaged. {ADVICE}"
    ))
}

/// Reads an object from its place and holds it against the name it was stored under, in slices.
pub fn check_object(objects: &dyn Objects, kind: FileType, id: &Id, size: u64) -> Result<()> {
    let mut hashing = HashingStream::new(io::sink());
    let slice = if objects.is_far() { SLICE } else { 1 << 20 };
    objects.drop_cached(kind, id);
    for at in (0..size).step_by(slice as usize) {
        hashing.write_all(&objects.read_at(kind, id, at, slice.min(size - at) as usize)?)?;
    }
    match Id::new(hashing.finish().1) == *id {
        true => Ok(()),
        false => Err(damaged(&objects.name(kind, id), "its content does not match its hash")),
    }
}

/// Reads a whole small object and checks it.
pub fn read_object(objects: &dyn Objects, kind: FileType, id: &Id) -> Result<Bytes> {
    objects.drop_cached(kind, id);
    let bytes = objects.read(kind, id)?;
    match name_of(&bytes) == *id {
        true => Ok(bytes),
        false => Err(damaged(&objects.name(kind, id), "its content does not match its hash")),
    }
}
