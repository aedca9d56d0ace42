//! `mainstay storage …`

use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct Storage {
    #[command(subcommand)]
    pub verb: StorageVerb,
}

#[derive(Debug, Subcommand)]
pub enum StorageVerb {
    Add(Box<AddStorage>),
    /// List the backup storages of the project
    #[command(after_help = "Example:\n  mainstay storage list")]
    List,
    /// Show a backup storage, with its traffic and read budget
    #[command(after_help = "Example:\n  mainstay storage show local")]
    Show(StorageArgs),
    /// Test a storage: connect to it, write data and read the data back
    #[command(
        after_help = "Exits with 1 if the check fails.\n\nExample:\n  mainstay storage check local"
    )]
    Check(StorageArgs),
    Set(Box<SetStorage>),
    /// Find and repair damaged backups and WAL archives in a storage
    #[command(after_help = "\
Reads all data in the storage and rebuilds a damaged index. Data that is damaged is copied from another storage that has
a good copy. Backups and WAL archiving continue meanwhile. Exits with 8 and lists the backups that stay damaged.

Example:
  mainstay storage repair local")]
    Repair(StorageArgs),
    /// Start new repositories with new master keys, if the old keys may be compromised
    #[command(after_help = "\
Anyone who had a recovery key may have copied the master keys that encrypt the backups. Removing the recovery key does
not change the master keys. After this command, new backups go to new repositories with new master keys, and the
first backup of each cluster is a full backup. The old repositories are kept as a separate storage until their backups
expire.

Examples:
  mainstay storage rekey cloud --dry-run
  mainstay storage rekey cloud")]
    Rekey(StorageArgs),
    Undelete(UndeleteStorage),
    Use(super::offsite::UseStorage),
    Retire(super::offsite::RetireStorage),
    /// Remove a storage that holds no backups
    #[command(after_help = "Example:\n  mainstay storage remove second")]
    Remove(StorageArgs),
}

/// Add a backup storage after checking it
#[derive(Debug, Args)]
#[command(after_help = "\
Secrets are read from files, stored encrypted, and never shown again.

Examples:
  mainstay storage add quick --kind snapshot
  mainstay storage add second --kind local --path /mnt/disk2/backups --region office
  mainstay storage add cloud --kind s3 --endpoint https://s3.example.com --bucket backups --prefix shop \\
           --access-key AKIAEXAMPLE --secret-key-file ./secret
  mainstay storage add nas --kind sftp --host nas.example.com --user backup --path /srv/backups \\
           --host-key \"$(ssh-keyscan nas.example.com)\" --ssh-key-file ~/.ssh/backup
  mainstay storage add box --kind sftp --host u1.example.com --port 23 --user u1 --path backups \\
           --host-key SHA256:… --password-file ./password
  mainstay storage add vault --kind borg --repository ssh://backup@vault.example.com/srv/borg \\
           --host-key \"ssh-ed25519 AAAA…\" --ssh-key-file ~/.ssh/backup")]
pub struct AddStorage {
    /// Name: 2 to 40 lower-case letters, digits and dashes
    pub name: String,
    #[command(flatten)]
    pub place: LocationArgs,
    /// Whether the storage survives the loss of this machine [default: yes for s3, sftp, and borg
    /// over SSH]
    #[arg(long, value_name = "yes|no", value_parser = parse_yes_or_no)]
    pub offsite: Option<bool>,
    /// Full reads a month that scrubs and automatic restore tests may make together, 0 to 31
    /// [default: 1 if off-site, else none]
    #[arg(long, value_name = "N|none")]
    pub read_budget: Option<String>,
    /// Leave the existing clusters alone, and write no kit, although this is the project's first
    /// off-site storage
    #[arg(long)]
    pub no_cover: bool,
    /// Write the recovery kit to this new file [default: with the first off-site storage,
    /// mainstay-TIME.kit in the current directory]
    #[arg(long, value_name = "FILE")]
    pub save_kit: Option<std::path::PathBuf>,
}

fn parse_yes_or_no(text: &str) -> Result<bool, &'static str> {
    mainstay_model::amount::parse_bool(text).ok_or("use yes or no")
}

