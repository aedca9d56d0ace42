//! Builds of engines that Mainstay installs, and versions that name them.
//!
//! A version is *pinned* if the IDs of its builds follow it: `18.6+3fa9c1d2e4b5`. Clusters and
//! backups store that form, so the version always names the build too. A version without an ID
//! means a system package of the machine.

use crate::{ActionKind, Error, Result, error::sanitize};
use serde::{Deserialize, Serialize};
use std::{
    cmp::{Ordering, Reverse},
    collections::{BTreeMap, BTreeSet},
};

/// The number of hexadecimal digits in a build's ID.
pub const ID_LENGTH: usize = 12;
/// The hint in errors about an engine version that Mainstay cannot install itself.
pub const OTHER_VERSIONS_HINT: &str = "other versions must be installed as packages of the machine";

/// The feature of advisories that apply only to a cluster with shards.
pub const SHARDS_FEATURE: &str = "shards";
/// The feature of advisories that apply only if a database user is limited to some keys.
pub const PREFIX_USERS_FEATURE: &str = "prefix-users";

/// A build: an exact set of an engine's program files, with all that is needed to install the same
/// files on any host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Build {
    /// The build's ID. It is derived from the name, version and files, and computed whenever an
    /// entry is read.
    #[serde(default)]
    pub id: String,
    /// The name of an engine, or of a dependency such as `java`.
    pub name: String,
    /// The display name, such as `PostgreSQL`.
    pub title: String,
    pub version: String,
    /// The processor architecture that the build runs on.
    pub arch: String,
    /// The database extensions that the build includes, besides the engine's own.
    #[serde(default)]
    pub extensions: Vec<String>,
    /// The engine's license, as an SPDX expression. Empty for an uploaded archive.
    #[serde(default)]
    pub license: String,
    /// The disk space that the installed build takes.
    pub disk_bytes: u64,
    /// A program in the build and its arguments, which must succeed after the install.
    #[serde(default)]
    pub check: Vec<String>,
    /// Whether the build is a single archive from the engine's vendor. Otherwise its files are
    /// packages.
    #[serde(default)]
    pub is_archive: bool,
    /// Present if the packages come from APT repositories, and not from the conda channel.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub apt: Option<AptSource>,
    /// The packages or the archive to download.
    pub files: Vec<Package>,
}

/// One file to download for a build.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Package {
    /// The file's path below the conda channel, or the name of an APT repository and the path there.
    pub path: String,
    /// The file's size in bytes.
    pub size: u64,
    pub sha256: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deb: Option<DebRelease>,
}

/// The name and the full version of a package of an APT repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DebRelease {
    pub name: String,
    pub version: String,
}

/// How a build was assembled from APT repositories.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AptSource {
    /// The ID of the recipe that names its main packages.
    pub recipe: String,
    pub indexes: Vec<SignedIndex>,
}

/// The files with which a repository vouches for its packages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedIndex {
    pub repository: String,
    /// The signed file `InRelease`, which has the checksum of `packages`.
    pub release: Package,
    /// The list of packages with their checksums.
    pub packages: Package,
}

impl Build {
    /// Whether the build is *unresolved*: it has no files yet, and stands for the newest packages
    /// of its recipe. Those are chosen when it is installed.
    pub fn is_unresolved(&self) -> bool {
        self.files.is_empty()
    }

    pub fn indexes(&self) -> &[SignedIndex] {
        self.apt.as_ref().map_or(&[], |source| &source.indexes)
    }

    /// Lists the files that a bundle of the build has: the packages and the signed indexes.
    pub fn bundled_files(&self) -> impl Iterator<Item = &Package> {
        let indexes = self.indexes().iter().flat_map(|index| [&index.release, &index.packages]);
        self.files.iter().chain(indexes)
    }

    pub fn debs(&self) -> impl Iterator<Item = &DebRelease> {
        self.files.iter().filter_map(|file| file.deb.as_ref())
    }

    /// The title and version, for display: `PostgreSQL 18.6`.
    pub fn label(&self) -> String {
        format!("{} {}", self.title, self.version)
    }

