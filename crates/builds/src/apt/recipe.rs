//! A recipe names the main APT packages of an engine, without versions. Resolving it chooses their
//! newest versions, which gives a build. This file also says which build replaces another.

use super::index::Candidate;
use crate::entry;
use debversion::Version;
use mainstay_model::{
    Error, Result,
    build::{AptSource, Build, DebRelease, ID_LENGTH, SignedIndex, series},
};
use serde::Deserialize;
use sha2::{Digest, Sha256};
use std::{cmp::Ordering, collections::BTreeMap};

/// Every build has the tool that relocates it, and the locale `C.UTF-8` of its C library.
const COMMON_PACKAGES: [&str; 2] = ["patchelf", "libc-bin"];
/// Libraries for scripts and for PostgreSQL's compiler of queries, which builds leave out.
const UNUSED_LIBRARIES: [&str; 3] = ["libllvm", "libperl", "libpython"];

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Recipe {
    pub id: String,
    /// The name of the engine.
    pub name: String,
    title: String,
    /// The last known version in the repository. Builds stay in its series: 17 for 17.12, 8.1 for
    /// 8.1.1.
    pub version: String,
    #[serde(default)]
    license: String,
    /// Users see the title of the first repository as the source of the build.
    pub repositories: Vec<String>,
    /// The engine's own package comes first. Of their dependencies, only libraries are added.
    pub packages: Vec<String>,
    /// The package of each extension.
    #[serde(default)]
    extensions: BTreeMap<String, String>,
    /// The last known version of each package that has advisories. It decides which of them apply
    /// until the build is resolved.
    #[serde(default)]
    pub last_seen: BTreeMap<String, String>,
    /// A program in the build and its arguments, which must succeed after the install.
    check: Vec<String>,
    /// An estimate, as is `disk_bytes`.
    #[serde(default)]
    pub download_bytes: u64,
    #[serde(default)]
    disk_bytes: u64,
}

impl Recipe {
    pub fn validate(&self) -> Result<()> {
        let is_complete =
            ![&self.repositories, &self.packages, &self.check].iter().any(|list| list.is_empty());
        let are_words =
            [&self.id, &self.name, &self.version].iter().all(|text| entry::is_word(text));
        if is_complete && are_words {
            return Ok(());
        }
        let message =
            "it needs repositories, packages and a check, and single words as id, name and version";
        Err(Error::invalid("engine_repositories", message))
    }

    /// Lists the packages that the build needs by name, the engine's own first.
    pub fn named_packages(&self) -> impl Iterator<Item = &str> {
        self.packages
            .iter()
            .chain(self.extensions.values())
            .map(String::as_str)
            .chain(COMMON_PACKAGES)
    }

    /// Whether a build may have the package.
    pub fn includes(&self, package: &str) -> bool {
        let is_library = (package.starts_with("lib") || package.starts_with("zlib"))
            && !package.ends_with("-perl")
            && !UNUSED_LIBRARIES.iter().any(|unused| package.starts_with(unused));
        is_library || self.named_packages().any(|named| named == package)
    }

    pub(super) fn is_in_series(&self, engine: &Candidate) -> bool {
        series(upstream_number(&engine.version)) == series(&self.version)
    }

    /// Returns the build that stands for the recipe until its packages are chosen.
    pub fn unresolved(&self, arch: &str) -> Build {
        let hash = hex::encode(Sha256::digest(format!("recipe {} {arch}", self.id)));
        Build {
            id: hash[..ID_LENGTH].into(),
            name: self.name.clone(),
            title: self.title.clone(),
            version: self.version.clone(),
            arch: arch.into(),
            extensions: self.extensions.keys().cloned().collect(),
            license: self.license.clone(),
            disk_bytes: self.disk_bytes,
            check: self.check.clone(),
            is_archive: false,
            apt: Some(AptSource { recipe: self.id.clone(), indexes: vec![] }),
            files: vec![],
        }
    }

    /// Makes a build of these packages. It has only the extensions that are among them.
    pub(super) fn assemble(
        &self,
        arch: &str,
        mut packages: Vec<Candidate>,
        indexes: Vec<SignedIndex>,
    ) -> Result<Build> {
        packages.sort_by(|a, b| a.name.cmp(&b.name));
        let find = |name: &str| packages.iter().find(|package| package.name == name);
        let engine = find(&self.packages[0]).filter(|engine| self.is_in_series(engine));
        let engine = engine.ok_or_else(|| {
            Error::integrity(format!("it lacks the package {}", self.packages[0]))
        })?;
        let extensions = self.extensions.iter().filter(|(_, package)| find(package).is_some());
        entry::validate(Build {
            version: upstream_number(&engine.version).into(),
            extensions: extensions.map(|(name, _)| name.clone()).collect(),
            disk_bytes: packages.iter().map(|package| package.installed_bytes).sum(),
            apt: Some(AptSource { recipe: self.id.clone(), indexes }),
            files: packages.iter().map(|package| package.file.clone()).collect(),
            ..self.unresolved(arch)
        })
    }
}

/// Returns `11.8.10` for `1:11.8.10+ds-0+deb13u1`.
fn upstream_number(version: &Version) -> &str {
    let mut parts = version.upstream_version.split(|c: char| !c.is_ascii_digit() && c != '.');
    parts.next().unwrap_or_default().trim_end_matches('.')
}

/// Compares as `dpkg` does. Returns `None` if a version is invalid.
pub(crate) fn compare_deb_versions(a: &str, b: &str) -> Option<Ordering> {
    if a == b {
        return Some(Ordering::Equal);
    }
    Some(a.parse::<Version>().ok()?.cmp(&b.parse().ok()?))
}

/// Lists the packages of `new` that `old` lacks in that version, each with its order against the
/// old one. That order is `None` for an added package.
pub(crate) fn changed_packages<'a>(
    old: &'a Build,
    new: &'a Build,
) -> impl Iterator<Item = (&'a DebRelease, Option<Ordering>)> {
    let changed = new.debs().filter(|release| !old.debs().any(|known| known == *release));
    changed.map(|release| {
        let known = old.debs().find(|known| known.name == release.name);
        let order = known.map(|known| {
            compare_deb_versions(&release.version, &known.version).unwrap_or(Ordering::Less)
        });
        (release, order)
    })
}

/// Whether `new` is an update of `old`: it has the same recipe and series, no older package, and a
/// newer or a further one.
pub(crate) fn is_replaced_by(old: &Build, new: &Build) -> bool {
    let (Some(old_source), Some(new_source)) = (&old.apt, &new.apt) else { return false };
    let is_same_kind = old_source.recipe == new_source.recipe
        && old.arch == new.arch
        && series(&old.version) == series(&new.version);
    if !is_same_kind || old.is_unresolved() {
        return false;
    }
    let orders: Vec<_> = changed_packages(old, new).map(|(_, order)| order).collect();
    !orders.is_empty() && !orders.contains(&Some(Ordering::Less))
}
