//! Builds the chunker that the repository's config specifies.

use mainstay_checksums::chunker::Chunker;
use mainstay_drivers::chunks::ChunkerParams;
use mainstay_model::{Error, Result};
use rustic_core::repofile::{self, ConfigFile};

pub fn params(config: &ConfigFile) -> Option<ChunkerParams> {
    let average = config.chunk_size();
    Some(match config.chunker() {
        repofile::Chunker::FixedSize => {
            ChunkerParams { min: average, average, max: average, polynomial: None }
        }
        repofile::Chunker::Rabin => ChunkerParams {
            min: config.chunk_min_size(),
            average,
            max: config.chunk_max_size(),
            polynomial: Some(config.poly().ok()?),
        },
    })
}

pub fn from_config(config: &ConfigFile) -> Result<Chunker> {
    let chunker = params(config)
        .and_then(|params| Chunker::new(params.min, params.average, params.max, params.polynomial));
    chunker.ok_or_else(|| {
        Error::integrity("the repository's config has an invalid chunk size or polynomial")
    })
}
