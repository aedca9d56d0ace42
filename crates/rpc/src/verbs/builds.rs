//! Verbs for the builds of engines that Mainstay installs.

use super::{Done, Verb};
use mainstay_model::build::EngineBuild;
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
    /// A part of a bundle or archive. Offset 0 begins the file.
    StoreUpload { upload: String, offset: u64, #[serde(with = "mainstay_model::console::base64_text")] data: Vec<u8> } -> Done;
    /// The builds of the complete upload, which can now be installed without a download.
    ImportUpload { upload: String } -> Vec<EngineBuild>;
}
