//! Cuts files into chunks as restic does: at a fixed size, or by their content.

use crate::rabin::{Rabin, WINDOW};

/// The largest chunk size that a repository's config may set.
const MAX_CHUNK_BYTES: usize = 64 << 20;

pub struct Chunker {
    min: usize,
    max: usize,
    /// This is `None` if all chunks have the same size.
    rabin: Option<Rabin>,
}

impl Chunker {
    /// Without a polynomial, all chunks have the size `max`. Returns `None` for parameters that
    /// restic would not use.
    pub fn new(min: usize, average: usize, max: usize, polynomial: Option<u64>) -> Option<Chunker> {
        let rabin = match polynomial {
            Some(polynomial) => Some(Rabin::new(polynomial, average)?),
            None => None,
        };
        (WINDOW <= min && min <= max && max <= MAX_CHUNK_BYTES).then_some(Chunker {
            min,
            max,
            rabin,
        })
    }

    pub fn max_size(&self) -> usize {
        self.max
    }

    /// A buffer of this size holds at least one chunk most of the time.
    pub fn buffer_size(&self) -> usize {
        if self.rabin.is_some() { 4 << 20 } else { self.max.max(1 << 20) }
    }

    /// Returns the length of the first chunk of `bytes`, or `None` if more bytes are needed. The
    /// first `searched` bytes are known to have no boundary.
    pub fn cut(&self, bytes: &[u8], searched: usize) -> Option<usize> {
        let from = searched.max(self.min) - WINDOW;
        let bytes = &bytes[..bytes.len().min(self.max)];
        let found =
            self.rabin.as_ref().and_then(|rabin| Some(from + rabin.find(bytes.get(from..)?)?));
        found.or((bytes.len() == self.max).then_some(self.max))
    }
}
