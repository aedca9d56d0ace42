//! Verbs for the builds of engines that Mainstay installs.

use super::{Done, Verb};
use mainstay_model::{
    build::{Build, EngineBuild},
    build_search::BuildSearch,
};
use serde::{Deserialize, Serialize};

verbs! {
    /// The builds that this host knows, and whether it has installed them.
    ListBuilds {} -> Vec<EngineBuild>;
    /// Names of the builds that must be installed before this one.
    BuildLacks { id: String } -> Vec<String>;
    /// The build is installed and its files are unchanged. Only the first host downloads; the others ask it. Returns how many
    /// files were repaired.
    InstallBuild { id: String } -> u64;
    /// How the installed files differ from those that were unpacked, one sentence each.
    VerifyBuild { id: String } -> Vec<String>;
    /// Refused while something on this host runs with the build.
    RemoveBuild { id: String } -> Done;
    /// Searches the channel for a successor of each of these builds, and keeps nothing. With `checks_packages`, new packages are
    /// downloaded and checked. Only for the first host, as are the next two.
    SearchBuilds { ids: Vec<String>, checks_packages: bool } -> Vec<BuildSearch>;
    /// Checks a backup's list of packages against the channel. The build can then be installed until the agent restarts.
    ResolveBuild { id: String, packages: Vec<String> } -> Done;
    /// The builds that the host knows besides its catalogue. Returns those that it has installed for a backup, and that the list lacks.
    ShareBuilds { found: Vec<Build> } -> Vec<Build>;
    /// A part of a bundle or archive. Offset 0 begins the file.
    StoreUpload { upload: String, offset: u64, #[serde(with = "mainstay_model::console::base64_text")] data: Vec<u8> } -> Done;
    /// The builds of the complete upload, which can now be installed without a download.
    ImportUpload { upload: String } -> Vec<EngineBuild>;
}
