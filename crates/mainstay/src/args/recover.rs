//! `recover`

use super::nouns::Place;
use clap::Args;
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(after_help = "\
With only --from and --key, the backups in the storage are listed. If --key is a recovery kit, --from is optional
and selects one of the storages in the kit.

--cluster needs the recovery key or kit of the cluster's project. --control-plane needs the control-plane kit, written by
`mainstay backup control-plane --save-kit`.

With --server, or if a Mainstay server is running on --data-dir, that server does the recovery, and paths refer to
the server's host. Otherwise the recovery runs on the machine where you run this command.

If the newest backup is suspicious (much smaller than the one before, or its data was replaced by a restore), you
are asked which backup to restore. Scripts must choose one with --backup.

If somebody deleted or overwrote backups in a bucket with versioning or object lock, this command says so and
suggests a time for --as-of.

Examples:
  mainstay recover --from /mnt/backups --key recovery.key
  mainstay recover --from /mnt/backups --key recovery.key --cluster shop --as shop-again
  mainstay recover --from /mnt/backups --key control-plane.kit --control-plane --data-dir /srv/mainstay
  mainstay recover --key control-plane.kit --control-plane --data-dir /srv/mainstay
  mainstay recover --key recovery.kit --from cloud --as-of \"yesterday 14:05\" --cluster shop
  mainstay recover --kind s3 --endpoint https://s3.example.com --bucket backups --access-key AKIAEXAMPLE \\
           --secret-key-file ./secret --key recovery.key")]
#[command(mut_arg("kind", |kind| kind.required(false)))]
pub struct Recover {
    /// Location of the backups: a directory, or the name of a storage in the recovery kit or on the Mainstay server
    #[arg(long, value_name = "STORAGE", conflicts_with = "kind")]
    pub from: Option<String>,
    /// File with the recovery key or recovery kit, written by `mainstay project recovery-key`, or with the control-plane kit
    #[arg(long, value_name = "FILE")]
    pub key: PathBuf,
    /// Name or ID of the cluster to restore
    #[arg(long, value_name = "NAME", conflicts_with = "control_plane")]
    pub cluster: Option<String>,
    /// ID of the backup to restore [default: the newest]
    #[arg(long, value_name = "BACKUP")]
    pub backup: Option<String>,
    /// New name for the cluster [default: its old name]
    #[arg(long = "as", value_name = "NEW", requires = "cluster")]
    pub name: Option<String>,
    /// For s3 with versioning or object lock: read the bucket as it was at this time, without writing to it
    #[arg(long, value_name = "TIME")]
    pub as_of: Option<String>,
    /// Restore the data of Mainstay itself (clusters, schedules, users, secrets) to an empty --data-dir
    #[arg(long)]
    pub control_plane: bool,
    /// Additional directory with unpacked engine packages; may be repeated
    #[arg(long = "engine-dir", value_name = "DIR", env = "MAINSTAY_ENGINE_DIRS", value_delimiter = ':', value_parser = super::listed_dir)]
    pub engine_dirs: Vec<PathBuf>,
    #[command(flatten)]
    pub source: super::engine::Source,
    #[command(flatten)]
    pub place: Option<Place>,
}
