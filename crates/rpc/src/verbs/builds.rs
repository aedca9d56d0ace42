//! Verbs for the builds of engines that Mainstay installs.
//!
//! The packages of an *unresolved* build are chosen only when it is installed. A *bundle* is the
//! stored form of a build, from which it can be installed without a download.

use super::{Done, Verb};
use mainstay_drivers::storage::RepositoryRef;
use mainstay_model::{
    build::{Build, EngineBuild},
    build_search::BuildSearch,
};
use serde::{Deserialize, Serialize};

/// The reply to [`StoreBundles`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct StoredBundles {
    /// The IDs of the builds that the repository has now.
    pub ids: Vec<String>,
    /// Why a build in use is not among them.
    pub problem: Option<String>,
}

verbs! {
    /// Lists the engine builds that this host knows, and whether each is installed.
    ListBuilds {} -> Vec<EngineBuild>;
    /// Returns the names of the builds that must be installed before this one.
    ListMissingBuilds as "BuildLacks" { id: String } -> Vec<String>;
    /// Installs the build, or repairs its changed files. Only the first host downloads; other hosts
    /// fetch from it. Returns how many files were repaired.
    InstallBuild { id: String } -> u64;
    /// Reports how the build's installed files differ from those that were unpacked, one sentence
    /// each.
    VerifyBuild { id: String } -> Vec<String>;
    /// Deletes the build. Refused while something on this host runs with it.
    RemoveBuild { id: String } -> Done;
    /// Searches the online package channel for a newer version of each of these engine builds, and
    /// keeps nothing. With `checks_packages`, new packages are downloaded and checked. Only for the
    /// first (control-plane) host.
    SearchBuilds { ids: Vec<String>, checks_packages: bool } -> Vec<BuildSearch>;
    /// Chooses the packages of each unresolved build among `ids`, and returns one build for each ID.
    /// Only for the first (control-plane) host.
    ResolveRecipes { ids: Vec<String> } -> Vec<Build>;
    /// Asks the repositories of an unresolved build what they offer now, and returns the list of
    /// builds with that knowledge. Only for the first (control-plane) host.
    ProbeBuild { id: String } -> Vec<EngineBuild>;
    /// Makes sure that the repository has a bundle of each of the builds `in_use`, and deletes the
    /// bundles of builds that are not among them or `needed`. Only for the first (control-plane) host.
    StoreBundles { repository: RepositoryRef, in_use: Vec<String>, needed: Vec<String> } -> StoredBundles;
    /// Verifies the repository's bundle of a build, and makes the build installable without a
    /// download. Returns whether there is one. Only for the first (control-plane) host.
    FetchBundle { repository: RepositoryRef, id: String } -> bool;
    /// Makes the engine build `id`, which a backup needs, installable until the agent restarts,
    /// after checking the `packages` that the backup lists against the online package channel. Only
    /// for the first (control-plane) host.
    ResolveBuild { id: String, packages: Vec<String> } -> Done;
    /// Sets the engine builds that the host knows besides its built-in catalogue. Returns the
    /// builds from `ResolveBuild` that it has installed and that `found` lacks. Only for the first
    /// (control-plane) host.
    ShareBuilds { found: Vec<Build> } -> Vec<Build>;
    /// Writes one piece of an uploaded engine bundle or archive. Offset 0 starts a new file.
    StoreUpload { upload: String, offset: u64, #[serde(with = "mainstay_model::console::base64_text")] data: Vec<u8> } -> Done;
    /// Imports the complete upload, and returns its builds, which can now be installed without a
    /// download.
    ImportUpload { upload: String } -> Vec<EngineBuild>;
}
