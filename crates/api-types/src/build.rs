//! Builds of engines that Mainstay installs.

pub use mainstay_model::build::{EngineBuild, InstallOffer, Vulnerability};
use mainstay_model::open_enum::OpenEnum;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// A build of an engine, and the hosts that have it.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct BuildOnHosts {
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
    /// Bytes that must be downloaded to install the build. `0` if the first host has its files.
    pub download_bytes: u64,
    /// Bytes that the build takes on a host. An estimate for an uploaded archive.
    pub disk_bytes: u64,
    /// Whether the build is installed on the first host.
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
    /// Names of the hosts that have installed the build.
    pub hosts: Vec<String>,
    /// Names of the hosts that could not be asked.
    pub unknown_hosts: Vec<String>,
    /// Names of the off-site storages that have the build, for a recovery without a download.
    #[serde(default)]
    pub stored_in: Vec<String>,
}

impl BuildOnHosts {
    pub fn new(build: EngineBuild, hosts: Vec<String>, unknown_hosts: Vec<String>) -> BuildOnHosts {
        let EngineBuild {
            id,
            name,
            title,
            version,
            extensions,
            license,
            download_bytes,
            disk_bytes,
            installed,
            replaced_by,
            advisories,
            extension_advisories,
            source,
            gets_fixes,
            unresolved,
            vulnerabilities,
            feature_vulnerabilities,
            priority,
            unavailable,
        } = build;
        BuildOnHosts {
            id,
            name,
            title,
            version,
            extensions,
            license,
            download_bytes,
            disk_bytes,
            installed,
            replaced_by,
            advisories,
            extension_advisories,
            source,
            gets_fixes,
            unresolved,
            vulnerabilities,
            feature_vulnerabilities,
            priority,
            unavailable,
            hosts,
            unknown_hosts,
            stored_in: vec![],
        }
    }

    pub fn build(&self) -> EngineBuild {
        let BuildOnHosts {
            id,
            name,
            title,
            version,
            extensions,
            license,
            download_bytes,
            disk_bytes,
            installed,
            replaced_by,
            advisories,
            extension_advisories,
            source,
            gets_fixes,
            unresolved,
            vulnerabilities,
            feature_vulnerabilities,
            priority,
            unavailable,
            ..
        } = self.clone();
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
            replaced_by,
            advisories,
            extension_advisories,
            source,
            gets_fixes,
            unresolved,
            vulnerabilities,
            feature_vulnerabilities,
            priority,
            unavailable,
        }
    }
}

/// Builds to install. One that is installed is verified, and repaired if its files were changed.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct InstallEngines {
    /// Each is the ID of a build, or `NAME`, `NAME@VERSION` or `NAME@VERSION+EXTENSION` for the
    /// newest build that matches.
    pub engines: Vec<String>,
    /// Hosts to install on, besides the first host. Other hosts get a build when a node needs it.
    #[serde(default)]
    pub hosts: Vec<String>,
}

/// A search of the channel for newer builds. It changes no cluster.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UpdateEngines {
    /// `NAME` or `NAME@VERSION`. Without it, all builds that are installed or in use are checked.
    #[serde(default)]
    pub engine: Option<String>,
}

/// `intact`: the files are as they were installed. `changed`: they are not. `unknown`: they could
/// not be checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BuildState {
    Intact,
    Changed,
    Unknown,
}

/// The result of verifying a build on one host.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct BuildCheck {
    /// The build, as `NAME@VERSION+ID`.
    pub build: String,
    /// Name of the host.
    pub host: String,
    /// Whether the files are as they were installed.
    #[schema(value_type = BuildState)]
    pub state: OpenEnum<BuildState>,
    /// The first 100 differences, or why the files could not be checked, one sentence each.
    pub details: Vec<String>,
}

/// The results of verifying a build.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct BuildChecks {
    /// One result for each host that has the build or could not be asked.
    pub items: Vec<BuildCheck>,
}

/// The builds in an uploaded file.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ImportedBuilds {
    /// The builds, which can now be installed without a download.
    pub items: Vec<EngineBuild>,
}