/// The location of a storage: its kind, and the options of that kind.
#[derive(Debug, Args)]
pub struct LocationArgs {
    /// Kind of storage: local, s3, sftp, borg or snapshot
    ///
    /// local: a directory on the Mainstay server; s3: a bucket on any S3-compatible server; sftp: a
    /// directory on an SFTP server; borg: Borg repositories; snapshot: copy-on-write (reflink)
    /// copies on the same disk as the databases
    #[arg(long)]
    pub kind: String,
    /// Label for the location of the storage, such as eu-west
    #[arg(long, value_name = "LABEL")]
    pub region: Option<String>,
    /// For local, sftp and snapshot: directory for the backups
    ///
    /// local: absolute path; sftp: absolute path, or relative to the user's home directory;
    /// snapshot: a path on the same file system as the databases [default: in the data directory]
    #[arg(long, value_name = "DIR")]
    pub path: Option<String>,
    /// For s3: URL of the server, such as https://s3.example.com:9000, without the bucket
    #[arg(long, value_name = "URL")]
    pub endpoint: Option<String>,
    /// For s3: name of an existing bucket
    #[arg(long)]
    pub bucket: Option<String>,
    /// For s3: folder in the bucket
    #[arg(long)]
    pub prefix: Option<String>,
    /// For s3: access key ID
    #[arg(long, value_name = "KEY")]
    pub access_key: Option<String>,
    /// For s3: file with the secret access key
    #[arg(long, value_name = "FILE")]
    pub secret_key_file: Option<PathBuf>,
    /// For s3: file with the session token of temporary credentials
    #[arg(long, value_name = "FILE", requires = "secret_key_file")]
    pub session_token_file: Option<PathBuf>,
    /// For s3: region for signing requests [default: detected automatically]
    #[arg(long, value_name = "NAME")]
    pub s3_region: Option<String>,
    /// For s3: addressing style, path (on) or virtual host (off) [default: auto]
    #[arg(long, value_name = "auto|on|off")]
    pub path_style: Option<String>,
    /// For s3: PEM file with CA certificates to trust in addition to the system CA certificates
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// For sftp: host name or IP address
    #[arg(long)]
    pub host: Option<String>,
    /// For sftp: SSH port [default: 22]
    #[arg(long)]
    pub port: Option<u16>,
    /// For sftp: user name
    #[arg(long)]
    pub user: Option<String>,
    /// For borg: ssh://user@host[:port]/path, or an absolute path on the Mainstay server
    #[arg(long, value_name = "REPOSITORY")]
    pub repository: Option<String>,
    /// For sftp, and borg over SSH: public key of the host, or its fingerprint (SHA256:…)
    ///
    /// The public key may be the output of `ssh-keyscan HOST` or a line of a known_hosts file.
    #[arg(long, value_name = "KEY")]
    pub host_key: Option<String>,
    /// File with the private SSH key, for sftp and for borg over SSH
    #[arg(long, value_name = "FILE")]
    pub ssh_key_file: Option<PathBuf>,
    /// For sftp: file with the password for the login, instead of a private key; use - for standard
    /// input
    #[arg(long, value_name = "FILE", conflicts_with = "ssh_key_file")]
    pub password_file: Option<PathBuf>,
    /// Total bandwidth limit for all transfers to and from this storage [default: no limit]
    #[arg(long, value_name = "20MB/s")]
    pub bandwidth: Option<String>,
    /// Maximum number of backups written at the same time; other backups wait [default: no limit]
    #[arg(long, value_name = "N")]
    pub parallel: Option<u32>,
}

/// Change the limits, region, off-site status or credentials of a storage
#[derive(Debug, Args)]
#[command(after_help = "\
New limits apply immediately, also to running backups. New credentials are tested before they are saved.

Examples:
  mainstay storage set cloud --bandwidth 20MB/s --parallel 2
  mainstay storage set cloud --bandwidth none
  mainstay storage set cloud --read-budget 4
  mainstay storage set cloud --region eu-west
  mainstay storage set cloud --offsite no
  mainstay storage set cloud --access-key AKIA… --secret-key-file ./new.key")]
pub struct SetStorage {
    /// Storage name or ID
    pub storage: String,
    /// Total bandwidth limit for all transfers, at least 100kB/s; "none" removes the limit
    #[arg(long, value_name = "20MB/s|none")]
    pub bandwidth: Option<String>,
    /// Maximum number of backups written at the same time; "none" removes the limit
    #[arg(long, value_name = "N|none")]
    pub parallel: Option<String>,
    /// Full reads a month that scrubs and automatic restore tests may make together, 0 to 31;
    /// "none" removes the limit
    #[arg(long, value_name = "N|none")]
    pub read_budget: Option<String>,
    /// Label for the location of the storage, such as eu-west; "none" removes the label
    #[arg(long, value_name = "LABEL|none")]
    pub region: Option<String>,
    /// Whether the storage survives the loss of this machine
    #[arg(long, value_name = "yes|no", value_parser = parse_yes_or_no)]
    pub offsite: Option<bool>,
    /// For s3: new access key ID; needs --secret-key-file
    #[arg(long, value_name = "KEY", requires = "secret_key_file")]
    pub access_key: Option<String>,
    /// For s3: file with the secret access key
    #[arg(long, value_name = "FILE")]
    pub secret_key_file: Option<PathBuf>,
    /// For s3: file with the session token of temporary credentials
    #[arg(long, value_name = "FILE", requires = "secret_key_file")]
    pub session_token_file: Option<PathBuf>,
    /// For s3: PEM file with CA certificates to trust in addition to the system CA certificates
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// For sftp, and borg over SSH: public key of the host, or its fingerprint (SHA256:…)
    #[arg(long, value_name = "KEY")]
    pub host_key: Option<String>,
    /// File with the private SSH key, for sftp and for borg over SSH
    #[arg(long, value_name = "FILE")]
    pub ssh_key_file: Option<PathBuf>,
    /// For sftp: file with the password for the login, instead of a private key; use - for standard
    /// input
    #[arg(long, value_name = "FILE", conflicts_with = "ssh_key_file")]
    pub password_file: Option<PathBuf>,
}

/// Get back backups that were deleted or overwritten in a bucket with versioning or object lock
#[derive(Debug, Args)]
#[command(after_help = "\
The objects that the bucket had at that time become current again. Newer objects stay. `mainstay storage check` suggests
a time. A storage that is read-only since `mainstay recover --as-of` takes backups again afterwards.

Example:
  mainstay storage undelete cloud --as-of \"yesterday 14:05\"")]
pub struct UndeleteStorage {
    /// Storage name or ID
    pub storage: String,
    /// A time before the deletion [default for a read-only storage: the time that it shows]
    #[arg(long, value_name = "TIME")]
    pub as_of: Option<String>,
}

#[derive(Debug, Args)]
pub struct StorageArgs {
    /// Storage name or ID
    pub storage: String,
}