    /// Converts the build to the form that the API shows.
    pub fn to_engine_build(&self, installed: bool, download_bytes: u64) -> EngineBuild {
        let Build { id, name, title, version, extensions, license, disk_bytes, .. } = self.clone();
        EngineBuild {
            id,
            name,
            title,
            version,
            extensions,
            license,
            download_bytes,
            disk_bytes,
            installed,
            gets_fixes: self.apt.is_some(),
            unresolved: self.is_unresolved(),
            ..EngineBuild::default()
        }
    }
}

/// A build of an engine that Mainstay has installed or can install.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct EngineBuild {
    /// ID of the build. It stands for exactly these files.
    pub id: String,
    /// Name of the engine, or `java`.
    pub name: String,
    /// Display name.
    pub title: String,
    /// Version of the engine.
    pub version: String,
    /// Extensions that the build includes, besides the engine's own.
    pub extensions: Vec<String>,
    /// License of the engine, as an SPDX expression. Empty for an uploaded archive.
    pub license: String,
    /// Bytes that must be downloaded to install the build. `0` if the control-plane host has its
    /// files.
    pub download_bytes: u64,
    /// Bytes that the build takes on a host. An estimate for an uploaded archive.
    pub disk_bytes: u64,
    /// Whether the build is installed on the control-plane host.
    pub installed: bool,
    /// ID of the newest known build that replaces this one: a later patch release, or the same
    /// version with newer libraries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_by: Option<String>,
    /// Vulnerabilities and other serious faults that Mainstay knows of, one sentence each. An empty
    /// list does not mean that there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub advisories: Vec<String>,
    /// Those of `advisories` that matter only to a database with an extension, by its name in SQL.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub extension_advisories: BTreeMap<String, Vec<String>>,
    /// Where the packages come from, such as `Debian 13`. Absent for an uploaded archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Whether the source is a repository that publishes security fixes.
    #[serde(default)]
    pub gets_fixes: bool,
    /// Whether the packages are chosen only when the build is installed. The installed build then
    /// has another ID, and may have a later version.
    #[serde(default)]
    pub unresolved: bool,
    /// Those of `advisories` that a client of any cluster can reach. A new cluster gets the build
    /// only if `accept_vulnerabilities` names them all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub vulnerabilities: Vec<Vulnerability>,
    /// Holes that a client can reach only if the cluster uses an extension or a feature, by its name.
    /// The features are `shards` and `prefix-users`, and their use needs `accept_vulnerabilities`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub feature_vulnerabilities: BTreeMap<String, Vec<Vulnerability>>,
    /// Among builds that are equally safe, the one with the highest priority is the default.
    #[serde(default)]
    pub priority: u32,
    /// Why the build's source could not be used when it was tried in the last five minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unavailable: Option<String>,
}

/// A known hole in a build that a client of the cluster can reach.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Vulnerability {
    /// Name by which it is accepted, such as a CVE.
    pub id: String,
    /// What a client can do.
    pub text: String,
}

impl EngineBuild {
    /// The version with the build's ID: `18.6+3fa9c1d2e4b5`.
    pub fn pinned_version(&self) -> String {
        pin_version(&self.version, [&self.id])
    }

    /// The command-line argument that names exactly this build: `postgres@18.6+3fa9c1d2e4b5`.
    pub fn spec(&self) -> String {
        format!("{}@{}", self.name, self.pinned_version())
    }

    /// The title, version and extensions, for display: `PostgreSQL 18.6 with pgvector`.
    pub fn label(&self) -> String {
        let later = if self.unresolved { " or later" } else { "" };
        format!("{} {}{later}{}", self.title, self.version, self.extensions_text())
    }

    /// The end of the label: ` with pgvector`, or nothing.
    pub fn extensions_text(&self) -> String {
        match self.extensions.len() {
            0 => String::new(),
            1 | 2 => format!(" with {}", self.extensions.join(" and ")),
            count => format!(" with {count} extensions"),
        }
    }

    /// Lists the advisories that matter to a cluster whose databases have these extensions.
    pub fn advisories_with(&self, extensions: &[String]) -> Vec<&str> {
        let is_irrelevant = |advisory: &String| {
            let mut of_extensions = self.extension_advisories.iter();
            of_extensions.any(|(name, all)| all.contains(advisory) && !extensions.contains(name))
        };
        self.advisories.iter().filter(|text| !is_irrelevant(text)).map(String::as_str).collect()
    }

