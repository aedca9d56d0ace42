//! Arguments of the commands `plan`, `storage`, `operation`, `project`, `token` and `audit`.

use clap::{Args, Subcommand, builder::PossibleValuesParser};
use mainstay_model::role::Role;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct Plan {
    #[command(subcommand)]
    pub verb: PlanVerb,
}

#[derive(Debug, Subcommand)]
pub enum PlanVerb {
    /// List the plans for new clusters: size and price of each node
    #[command(after_help = "\
The file plans.toml in the data directory of the server defines the plans. Changes apply immediately. If the file has an
error, the line with the error is shown and the previous plans stay in use.

  [small]
  cpus = 1
  memory = \"2GB\"
  disk = \"20GB\"
  price_per_month = 5      # optional

Examples:
  mainstay plan list
  mainstay cluster create shop --engine ENGINE --plan small")]
    List,
}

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
    Show(OneStorage),
    /// Test a storage: connect to it, write data and read the data back
    #[command(
        after_help = "Exits with 1 if the check fails.\n\nExample:\n  mainstay storage check local"
    )]
    Check(OneStorage),
    Set(Box<SetStorage>),
    /// Find and repair damaged backups and WAL archives in a storage
    #[command(after_help = "\
Reads all data in the storage and rebuilds a damaged index. Data that is damaged is copied from another storage that has
a good copy. Backups and WAL archiving continue meanwhile. Exits with 8 and lists the backups that stay damaged.

Example:
  mainstay storage repair local")]
    Repair(OneStorage),
    /// Start new repositories with new master keys, if the old keys may be compromised
    #[command(after_help = "\
Anyone who had a recovery key may have copied the master keys that encrypt the backups. Removing the recovery key does
not change the master keys. After this command, new backups go to new repositories with new master keys, and the
first backup of each cluster is a full backup. The old repositories are kept as a separate storage until their backups
expire.

Examples:
  mainstay storage rekey cloud --dry-run
  mainstay storage rekey cloud")]
    Rekey(OneStorage),
    Undelete(UndeleteStorage),
    Use(super::offsite::UseStorage),
    Retire(super::offsite::RetireStorage),
    /// Remove a storage that holds no backups
    #[command(after_help = "Example:\n  mainstay storage remove second")]
    Remove(OneStorage),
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
    pub place: Place,
    /// Whether the storage survives the loss of this machine [default: yes for s3, sftp, and borg
    /// over SSH]
    #[arg(long, value_name = "yes|no", value_parser = yes_or_no)]
    pub offsite: Option<bool>,
    /// Full reads a month that scrubs and automatic restore tests may make together, 0 to 31
    /// [default: 1 if off-site, else none]
    #[arg(long, value_name = "N|none")]
    pub read_budget: Option<String>,
}

fn yes_or_no(text: &str) -> Result<bool, &'static str> {
    mainstay_model::amount::parse_bool(text).ok_or("use yes or no")
}

/// Where backups go: a kind, and what its kind needs.
#[derive(Debug, Args)]
pub struct Place {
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
    #[arg(long, value_name = "yes|no", value_parser = yes_or_no)]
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

/// Get back backups that somebody deleted or overwrote in a bucket with versioning or object lock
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
pub struct OneStorage {
    /// Storage name or ID
    pub storage: String,
}

#[derive(Debug, Args)]
pub struct Operation {
    #[command(subcommand)]
    pub verb: OperationVerb,
}

#[derive(Debug, Subcommand)]
pub enum OperationVerb {
    /// List operations, newest first
    #[command(after_help = "Example:\n  mainstay operation list")]
    List,
    /// Show an operation and its steps
    #[command(after_help = "Example:\n  mainstay operation show op_…")]
    Show(OneOperation),
    /// Show the progress of an operation until it ends
    #[command(after_help = "Example:\n  mainstay operation watch op_…")]
    Watch(OneOperation),
    /// Cancel an operation and undo its changes
    #[command(after_help = "\
An operation can only be cancelled before the step that is marked as the point of no return. With --force it is
interrupted wherever it is, and nothing is undone. It is then stuck, until you retry, skip or abandon it.

Examples:
  mainstay operation cancel op_…
  mainstay operation cancel op_… --force")]
    Cancel {
        #[command(flatten)]
        one: OneOperation,
        /// Interrupt it where it is, also past the point of no return and during a rollback
        #[arg(long)]
        force: bool,
    },
    /// Retry the failed step of a stuck operation
    #[command(after_help = "Example:\n  mainstay operation retry op_…")]
    Retry(OneOperation),
    /// Skip the failed step of a stuck operation and continue
    #[command(after_help = "Example:\n  mainstay operation skip op_…")]
    Skip(OneOperation),
    /// End a stuck operation without finishing or undoing it, and unlock the cluster
    #[command(after_help = "Example:\n  mainstay operation abandon op_…")]
    Abandon(OneOperation),
}

#[derive(Debug, Args)]
pub struct OneOperation {
    /// Operation ID
    pub operation: String,
}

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
A recovery key decrypts all backups of the project, with `mainstay recover` or restic. Keep the key file away from the
Mainstay server: if the server is lost, backups cannot be restored without a key. The backups of Mainstay itself need
the control-plane kit; see `mainstay backup control-plane --help`.

With --with-storages, the file is a recovery kit: it also contains the address and the password of each storage,
so that `mainstay recover --key KIT` needs nothing else. Protect the kit as carefully as the databases.

After --remove or --rotate, the old key no longer opens any repository. Existing backups are not uploaded again.
Repositories that were added by `mainstay recover` can still have the keys of another installation. Any change of
the project's keys removes those keys.

Examples:
  mainstay project recovery-key default --file recovery.key
  mainstay project recovery-key default --file recovery.kit --with-storages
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
    /// Write a recovery kit: the key, all storages with their credentials, Borg keys, and restore
    /// commands
    #[arg(long)]
    pub with_storages: bool,
}

