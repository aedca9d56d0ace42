//! Reads and validates the catalogue entries of builds. Their names become paths, so every entry is
//! validated here before it is used.
//!
//! A build is a set of packages that runs one engine, and its entry is the JSON that lists them.

use crate::{
    advisories::{self, Advisory},
    mirror::Mirror,
    recipes::Recipes,
};
use mainstay_model::{
    Error, Result,
    build::{Build, EngineBuild, ID_LENGTH},
    error::sanitize,
};
use sha2::{Digest, Sha256};

/// This machine's architecture, by Debian's name.
pub const ARCH: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };

/// The builds that can be downloaded, and from where.
#[derive(Debug, Clone, Default)]
pub struct Catalogue {
    pub builds: Vec<Build>,
    pub mirror: Option<Mirror>,
    pub recipes: Recipes,
    advisories: Vec<Advisory>,
}

impl Catalogue {
    /// Creates a catalogue without builds. `recipes` and `advisories` are JSON.
    pub fn new(recipes: &str, advisories: &str, mirror: Option<Mirror>) -> Result<Catalogue> {
        let recipes = serde_json::from_str(recipes).map_err(Error::internal)?;
        let advisories = serde_json::from_str(advisories).map_err(Error::internal)?;
        Ok(Catalogue { builds: vec![], mirror, recipes, advisories })
    }

    /// Describes the build for users, with its advisories and its replacement among `known`.
    pub fn entry(
        &self,
        build: &Build,
        known: &[Build],
        installed: bool,
        download_bytes: u64,
    ) -> EngineBuild {
        let replaced_by = self.recipes.replacement(build, known).map(|next| next.id.clone());
        EngineBuild {
            replaced_by,
            advisories: advisories::for_build(build, &self.advisories),
            ..build.to_engine_build(installed, download_bytes)
        }
    }

    /// Adds the entries of a JSON list that are not there yet.
    pub fn add(&mut self, json: &[u8]) -> Result<()> {
        for build in read(json)? {
            if self.builds.iter().all(|known| known.id != build.id) {
                self.builds.push(build);
            }
        }
        Ok(())
    }
}

pub(crate) fn read(json: &[u8]) -> Result<Vec<Build>> {
    let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
    let builds: Vec<Build> = serde_json::from_slice(json)
        .map_err(|e| Error::invalid("catalogue", format!("not a list of builds: {e}")))?;
    builds.into_iter().map(validate).collect()
}

/// Validates the entry, and computes its ID. The ID is the start of a hash over the name, the
/// version and the checksums of the files, in their order.
pub(crate) fn validate(build: Build) -> Result<Build> {
    let is_word = |text: &str| {
        let is_allowed = |b: u8| b.is_ascii_alphanumeric() || b"._-".contains(&b);
        text.len() <= 40
            && text.starts_with(|c: char| c.is_ascii_alphanumeric())
            && text.bytes().all(is_allowed)
    };
    let is_safe_relative_path = |path: &str| {
        path.split('/')
            .all(|part| !["", ".", ".."].contains(&part) && !part.contains(['?', '#', '%', '\\']))
    };
    let problem = if ![&build.name, &build.version, &build.arch]
        .into_iter()
        .chain(&build.extensions)
        .all(|text| is_word(text))
    {
        "name, version, architecture and extensions must be single words"
    } else if build.files.is_empty() || !build.files.iter().all(|file| is_sha256(&file.sha256)) {
        "every file needs its SHA-256"
    } else if !build
        .files
        .iter()
        .map(|file| &file.path)
        .chain(build.check.first())
        .all(|path| is_safe_relative_path(path))
    {
        "a path leaves its directory"
    } else {
        let files: String = build.files.iter().map(|file| format!("{}\n", file.sha256)).collect();
        let hash =
            hex::encode(Sha256::digest(format!("{} {}\n{files}", build.name, build.version)));
        return Ok(Build { id: hash[..ID_LENGTH].into(), ..build });
    };
    Err(Error::invalid(
        "catalogue",
        format!(
            "the entry of {} {} is invalid: {problem}",
            sanitize(&build.name),
            sanitize(&build.version)
        ),
    ))
}

pub(crate) fn is_sha256(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
}