    /// A warning with the build's advisories and how to get a newer build. `None` if it has no
    /// advisories. Those of an extension are left to the clusters that use it.
    pub fn warning(&self) -> Option<String> {
        let update = ActionKind::UpdateEngines.target(&self.name);
        let remedy = match &self.replaced_by {
            Some(id) => format!("The newer build {id} is available"),
            None => format!("No newer build is known; {update} searches for one"),
        };
        let advisories = self.advisories_with(&[]);
        (!advisories.is_empty()).then(|| {
            format!("{} has known problems: {}. {remedy}", self.label(), advisories.join("; "))
        })
    }
}

/// What must be installed before a request can succeed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct InstallOffer {
    /// The missing builds. Send their IDs as `engines` to `POST /engine-builds`.
    pub builds: Vec<EngineBuild>,
    /// Names of the hosts that need the builds, besides the control-plane host.
    pub hosts: Vec<String>,
}

impl InstallOffer {
    /// The total download size of the missing builds.
    pub fn download_bytes(&self) -> u64 {
        self.builds.iter().map(|build| build.download_bytes).sum()
    }

    /// The names of the missing builds for display, separated by commas.
    pub fn label(&self) -> String {
        self.builds.iter().map(EngineBuild::label).collect::<Vec<_>>().join(", ")
    }

    /// The `mainstay engine install` command that installs the missing builds.
    pub fn command(&self) -> String {
        let hosts = self.hosts.iter().map(|host| format!("--host {host}"));
        format!(
            "mainstay engine install {}",
            self.builds.iter().map(EngineBuild::spec).chain(hosts).collect::<Vec<_>>().join(" ")
        )
    }
}

/// Whether the text has the form of a build ID: 12 lower-case hexadecimal digits.
pub fn is_build_id(text: &str) -> bool {
    text.len() == ID_LENGTH && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
}

/// Splits a version into the server's own version and the build IDs after it. Other text after a
/// `+` stays a part of the version.
pub fn split_version(version: &str) -> (&str, Option<&str>) {
    match version.split_once('+') {
        Some((plain, ids)) if ids.split('+').all(is_build_id) => (plain, Some(ids)),
        _ => (version, None),
    }
}

/// The version without its build IDs.
pub fn plain_version(version: &str) -> &str {
    split_version(version).0
}

/// The build IDs at the end of a version such as `18.6+3fa9c1d2e4b5`. Empty if it has none.
pub fn build_ids(version: &str) -> Vec<&str> {
    split_version(version).1.map_or(vec![], |ids| ids.split('+').collect())
}

/// Whether the version ends with build IDs, as `18.6+3fa9c1d2e4b5` does.
pub fn is_pinned(version: &str) -> bool {
    split_version(version).1.is_some()
}

/// Appends build IDs to a version, so that it names exact program files: `18.6+3fa9c1d2e4b5`.
pub fn pin_version(version: &str, ids: impl IntoIterator<Item: AsRef<str>>) -> String {
    ids.into_iter().fold(version.into(), |pinned, id| format!("{pinned}+{}", id.as_ref()))
}

/// Compares versions numerically: `9.6` is less than `15.2`, and that is less than `15.18`.
pub fn compare_versions(a: &str, b: &str) -> Ordering {
    version_numbers(a).cmp(&version_numbers(b))
}

/// The components of a version. One that is not a number counts as 0.
pub fn version_numbers(version: &str) -> Vec<u64> {
    plain_version(version).split('.').map(|part| part.parse().unwrap_or(0)).collect()
}

/// The numbers that a patch release keeps: 18 of 18.6, and 9.1 of 9.1.0.
pub fn series(version: &str) -> Vec<u64> {
    let mut numbers = version_numbers(version);
    numbers.truncate(if numbers.len() > 2 { 2 } else { 1 });
    numbers
}

/// A version requirement from a user: `18`, `18.6`, `18+postgis`, `18.6+3fa9c1d2e4b5`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VersionRequirement {
    /// The leading components of the version. Empty matches any version.
    pub version: String,
    /// The required extensions and build IDs.
    pub tags: Vec<String>,
}

