//! Tracks the files in a `mariadb-backup` stream while it passes through. Each chunk has a magic
//! number, flags, a type, the path's length, the path, and fields that depend on the type.

use std::collections::BTreeSet;

/// The offsets of the fields in a chunk's header.
const TYPE_AT: usize = 9;
const PATH_LENGTH_AT: usize = 10;

pub(super) const MAGIC: &[u8] = b"XBSTCK01";
/// The length of a chunk's header: magic number, flags, type, and the length of the path.
const HEADER_BYTES: usize = 14;
/// A longer path means that the stream is damaged.
const MAX_PATH_BYTES: usize = 4096;

/// The parts of a chunk that are not content.
#[derive(Clone, Copy)]
enum ChunkField {
    Header,
    /// The file's path, in a chunk of this type.
    Path(u8),
    /// The length, offset and checksum of a payload.
    Sizes,
    /// The target of a seek.
    Offset,
    /// The length of a renamed file's new path.
    NewLength,
    NewPath,
}

/// An incremental parser of the stream's chunks that skips their content.
pub(super) struct StreamFiles {
    /// The field that is being read.
    field: ChunkField,
    /// The length of that field.
    field_length: usize,
    /// The bytes of that field that have arrived.
    field_bytes: Vec<u8>,
    /// How many bytes of content come before that field.
    content_to_skip: u64,
    /// The type of the last chunk: see [`StreamFiles::begin_chunk`].
    last_chunk_type: u8,
    last_chunk_path: String,
    has_definitions: bool,
    tables: BTreeSet<String>,
}

impl StreamFiles {
    pub fn new() -> StreamFiles {
        StreamFiles {
            field: ChunkField::Header,
            field_length: HEADER_BYTES,
            field_bytes: vec![],
            content_to_skip: 0,
            last_chunk_type: 0,
            last_chunk_path: String::new(),
            has_definitions: false,
            tables: BTreeSet::new(),
        }
    }

    /// Parses the next bytes of the stream.
    pub fn feed(&mut self, mut bytes: &[u8]) {
        while let Some(taken) = self.feed_until_rename(bytes) {
            bytes = &bytes[taken..];
        }
    }

    /// Parses bytes up to the end of a chunk that renames a file, and returns how many those were.
    /// `None` if it has parsed all bytes without finding such a chunk.
    pub fn feed_until_rename(&mut self, input: &[u8]) -> Option<usize> {
        let mut bytes = input;
        loop {
            let skipped =
                bytes.len().min(usize::try_from(self.content_to_skip).unwrap_or(usize::MAX));
            self.content_to_skip -= skipped as u64;
            let taken = bytes.len().min(skipped + self.field_length - self.field_bytes.len());
            self.field_bytes.extend_from_slice(&bytes[skipped..taken]);
            bytes = &bytes[taken..];
            if self.content_to_skip > 0 || self.field_bytes.len() < self.field_length {
                return None;
            }
            let is_renamed = matches!(self.field, ChunkField::NewPath);
            self.end_field();
            if is_renamed {
                return Some(input.len() - bytes.len());
            }
        }
    }

    /// Whether the stream has reached a `.frm` file, which holds the definition of a table.
    pub fn has_definitions(&self) -> bool {
        self.has_definitions
    }

    /// Returns the path of the file whose end marker is the last thing in the stream so far.
    pub fn last_completed_file(&self) -> Option<&str> {
        (self.field_bytes.is_empty() && self.last_chunk_type == b'E')
            .then_some(self.last_chunk_path.as_str())
    }

    /// Returns the MyISAM and Aria tables in the stream, by their file names: `shop/my@0020table`.
    pub fn tables(&self) -> &BTreeSet<String> {
        &self.tables
    }

