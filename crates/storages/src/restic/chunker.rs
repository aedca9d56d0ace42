//! Cuts files into the chunks that become blobs, as the repository's config says.

use mainstay_checksums::rabin::{Rabin, WINDOW};
use mainstay_model::{Error, Result};
use rustic_core::repofile::{self, ConfigFile};

/// The largest chunk of a config that is believed.
const LARGEST: usize = 64 << 20;

pub struct Chunker {
    min: usize,
    max: usize,
    /// `None` if all chunks have the same size.
    rabin: Option<Rabin>,
}

impl Chunker {
    pub fn of(config: &ConfigFile) -> Result<Chunker> {
        let size = config.chunk_size();
        let chunker = match config.chunker() {
            repofile::Chunker::FixedSize => Some(Chunker { min: size, max: size, rabin: None }),
            repofile::Chunker::Rabin => config.poly().ok().and_then(|polynomial| Rabin::new(polynomial, size)).map(|rabin| Chunker {
                min: config.chunk_min_size(),
                max: config.chunk_max_size(),
                rabin: Some(rabin),
            }),
        };
        let valid = chunker.filter(|chunker| WINDOW <= chunker.min && chunker.min <= chunker.max && chunker.max <= LARGEST);
        valid.ok_or_else(|| Error::integrity("the repository's config has an invalid chunk size or polynomial"))
    }

    /// A buffer of this size holds at least one chunk most of the time.
    pub fn buffer_size(&self) -> usize {
        if self.rabin.is_some() { 4 << 20 } else { self.max.max(1 << 20) }
    }

    /// The length of the first chunk of `bytes`, if that is known without more of them. The first `searched` have no cut.
    pub fn cut(&self, bytes: &[u8], searched: usize) -> Option<usize> {
        let (from, bytes) = (searched.max(self.min) - WINDOW, &bytes[..bytes.len().min(self.max)]);
        let found = self.rabin.as_ref().and_then(|rabin| Some(from + rabin.find(bytes.get(from..)?)?));
        found.or((bytes.len() == self.max).then_some(self.max))
    }
}