impl VersionRequirement {
    /// Parses a requirement such as `18+postgis`. `latest` and an empty text match any version.
    pub fn parse(text: &str) -> VersionRequirement {
        let mut parts = text.split('+').map(|part| part.trim().to_ascii_lowercase());
        let version = parts.next().filter(|version| version != "latest").unwrap_or_default();
        VersionRequirement {
            version: version.trim_start_matches('v').into(),
            tags: parts.filter(|tag| !tag.is_empty()).collect(),
        }
    }

    /// Whether the version begins with the required components, ignoring `tags`: `15` matches
    /// 15.18, and `15.1` does not.
    pub fn matches_version(&self, version: &str) -> bool {
        let mut parts = plain_version(version).split('.');
        self.version.is_empty() || self.version.split('.').all(|part| parts.next() == Some(part))
    }

    /// Whether an installed version, such as `18.6+3fa9c1d2e4b5`, meets the requirement. The
    /// extensions that its build IDs include are looked up in `builds`.
    pub fn matches(&self, version: &str, builds: &[EngineBuild]) -> bool {
        let ids = build_ids(version);
        let extensions: Vec<&String> = builds
            .iter()
            .filter(|build| ids.contains(&build.id.as_str()))
            .flat_map(|b| &b.extensions)
            .collect();
        // The extension `pgvector` also matches `vector`, which is its name in SQL.
        let is_extension = |tag: &String| {
            extensions.iter().any(|name| *name == tag || name.strip_prefix("pg") == Some(tag))
        };
        // The version of an unresolved build follows its repository, so its ID is enough.
        let is_named = |build: &EngineBuild| {
            build.unresolved && self.tags.contains(&build.id) && ids.contains(&build.id.as_str())
        };
        (self.matches_version(version) || builds.iter().any(is_named))
            && self.tags.iter().all(|tag| ids.contains(&tag.as_str()) || is_extension(tag))
    }

    /// Returns the best of the builds that meet the requirement, as `rank` orders them.
    pub fn best_match<'a>(&self, builds: &'a [EngineBuild]) -> Option<&'a EngineBuild> {
        let candidates =
            builds.iter().filter(|build| self.matches(&build.pinned_version(), builds));
        candidates.max_by_key(|build| self.rank(build))
    }

    /// Orders builds, the best one last. It prefers one that is available, then the safest, and
    /// then the newest series; without a required version, the priority counts before the series.
    /// Of builds with the same version, it prefers one with fewer extensions, then an unresolved
    /// one, and then one that no other replaces.
    fn rank(&self, build: &EngineBuild) -> impl Ord + use<> {
        let accepts_any_version = self.version.is_empty();
        let safety = (
            build.vulnerabilities.is_empty(),
            accepts_any_version && build.gets_fixes,
            build.extension_advisories.is_empty(),
        );
        (
            build.unavailable.is_none(),
            safety,
            accepts_any_version.then_some(build.priority),
            series(&build.version),
            build.gets_fixes,
            build.priority,
            version_numbers(&build.version),
            Reverse(build.extensions.len()),
            build.unresolved,
            build.replaced_by.is_none(),
        )
    }
}

/// The builds that `postgres`, `postgres@18+postgis` or an ID may mean, in the order of `builds`.
pub fn matching_builds(spec: &str, builds: &[EngineBuild]) -> Vec<EngineBuild> {
    let (name, required) = parse_spec(spec);
    builds
        .iter()
        .filter(|build| is_named(build, name) && required.matches(&build.pinned_version(), builds))
        .cloned()
        .collect()
}

/// The build to install for `spec`. If none matches, the error says which builds exist.
pub fn choose_build(spec: &str, builds: &[EngineBuild]) -> Result<EngineBuild> {
    let (_, required) = parse_spec(spec);
    let candidates = matching_builds(spec, builds).into_iter();
    if let Some(best) = candidates.max_by_key(|build| required.rank(build)) {
        return Ok(best);
    }
    let hint = no_match_hint(spec, builds);
    Err(Error::invalid("engines", format!("Mainstay has no build of {}; {hint}", sanitize(spec))))
}