    /// Interprets the field that has just arrived in full, and sets the field that comes next.
    fn end_field(&mut self) {
        let field_bytes = std::mem::take(&mut self.field_bytes);
        let path = || String::from_utf8_lossy(&field_bytes).trim_start_matches("./").to_string();
        let (next_field, length) = match self.field {
            ChunkField::Header
                if field_bytes.starts_with(MAGIC)
                    && read_length(&field_bytes[PATH_LENGTH_AT..]) <= MAX_PATH_BYTES =>
            {
                (
                    ChunkField::Path(field_bytes[TYPE_AT]),
                    read_length(&field_bytes[PATH_LENGTH_AT..]),
                )
            }
            ChunkField::Header => {
                // The stream is damaged, so all the rest is skipped.
                self.content_to_skip = u64::MAX;
                (ChunkField::Header, HEADER_BYTES)
            }
            ChunkField::Path(kind) => self.begin_chunk(kind, path()),
            ChunkField::Sizes => {
                self.content_to_skip =
                    field_bytes.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes));
                (ChunkField::Header, HEADER_BYTES)
            }
            ChunkField::NewLength => {
                (ChunkField::NewPath, read_length(&field_bytes).min(MAX_PATH_BYTES))
            }
            ChunkField::NewPath => {
                self.tables.extend(table_of_index_file(&path()));
                (ChunkField::Header, HEADER_BYTES)
            }
            ChunkField::Offset => (ChunkField::Header, HEADER_BYTES),
        };
        self.field = next_field;
        self.field_length = length;
    }

    /// Records a chunk, and returns the field that follows its path, with its length. The types are
    /// `P` (payload), `R` (rename), `D` (delete), `S` (seek) and `E` (end of file).
    fn begin_chunk(&mut self, kind: u8, path: String) -> (ChunkField, usize) {
        match (kind, table_of_index_file(&path)) {
            (b'R' | b'D', Some(table)) => {
                self.tables.remove(&table);
            }
            (_, table) => self.tables.extend(table),
        }
        self.has_definitions |= kind == b'P' && path.ends_with(".frm");
        self.last_chunk_type = kind;
        self.last_chunk_path = path;
        match kind {
            // The payload's length and offset have 8 bytes each, and its checksum has 4.
            b'P' => (ChunkField::Sizes, 20),
            b'R' => (ChunkField::NewLength, 4),
            b'S' => (ChunkField::Offset, 8),
            _ => (ChunkField::Header, HEADER_BYTES),
        }
    }
}

fn read_length(bytes: &[u8]) -> usize {
    bytes.first_chunk().map_or(0, |bytes| u32::from_le_bytes(*bytes) as usize)
}

/// Returns the table of a MyISAM or Aria index file, which even an empty table has.
/// `shop/a#P#p0.MYI` belongs to `shop/a`.
fn table_of_index_file(path: &str) -> Option<String> {
    let (stem, extension) = path.rsplit_once('.')?;
    ["MYI", "MAI"].contains(&extension).then(|| stem.split('#').next().unwrap_or(stem).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chunk(kind: u8, path: &str, rest: &[u8]) -> Vec<u8> {
        [MAGIC, &[0, kind], &(path.len() as u32).to_le_bytes(), path.as_bytes(), rest].concat()
    }

    fn content(path: &str, bytes: &[u8]) -> Vec<u8> {
        chunk(b'P', path, &[&(bytes.len() as u64).to_le_bytes()[..], &[0; 12], bytes].concat())
    }

    fn passed(stream: &[u8], piece: usize) -> StreamFiles {
        let mut files = StreamFiles::new();
        stream.chunks(piece).for_each(|bytes| files.feed(bytes));
        files
    }

    #[test]
    fn tables_are_known_by_their_last_names() {
        let new = "./shop/new.MYI";
        let stream = [
            content("shop/a.MYI", b"XBSTCK01 is no head here"),
            content("./shop/b#P#p0.MAI", b"x"),
            content("shop/gone.MYI", b""),
            content("shop/old.MYI", b"y"),
            chunk(b'S', "shop/a.MYI", &[7; 8]),
            chunk(b'D', "shop/gone.MYI", b""),
            chunk(
                b'R',
                "shop/old.MYI",
                &[&(new.len() as u32).to_le_bytes()[..], new.as_bytes()].concat(),
            ),
            content("shop/c.ibd", b"z"),
        ]
        .concat();
        for piece in [1, 7, 1000] {
            let files = passed(&stream, piece);
            assert_eq!(
                files.tables().iter().collect::<Vec<_>>(),
                ["shop/a", "shop/b", "shop/new"],
                "{piece}"
            );
            assert!(!files.has_definitions());
            assert!(files.last_completed_file().is_none());
        }
    }

    #[test]
    fn the_first_definition_and_the_end_are_seen() {
        let begun = chunk(b'P', "shop/a.frm", b"");
        assert!(passed(&begun, 5).has_definitions());
        assert!(!passed(&begun[..begun.len() - 1], 5).has_definitions());
        let whole = [content("info", b"x"), chunk(b'E', "info", b"")].concat();
        assert_eq!(passed(&whole, 3).last_completed_file(), Some("info"));
        let longer = [&whole[..], b"X"].concat();
        for other in [&whole[..whole.len() - 1], &whole[1..], &longer[..]] {
            assert_eq!(passed(other, 3).last_completed_file(), None);
        }
    }
}