#[derive(Debug, Args)]
pub struct Token {
    #[command(subcommand)]
    pub verb: TokenVerb,
}

fn whole_days(text: &str) -> std::result::Result<Lifetime, &'static str> {
    const DAY_MS: u64 = 86_400_000;
    if text.trim().eq_ignore_ascii_case("never") {
        return Ok(None);
    }
    let with_unit = mainstay_model::amount::parse_duration(text)
        .filter(|ms| ms.is_multiple_of(DAY_MS))
        .map(|ms| (ms / DAY_MS) as i64);
    text.trim()
        .parse()
        .ok()
        .or(with_unit)
        .map(Some)
        .ok_or("give a whole number of days, such as 90, 90d or 12w")
}

/// In days; `None` never ends. Without the alias, clap would make the value of the option optional.
pub type Lifetime = Option<i64>;

pub(super) fn roles() -> PossibleValuesParser {
    PossibleValuesParser::new(Role::ALL.map(Role::as_str))
}

#[derive(Debug, Subcommand)]
pub enum TokenVerb {
    /// Create an API token; it is shown only once
    #[command(after_help = "\
Examples:
  mainstay token create nightly --role operator --expires 90d
  mainstay token create ci --copies-of shop --run mask.sql --plan small")]
    Create {
        /// Name: 2 to 40 lower-case letters, digits and dashes
        name: String,
        /// Role of the token; each role has all permissions of the roles listed before it
        #[arg(long, value_parser = roles(), required_unless_present = "copies_of")]
        role: Option<String>,
        /// Days until the token expires, such as 90, 90d or 12w [default: never]
        #[arg(long, value_name = "DAYS", allow_negative_numbers = true, value_parser = whole_days)]
        expires: Option<Lifetime>,
        #[command(flatten)]
        limits: Box<super::copy::TokenLimits>,
    },
    /// List API tokens, without their secrets; administrators see those of all projects, unless
    /// they give --project
    #[command(after_help = "Example:\n  mainstay token list")]
    List,
    /// Revoke an API token immediately
    #[command(after_help = "Example:\n  mainstay token revoke tk_…")]
    Revoke {
        /// Token ID, or a name that only one token has
        id: String,
    },
}

#[derive(Debug, Args)]
pub struct Audit {
    #[command(subcommand)]
    pub verb: AuditVerb,
}

#[derive(Debug, Args)]
pub struct AuditFilters {
    /// Only actions by this user or token, such as user:Ada or token:nightly
    #[arg(long)]
    pub actor: Option<String>,
    /// Only this action, such as deleteCluster
    #[arg(long)]
    pub action: Option<String>,
    /// Only actions on this object: an ID, or the name of a cluster or storage
    #[arg(long)]
    pub object: Option<String>,
    /// Only actions with this result
    #[arg(long, value_parser = ["done", "refused", "failed"])]
    pub result: Option<String>,
    /// Only actions from this IP address
    #[arg(long, value_name = "IP")]
    pub from: Option<String>,
    /// Only actions at or after this time, such as 2026-11-01 00:00, yesterday 14:05 or 2h (ago)
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Only actions before this time
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
}

#[derive(Debug, Subcommand)]
pub enum AuditVerb {
    /// List the audit log, including refused actions, newest first
    #[command(
        after_help = "Examples:\n  mainstay audit list --output json\n  mainstay audit list --actor user:Ada --result refused"
    )]
    List(AuditFilters),
    /// Write the audit log to a file
    #[command(
        after_help = "Example:\n  mainstay audit export --file audit.csv --since 2026-11-01T00:00:00Z"
    )]
    Export {
        /// File to write; an existing file is only replaced with --yes
        #[arg(long, value_name = "FILE")]
        file: PathBuf,
        /// File format
        #[arg(long, value_parser = ["csv", "json"], default_value = "csv")]
        format: String,
        #[command(flatten)]
        filters: AuditFilters,
    },
    /// Check that no entry of the audit log was changed or removed
    #[command(
        after_help = "Exits with 8 if an entry was changed or removed.\n\nExample:\n  mainstay audit verify"
    )]
    Verify,
}
