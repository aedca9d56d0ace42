//! `mainstay recover`

use super::{storage::LocationArgs, values::parse_dir};
use clap::{Args, ValueEnum};
use std::{net::IpAddr, path::PathBuf};

#[derive(Debug, Args)]
#[command(after_help = "\
After the loss of a machine, --all brings back Mainstay and every lost cluster, each at its newest archived moment. It needs
the recovery kit, written by `mainstay backup control-plane --save-kit`. It shows a plan first; then run `mainstay up`.
If it fails or is interrupted, the same command continues. It exits with 0 only if nothing is missing or older than
what was off-site, other than what you chose. It replaces a Mainstay that still runs, so try it with --rehearse.

--all --rehearse proves that this works, and changes nothing: it reads only the off-site storages, restores one cluster at a
time in a new directory below --data-dir (default: a temporary directory), checks it, and deletes it.

With only --from and --key, the backups in the storage are listed. If --key is a kit, --from is optional
and selects one of the storages in the kit.

--cluster needs the key or kit of the cluster's project, written by `mainstay project recovery-key`. --control-plane needs
the recovery kit, and restores no cluster.

With --server, or if a Mainstay server is running on --data-dir, that server does the recovery, and paths refer to
the server's host. Otherwise the recovery runs on the machine where you run this command.

If the newest backup is suspicious (much smaller than the one before, or its data was replaced by a restore), you
are asked which backup to restore. Scripts must choose one with --backup.

If somebody deleted or overwrote backups in a bucket with versioning or object lock, this command says so and
suggests a time for --as-of.

Examples:
  mainstay recover --key recovery.kit --all --data-dir /srv/mainstay
  mainstay recover --key recovery.kit --all --data-dir /srv/mainstay --until \"yesterday 14:05\"
  mainstay recover --key recovery.kit --all --rehearse --report rehearsal.md
  mainstay recover --from /mnt/backups --key recovery.key
  mainstay recover --from /mnt/backups --key recovery.key --cluster shop --as shop-again
  mainstay recover --from /mnt/backups --key recovery.kit --control-plane --data-dir /srv/mainstay
  mainstay recover --key project.kit --from cloud --as-of \"yesterday 14:05\" --cluster shop
  mainstay recover --kind s3 --endpoint https://s3.example.com --bucket backups --access-key AKIAEXAMPLE \\
           --secret-key-file ./secret --key recovery.key")]
#[command(mut_arg("kind", |kind| kind.required(false)))]
pub struct Recover {
    /// Location of the backups: a directory, or the name of a storage in the kit or on the
    /// Mainstay server
    #[arg(long, value_name = "STORAGE", conflicts_with = "kind")]
    pub from: Option<String>,
    /// File with the recovery kit; for --cluster, with the key or kit of the cluster's project
    #[arg(long, value_name = "FILE")]
    pub key: PathBuf,
    #[command(flatten)]
    pub all: RecoverAllArgs,
    /// Name or ID of the cluster to restore
    #[arg(long, value_name = "NAME", conflicts_with = "control_plane")]
    pub cluster: Option<String>,
    /// ID of the backup to restore; with --all, of Mainstay's own backup [default: the newest of
    /// the live history]
    #[arg(long, value_name = "BACKUP")]
    pub backup: Option<String>,
    /// With --cluster and --backup: also replay the WAL archive that continues this backup, to its
    /// end
    #[arg(long, requires_all = ["cluster", "backup"])]
    pub replay_wal: bool,
    /// New name for the cluster [default: its old name]
    #[arg(long = "as", value_name = "NEW", requires = "cluster")]
    pub name: Option<String>,
    /// For s3 with versioning or object lock: read the bucket as it was at this time, without
    /// writing to it
    #[arg(long, value_name = "TIME")]
    pub as_of: Option<String>,
    /// Restore the data of Mainstay itself (clusters, schedules, users, secrets) to an empty
    /// --data-dir
    #[arg(long)]
    pub control_plane: bool,
    /// Additional directory with unpacked engine packages; may be repeated
    #[arg(long = "engine-dir", value_name = "DIR", env = "MAINSTAY_ENGINE_DIRS", value_delimiter = ':', value_parser = parse_dir)]
    pub engine_dirs: Vec<PathBuf>,
    #[command(flatten)]
    pub source: super::engine::BuildSourceArgs,
    #[command(flatten)]
    pub place: Option<LocationArgs>,
}

#[derive(Debug, Args)]
#[group(skip)]
pub struct RecoverAllArgs {
    /// Restore Mainstay and every lost cluster to an empty --data-dir
    #[arg(long = "all", id = "all", conflicts_with_all = ["cluster", "control_plane"])]
    pub is_wanted: bool,
    /// With --all: restore no cluster to a later time than this, such as "2026-12-31 14:05"
    /// [default: the newest archived moment]
    #[arg(long, value_name = "TIME", requires = "all")]
    pub until: Option<String>,
    /// With --all: only prove that the recovery works, and measure it; safe beside a running
    /// Mainstay, also with a read-only key
    #[arg(long, requires = "all")]
    pub rehearse: bool,
    /// With --rehearse: also write the report to this file, in Markdown
    #[arg(long, value_name = "FILE", requires = "rehearse")]
    pub report: Option<PathBuf>,
    /// With --all: go on without this storage if it cannot be read, although it may have newer
    /// data; may be repeated
    #[arg(long = "without-storage", value_name = "STORAGE", requires = "all")]
    pub without_storages: Vec<String>,
    /// With --all: accept that this cluster comes back with older or replaced data, or not at all,
    /// where the plan says that nothing better is left; may be repeated
    #[arg(long, value_name = "CLUSTER", requires = "all", value_delimiter = ',')]
    pub allow_data_loss: Vec<String>,
    /// With --all: the time to which the members of groups are restored [default: together; you
    /// must choose if that would lose much, and no schedule of the group runs]
    #[arg(long, value_name = "CHOICE", requires = "all", ignore_case = true)]
    pub groups: Option<Groups>,
    /// With --all: keep hosts that do not answer, and restore no cluster that has a node on one of
    /// them
    #[arg(long, requires = "all", conflicts_with = "rehearse")]
    pub keep_hosts: bool,
    /// With --all: IP address for the endpoints [default: the old one if this machine has it, else
    /// its private address, else 127.0.0.1]
    #[arg(long, value_name = "IP", requires = "all", conflicts_with = "rehearse")]
    pub endpoint_address: Option<IpAddr>,
    /// With --all: IP address at which other hosts reach this machine [default: its address on the
    /// route to the old one]
    #[arg(long, value_name = "IP", requires = "all", conflicts_with = "rehearse")]
    pub host_address: Option<IpAddr>,
    /// With --all: one system user that runs all databases, as for `mainstay up`
    #[arg(long, value_name = "USER", requires = "all")]
    pub engine_user: Option<String>,
    #[command(flatten)]
    pub etcd: super::process::EtcdFlags,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Groups {
    /// The newest time that all members have in common
    Together,
    /// The newest time of each member, although their data may not match
    Newest,
}
