//! Reads a repository's list of packages.

use crate::tree::decompressed;
use deb822_fast::Paragraph;
use debversion::Version;
use mainstay_model::{
    Result,
    build::{DebRelease, Package},
};
use memchr::memmem;
use std::{collections::HashMap, io::Read, ops::Range};

/// The most that is read of a decompressed list of packages. Debian's list has a tenth of this.
const MAX_LIST_BYTES: u64 = 512 << 20;

/// One version of a package in a repository.
#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub name: String,
    pub version: Version,
    /// Its path begins with the name of the repository.
    pub file: Package,
    pub installed_bytes: u64,
    /// The relations of `Pre-Depends` and `Depends`, separated by commas.
    pub depends: String,
}

/// A repository's list of packages. Of its tens of thousands of entries, only those that are asked
/// for are parsed.
pub(super) struct PackageList {
    repository: String,
    text: Vec<u8>,
    entries: HashMap<String, Vec<Range<usize>>>,
}

impl PackageList {
    pub fn read(repository: &str, file: impl Read) -> Result<PackageList> {
        let mut text = vec![];
        decompressed(file)?.take(MAX_LIST_BYTES).read_to_end(&mut text)?;
        let mut entries: HashMap<String, Vec<Range<usize>>> = HashMap::new();
        let mut start = 0;
        for end in memmem::find_iter(&text, "\n\n").map(|offset| offset + 2).chain([text.len()]) {
            let mut lines = text[start..end].split(|byte| *byte == b'\n');
            if let Some(name) = lines.find_map(|line| line.strip_prefix(b"Package: ")) {
                let name = String::from_utf8_lossy(name.trim_ascii()).into_owned();
                entries.entry(name).or_default().push(start..end);
            }
            start = end;
        }
        Ok(PackageList { repository: repository.into(), text, entries })
    }

    /// Lists the versions of a package. An incomplete entry is left out.
    pub fn candidates(&self, name: &str) -> impl Iterator<Item = Candidate> {
        let ranges = self.entries.get(name).into_iter().flatten();
        ranges.filter_map(|range| self.parse_entry(&self.text[range.clone()]))
    }

    fn parse_entry(&self, entry: &[u8]) -> Option<Candidate> {
        let fields: Paragraph = String::from_utf8_lossy(entry).trim().parse().ok()?;
        let name = fields.get("Package")?.to_string();
        let version = fields.get("Version")?;
        let kibibytes: u64 =
            fields.get("Installed-Size").and_then(|size| size.parse().ok()).unwrap_or(0);
        let relations =
            ["Pre-Depends", "Depends"].into_iter().filter_map(|field| fields.get(field));
        Some(Candidate {
            version: version.parse().ok()?,
            file: Package {
                path: format!(
                    "{}/{}",
                    self.repository,
                    fields.get("Filename")?.trim_start_matches("./")
                ),
                size: fields.get("Size")?.parse().ok()?,
                sha256: fields.get("SHA256")?.into(),
                deb: Some(DebRelease { name: name.clone(), version: version.into() }),
            },
            name,
            installed_bytes: kibibytes.saturating_mul(1024),
            depends: relations.collect::<Vec<_>>().join(","),
        })
    }
}
