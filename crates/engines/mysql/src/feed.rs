//! The stream of a backup on its way to `mbstream`, which cannot read all that `mariadb-backup` writes: after the new name
//! of a file (tables of other kinds than InnoDB, renamed or altered meanwhile) it takes the end of another file for
//! damaged. A piece of nothing between them helps.

use rustix::fs::{FallocateFlags, fallocate};
use std::{
    fs::File,
    io::{self, BufReader, Read, Write},
};

const MAGIC: &[u8] = b"XBSTCK01";
/// Longer than a path can be.
const LONGEST: u64 = 4096;

/// The file that the pieces of nothing are of.
pub(super) const NOTHING: &str = "nothing";

/// Passes all of it on. What was read gives its space on the disk back, or a restore would take twice the size of the data.
pub(super) fn feed(stream: File, mut to: impl Write) -> io::Result<()> {
    let mut from = BufReader::with_capacity(1 << 20, Freeing { stream, at: 0 });
    pass_on(&mut from, &mut to)
}

struct Freeing {
    stream: File,
    at: u64,
}

impl Read for Freeing {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let read = self.stream.read(buf)?;
        // A file system that cannot do this needs the space.
        let _ = fallocate(&self.stream, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, self.at, read as u64);
        self.at += read as u64;
        Ok(read)
    }
}

/// Chunk by chunk: magic, flags, type, length of the path, path, and what the type has. What is damaged goes through as
/// it is: `mbstream` says what is wrong with it.
fn pass_on(from: &mut impl Read, to: &mut impl Write) -> io::Result<()> {
    loop {
        let head = part(from, to, 14)?;
        if head.len() < 14 || !head.starts_with(MAGIC) {
            return io::copy(from, to).map(drop);
        }
        part(from, to, number(&head[10..]))?;
        match head[9] {
            b'P' => {
                let sizes = part(from, to, 20)?;
                let length = sizes.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
                io::copy(&mut from.take(length), to)?;
            }
            b'R' => {
                let length = number(&part(from, to, 4)?);
                part(from, to, length)?;
                to.write_all(&nothing())?;
            }
            b'S' => drop(part(from, to, 8)?),
            _ => {}
        }
    }
}

fn part(from: &mut impl Read, to: &mut impl Write, length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![];
    from.take(length.min(LONGEST)).read_to_end(&mut bytes)?;
    to.write_all(&bytes)?;
    Ok(bytes)
}

fn number(bytes: &[u8]) -> u64 {
    bytes.first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes).into())
}

/// No bytes at offset 0, with their checksum.
fn nothing() -> Vec<u8> {
    [MAGIC, b"\0P", &(NOTHING.len() as u32).to_le_bytes(), NOTHING.as_bytes(), &[0; 20]].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passed(stream: &[u8]) -> Vec<u8> {
        let mut to = vec![];
        pass_on(&mut &*stream, &mut to).unwrap();
        to
    }

    #[test]
    fn a_new_name_is_followed_by_nothing() {
        let payload = [MAGIC, b"\0P\x01\0\0\0a", &[3, 0, 0, 0, 0, 0, 0, 0], &[0; 12], b"abc"].concat();
        let renamed = [MAGIC, b"\0R\x01\0\0\0a\x02\0\0\0bc"].concat();
        let end = [MAGIC, b"\0E\x01\0\0\0d"].concat();
        let stream = [&payload[..], &renamed, &end].concat();
        assert_eq!(passed(&stream), [&payload[..], &renamed, &nothing(), &end].concat());
        for damaged in [&stream[..20], &stream[3..], &payload[..30], b""] {
            assert_eq!(passed(damaged), damaged);
        }
    }
}