/// Tells a user whose `spec` matches no build what is available. The first guess that fits wins:
/// the name is that of an extension, of a file, or of no engine, or the version does not exist.
fn no_match_hint(spec: &str, builds: &[EngineBuild]) -> String {
    let (name, required) = parse_spec(spec);
    let same_name: Vec<EngineBuild> =
        builds.iter().filter(|build| is_named(build, name)).cloned().collect();
    let names: BTreeSet<&str> = builds.iter().map(|build| build.name.as_str()).collect();
    let build_with_extension = builds.iter().find(|build| {
        build.extensions.iter().any(|extension| extension.eq_ignore_ascii_case(name))
    });
    // `.t` begins the endings of archives, such as `.tar.gz` and `.tgz`.
    let looks_like_file = name.contains('/') || name.contains(".t");
    match build_with_extension {
        Some(build) => format!(
            "it comes with an engine: `mainstay engine install {} --with {name}`",
            build.name
        ),
        None if looks_like_file => "for a file, use --from".into(),
        None if names.is_empty() => "it has no builds for this kind of processor".into(),
        None if same_name.is_empty() => format!(
            "it has builds of {}, and uses packages for the rest",
            Vec::from_iter(names).join(", ")
        ),
        None if required.tags.is_empty() => {
            format!("it has {}; {OTHER_VERSIONS_HINT}", describe_builds(&same_name))
        }
        None => format!(
            "it has {}; extensions that are a part of the engine need no --with",
            describe_builds(&same_name)
        ),
    }
}

/// Lists the versions and extensions of the builds: `17.10, 18.6 (extensions: pgvector, postgis)`.
pub fn describe_builds(builds: &[EngineBuild]) -> String {
    let mut versions: Vec<&str> = builds.iter().map(|build| build.version.as_str()).collect();
    versions.sort_by(|a, b| compare_versions(a, b));
    versions.dedup();
    let extensions: BTreeSet<&str> =
        builds.iter().flat_map(|build| &build.extensions).map(String::as_str).collect();
    match extensions.is_empty() {
        true => versions.join(", "),
        false => format!(
            "{} (extensions: {})",
            versions.join(", "),
            Vec::from_iter(extensions).join(", ")
        ),
    }
}

/// Splits a spec such as `postgres@18+postgis` into the name and the version requirement.
pub fn parse_spec(spec: &str) -> (&str, VersionRequirement) {
    let (name, rest) = spec
        .trim()
        .split_at(spec.trim().find(['@', ':', '=', ' ', '+']).unwrap_or(spec.trim().len()));
    (name, VersionRequirement::parse(rest.trim_start_matches(['@', ':', '=', ' '])))
}

/// Separates the engine `postgres@18` into its name and its version. A `version` that is given too
/// may add extensions: with `18+postgis` or `+postgis`, the result has the version `18+postgis`.
/// An error if the two version numbers differ.
pub fn split_engine(engine: &str, version: Option<&str>) -> Result<(String, Option<String>)> {
    let Some((name, attached)) = engine.split_once(['@', ':']) else {
        return Ok((engine.into(), version.map(String::from)));
    };
    let version = version.unwrap_or_default();
    let number = version.split('+').next().unwrap_or_default();
    if !number.is_empty() && attached.split('+').next() != Some(number) {
        let sentence = format!(
            "the engine {} and the version {} disagree; give the version only once",
            sanitize(engine),
            sanitize(number)
        );
        return Err(Error::invalid("version", sentence));
    }
    Ok((name.into(), Some(format!("{attached}{}", &version[number.len()..]))))
}

