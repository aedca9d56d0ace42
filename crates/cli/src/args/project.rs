//! `mainstay project …`

use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct Project {
    #[command(subcommand)]
    pub verb: ProjectVerb,
}

#[derive(Debug, Subcommand)]
pub enum ProjectVerb {
    /// List projects
    #[command(after_help = "Example:\n  mainstay project list")]
    List,
    /// Show a project
    #[command(after_help = "Example:\n  mainstay project show default")]
    Show {
        /// Project name or ID
        name: String,
    },
    /// Create a project and become its owner
    #[command(after_help = "Example:\n  mainstay project create shop")]
    Create {
        /// Name: 2 to 40 lower-case letters, digits and dashes
        name: String,
    },
    RecoveryKey(RecoveryKey),
}

/// Export, list or change the recovery keys of a project
#[derive(Debug, Args)]
#[command(after_help = "\
A recovery key decrypts all backups of one project, with `mainstay recover` or restic. Keep the key file away from the
Mainstay server. To recover everything, an administrator needs only the recovery kit; see
`mainstay backup control-plane --help`. A project's key does not open the backups of Mainstay itself.

With --with-storages, the file is a project kit: it also contains the address and the password of each storage,
so that `mainstay recover --key KIT` needs nothing else. Protect the kit as carefully as the databases.

After --remove or --rotate, the old key no longer opens any repository. Existing backups are not uploaded again.
Repositories that were added by `mainstay recover` can still have the keys of another installation. Any change of
the project's keys removes those keys.

Examples:
  mainstay project recovery-key default --file recovery.key
  mainstay project recovery-key default --file project.kit --with-storages
  mainstay project recovery-key default --add safe --file safe.key
  mainstay project recovery-key default --list
  mainstay project recovery-key default --rotate --file recovery.key")]
#[command(group = clap::ArgGroup::new("what").args(["add", "remove", "list", "rotate", "with_storages"]))]
pub struct RecoveryKey {
    /// Project name or ID
    pub name: String,
    /// File to write (mode 0600); an existing file is not overwritten
    #[arg(long, value_name = "FILE", required_unless_present_any = ["list", "remove"], conflicts_with_all = ["list", "remove"])]
    pub file: Option<PathBuf>,
    /// Add a key with this name and write the key to --file
    #[arg(long, value_name = "NAME")]
    pub add: Option<String>,
    /// Remove the key with this name
    #[arg(long, value_name = "NAME")]
    pub remove: Option<String>,
    /// List all keys and the result of their last test
    #[arg(long)]
    pub list: bool,
    /// Replace the key named "default" and write the new key to --file
    #[arg(long)]
    pub rotate: bool,
    /// Write a project kit: the key, all storages with their credentials, Borg keys, and restore
    /// commands
    #[arg(long)]
    pub with_storages: bool,
}
