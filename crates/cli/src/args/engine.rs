//! `mainstay engine …`

use super::values::{List, parse_names};
use clap::{Args, Subcommand, builder::PossibleValuesParser};
use mainstay_builds::Mirror;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct Engine {
    #[command(subcommand)]
    pub verb: EngineVerb,
}

#[derive(Debug, Subcommand)]
pub enum EngineVerb {
    /// List database engines, and whether they are installed
    #[command(after_help = "Examples:\n  mainstay engine list\n  mainstay engine list --available")]
    List {
        /// List the builds that Mainstay can install or has installed, with their sizes
        #[arg(long)]
        available: bool,
    },
    /// Show an engine: versions, modes, parameters
    #[command(after_help = "Example:\n  mainstay engine show ENGINE")]
    Show {
        /// Engine name, as shown by `mainstay engine list`
        engine: String,
    },
    /// Install engines into Mainstay's data directory, without root
    ///
    /// Versions are installed side by side, and existing clusters keep theirs. For a build that is
    /// installed, the command repairs files that were changed.
    #[command(after_help = "Examples:\n  mainstay engine install postgres --with postgis\n  \
        mainstay engine install --from engines.tar\n  mainstay engine install --from kafka_2.13-4.1.0.tgz")]
    Install(Install),
    /// Search for security fixes, patch releases and newer libraries, and add them as new builds
    ///
    /// No cluster is changed: `mainstay cluster upgrade` moves a cluster to a new build. Old builds
    /// that earlier searches found are removed when nothing needs them.
    #[command(
        after_help = "Examples:\n  mainstay engine update\n  mainstay engine update postgres --dry-run"
    )]
    Update {
        /// NAME or NAME@VERSION [default: all builds that are installed or in use]
        engine: Option<String>,
    },
    /// Check that the files of installed builds are unchanged, on all hosts
    #[command(
        after_help = "The exit code is 8 if a file was changed, and 1 if a host could not be checked.\n\n\
        Example:\n  mainstay engine verify postgres@18"
    )]
    Verify {
        /// NAME, NAME@VERSION or the ID of a build [default: all installed builds]
        #[arg(value_name = "ENGINE")]
        engines: Vec<String>,
    },
    /// Remove a build from all hosts, unless a cluster or a backup needs it
    #[command(after_help = "Example:\n  mainstay engine remove postgres@18.6")]
    Remove {
        /// NAME, NAME@VERSION or the ID of a build
        engine: String,
    },
    /// Download engines into one file, for a machine without internet; needs no server
    #[command(
        after_help = "Example:\n  mainstay engine bundle postgres valkey --file engines.tar\n\n\
        Then, on the other machine:\n  mainstay engine install --from engines.tar"
    )]
    Bundle(Bundle),
}

#[derive(Debug, Args)]
pub struct Install {
    /// NAME or NAME@VERSION, as shown by `mainstay engine list --available` [default with --from:
    /// all in the file]
    #[arg(value_name = "ENGINE", required_unless_present = "from", value_parser = parse_names)]
    pub engines: Vec<List>,
    #[command(flatten)]
    pub with: ExtensionArgs,
    /// A bundle, or the makers' .tar.gz of etcd, Kafka, Keycloak, MariaDB or OpenSearch; only
    /// administrators can use this
    #[arg(long, value_name = "FILE")]
    pub from: Option<PathBuf>,
    /// Also install on this host now; otherwise a host gets the build when a node needs it
    #[arg(long = "host", value_name = "HOST", value_parser = parse_names)]
    pub hosts: Vec<List>,
    /// Only unpack one engine to this new directory, for --engine-dir; needs no server
    #[arg(long, value_name = "DIR", conflicts_with_all = ["from", "hosts"])]
    pub into: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct Bundle {
    /// NAME or NAME@VERSION
    #[arg(value_name = "ENGINE", required = true, value_parser = parse_names)]
    pub engines: Vec<List>,
    #[command(flatten)]
    pub with: ExtensionArgs,
    /// File to write
    #[arg(long, value_name = "FILE")]
    pub file: PathBuf,
    /// Take the newest patch release and libraries for conda-forge's builds too, as `mainstay engine update` does
    #[arg(long)]
    pub update: bool,
    /// Processor of the other machine
    #[arg(long, default_value = mainstay_builds::ARCH, hide_default_value = true, value_parser = PossibleValuesParser::new(["amd64", "arm64"]))]
    pub arch: String,
    #[command(flatten)]
    pub source: BuildSourceArgs,
}

// The `--with` option that several commands share. A doc comment here would become the description
// of each command.
#[derive(Debug, Clone, Default, Args)]
pub struct ExtensionArgs {
    /// Extension that the engine's build must include, such as postgis; may be repeated
    #[arg(long = "with", value_name = "EXTENSION", value_parser = parse_names)]
    pub extensions: Vec<List>,
}

impl ExtensionArgs {
    /// Appends the extensions to the version, as the API expects: `18+postgis`.
    pub fn version(&self, version: Option<String>) -> Option<String> {
        let tags: String =
            self.extensions.iter().flatten().map(|name| format!("+{name}")).collect();
        if tags.is_empty() { version } else { Some(version.unwrap_or_default() + &tags) }
    }
}

// The mirrors, repositories and the additional catalogue from which builds of engines come.
#[derive(Debug, Clone, Default, Args)]
pub struct BuildSourceArgs {
    /// URL of a mirror of the conda-forge channel, to download engines from
    #[arg(long = "engine-mirror", value_name = "URL", env = MIRROR, hide_env_values = true)]
    pub mirror: Option<Mirror>,
    /// JSON file with further builds of engines, such as fixes between releases of Mainstay
    #[arg(long = "engine-catalogue", value_name = "FILE", env = CATALOGUE)]
    pub catalogue: Option<PathBuf>,
    /// JSON file that adds or changes the APT repositories of engines, or names mirrors of them
    #[arg(long = "engine-repositories", value_name = "FILE", env = REPOSITORIES)]
    pub repositories: Option<PathBuf>,
}

const MIRROR: &str = "MAINSTAY_ENGINE_MIRROR";
const CATALOGUE: &str = "MAINSTAY_ENGINE_CATALOGUE";
const REPOSITORIES: &str = "MAINSTAY_ENGINE_REPOSITORIES";

impl BuildSourceArgs {
    /// Reads the environment variables, for a command that does not have these flags.
    pub fn from_environment() -> Result<BuildSourceArgs, String> {
        let mirror = std::env::var(MIRROR)
            .ok()
            .map(|url| url.parse().map_err(|reason| format!("{MIRROR} {reason}")))
            .transpose()?;
        let file = |variable| std::env::var_os(variable).map(PathBuf::from);
        Ok(BuildSourceArgs { mirror, catalogue: file(CATALOGUE), repositories: file(REPOSITORIES) })
    }
}
