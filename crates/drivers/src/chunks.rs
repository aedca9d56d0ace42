//! Source-side deduplication: a source on another host splits its files into chunks, and omits
//! those that the repository has.
//!
//! The reader of such a file yields a [`ChunkHeader`] for each chunk, followed by the content
//! unless that is omitted.

use serde::{Deserialize, Serialize};
use std::io::{self, Read};

/// A repository's chunker parameters, with sizes in bytes. Chunks made with other parameters would
/// not match the stored ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkerParams {
    /// The minimum chunk size, in bytes.
    pub min: usize,
    /// The target average chunk size, in bytes.
    pub average: usize,
    /// The maximum chunk size, in bytes.
    pub max: usize,
    /// The Rabin polynomial for content-defined chunking. `None` if all chunks have the same size.
    pub polynomial: Option<u64>,
}

/// The SHA-256 of a chunk's content.
pub type ChunkId = [u8; 32];

/// The index of the chunks that a repository already has, which one new snapshot may reference
/// without sending their content.
pub trait ChunkIndex: Send + Sync {
    /// Whether the repository has the chunk with this hash, so that its content need not be sent.
    fn contains(&self, id: &ChunkId) -> bool;
}

/// The header of a chunk, as the source sends it. The storage verifies all of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChunkHeader {
    /// The SHA-256 of the chunk's content.
    pub id: ChunkId,
    /// The length of the chunk's content in bytes, whether it is sent or not.
    pub size: u32,
    /// Whether the content follows this header. `false` if the repository already has the chunk.
    pub has_content: bool,
}

impl ChunkHeader {
    /// Encodes the header for the wire: the content flag, the big-endian size, and the ID.
    pub fn to_bytes(self) -> Vec<u8> {
        [&[u8::from(self.has_content)][..], &self.size.to_be_bytes(), &self.id].concat()
    }

    /// Reads the next header. Returns `None` at the end of the reader. A truncated header is an
    /// error.
    pub fn read(reader: &mut impl Read) -> io::Result<Option<ChunkHeader>> {
        let mut flag = vec![];
        if reader.by_ref().take(1).read_to_end(&mut flag)? == 0 {
            return Ok(None);
        }
        let mut size = [0; 4];
        reader.read_exact(&mut size)?;
        let mut id = ChunkId::default();
        reader.read_exact(&mut id)?;
        Ok(Some(ChunkHeader { id, size: u32::from_be_bytes(size), has_content: flag != [0] }))
    }
}
