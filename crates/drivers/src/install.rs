//! Where an engine comes from, besides the builds in Mainstay's catalogue.

use crate::runtime::Exec;
use std::path::{Path, PathBuf};

/// The distributions whose packages are known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Distribution {
    Debian12,
    Debian13,
    Ubuntu2404,
}

impl Distribution {
    pub const ALL: &[Distribution] =
        &[Distribution::Debian12, Distribution::Debian13, Distribution::Ubuntu2404];

    /// Parses the text of `/etc/os-release`.
    pub fn read(os_release: &str) -> Option<Distribution> {
        let value = |key| {
            os_release
                .lines()
                .find_map(|line| line.strip_prefix(key))
                .map(|value| value.trim().trim_matches(['"', '\'']))
        };
        match (value("ID=")?, value("VERSION_ID=")?) {
            ("debian", "12") => Some(Distribution::Debian12),
            ("debian", "13") => Some(Distribution::Debian13),
            ("ubuntu", "24.04") => Some(Distribution::Ubuntu2404),
            _ => None,
        }
    }

    pub fn of_this_machine() -> Option<Distribution> {
        Distribution::read(&std::fs::read_to_string("/etc/os-release").ok()?)
    }
}

/// The distribution packages that provide a supported version of an engine.
#[derive(Debug, Clone, Copy)]
pub struct Packages {
    pub names: &'static str,
    pub on: &'static [Distribution],
}

impl Packages {
    pub const NONE: Packages = Packages { names: "", on: &[] };

    /// The command that installs the packages; `None` if the distribution `here` lacks them.
    pub fn command(&self, here: Option<Distribution>) -> Option<String> {
        here.filter(|here| self.on.contains(here))
            .map(|_| format!("sudo apt install {}", self.names))
    }
}

/// The `.tar.gz` that an engine's vendor publishes. The functions get the directories in which
/// engines are searched.
#[derive(Debug, Clone, Copy)]
pub struct Archive {
    /// The name of the archive's single top-level directory, without the version at its end.
    pub folder: &'static str,
    /// Where that directory goes below the build's directory, so that `discover` finds it.
    pub home: &'static str,
    /// Directories in the archive that are not unpacked.
    pub unused: &'static [&'static str],
    /// As [`mainstay_model::build::Build::check`].
    pub check: &'static [&'static str],
    /// Returns the names of the builds that must be installed first.
    pub lacks: fn(&[PathBuf]) -> Vec<&'static str>,
    /// Returns a command to run once in the unpacked directory.
    pub prepare: fn(&Path, &[PathBuf]) -> Option<Exec>,
}

impl Archive {
    pub const DEFAULT: Archive = Archive {
        folder: "",
        home: "",
        unused: &[],
        check: &[],
        lacks: |_| vec![],
        prepare: |_, _| None,
    };
}