/// Whether `name` is the build's engine name, display name or ID, ignoring case.
fn is_named(build: &EngineBuild, name: &str) -> bool {
    [&build.name, &build.title, &build.id].iter().any(|known| known.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn builds() -> Vec<EngineBuild> {
        let one = |id: char, version: &str, extensions: &[&str]| EngineBuild {
            id: id.to_string().repeat(ID_LENGTH),
            name: "memo".into(),
            title: "MemoDB".into(),
            version: version.into(),
            extensions: extensions.iter().map(|name| name.to_string()).collect(),
            ..EngineBuild::default()
        };
        vec![
            one('a', "9.10", &[]),
            one('b', "18.6", &[]),
            one('c', "18.6", &["maps"]),
            one('d', "18.6", &[]),
            one('e', "18.4", &[]),
        ]
    }

    #[test]
    fn an_engine_can_carry_its_version() {
        for (engine, version, name, wanted) in [
            ("Some Engine", None, "Some Engine", None),
            ("db", Some("17"), "db", Some("17")),
            ("db@18", None, "db", Some("18")),
            ("db:18.6", None, "db", Some("18.6")),
            ("db@18", Some("+maps"), "db", Some("18+maps")),
            ("db@18+maps", Some("18"), "db", Some("18+maps")),
        ] {
            assert_eq!(
                split_engine(engine, version).unwrap(),
                (name.to_string(), wanted.map(String::from)),
                "{engine}"
            );
        }
        assert!(split_engine("db@18", Some("17")).is_err());
    }

    #[test]
    fn only_ids_pin_a_version() {
        assert_eq!(
            split_version("18.6+0123456789ab+ba9876543210"),
            ("18.6", Some("0123456789ab+ba9876543210"))
        );
        assert_eq!(split_version("1.31.2+rke2r1"), ("1.31.2+rke2r1", None));
        assert_eq!(build_ids(&pin_version("4.1", ["0123456789ab"])), ["0123456789ab"]);
        assert_eq!(compare_versions("18.6+0123456789ab", "18.4"), Ordering::Greater);
    }

    #[test]
    fn a_build_is_chosen_as_people_name_it() {
        for (spec, id) in [
            ("memo", 'd'),
            (" MemoDB@18 ", 'd'),
            ("memo:latest", 'd'),
            ("memo=18.4", 'e'),
            ("memo 9", 'a'),
            ("memo@v9.10", 'a'),
            ("memo+Maps", 'c'),
            ("memo@18+maps", 'c'),
            ("memo@18.6+bbbbbbbbbbbb", 'b'),
            ("eeeeeeeeeeee", 'e'),
        ] {
            assert!(choose_build(spec, &builds()).unwrap().id.starts_with(id), "{spec}");
        }
    }

    #[test]
    fn a_build_that_gets_fixes_is_the_default() {
        let mut builds = builds();
        builds[0].gets_fixes = true;
        builds[4].gets_fixes = true;
        for (spec, id) in [("memo", 'e'), ("memo@18", 'e'), ("memo@18.6", 'd')] {
            assert!(choose_build(spec, &builds).unwrap().id.starts_with(id), "{spec}");
        }
        builds[4].gets_fixes = false;
        for (spec, id) in [("memo", 'a'), ("memo@18", 'd'), ("memo+maps", 'c')] {
            assert!(choose_build(spec, &builds).unwrap().id.starts_with(id), "{spec}");
        }
    }

    #[test]
    fn the_first_source_that_is_available_and_fixed_is_the_default() {
        let mut builds = builds();
        let chosen = |spec, builds: &[EngineBuild]| choose_build(spec, builds).unwrap().id;
        for (index, priority) in [(0, 3), (4, 2), (1, 1)] {
            builds[index].gets_fixes = true;
            builds[index].priority = priority;
        }
        assert!(chosen("memo", &builds).starts_with('a'));
        builds[0].extension_advisories.insert("maps".into(), vec!["it leaks".into()]);
        assert!(chosen("memo", &builds).starts_with('e'));
        builds[4].unavailable = Some("its index expired".into());
        assert!(chosen("memo", &builds).starts_with('b'));
        builds[1].vulnerabilities.push(Vulnerability { id: "CVE-1".into(), text: "a hole".into() });
        assert!(chosen("memo", &builds).starts_with('a'));
        assert!(chosen("memo@18", &builds).starts_with('d'));
        assert!(chosen("memo@18.4", &builds).starts_with('e'));
    }

    #[test]
    fn a_refusal_says_what_there_is() {
        for spec in ["memo@9.1", "memo@1", "memo@9+maps", "memo@18.6.1"] {
            assert!(
                choose_build(spec, &builds())
                    .unwrap_err()
                    .message
                    .contains("it has 9.10, 18.4, 18.6 (extensions: maps)"),
                "{spec}"
            );
        }
        for (spec, hint) in [
            ("other", "it has builds of memo"),
            ("maps", "install memo --with maps"),
            ("engines.tar", "--from"),
        ] {
            assert!(choose_build(spec, &builds()).unwrap_err().message.contains(hint), "{spec}");
        }
    }
}
