//! `mainstay cluster upgrade`

use clap::Args;

/// Upgrade a cluster to a newer engine version, or undo an upgrade
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Without --to, the nodes restart one by one with the newest minor version: of the installed packages, or of
Mainstay's builds if the cluster runs on one.

A major version upgrade is tested first (a rehearsal): the newest backup is restored, upgraded and checked in a
temporary instance. The test shows the expected downtime. If the test fails, the cluster is not changed. After the
upgrade, the old version and its data are kept for 3 days; use --undo to return to them.

Kafka, RabbitMQ and etcd also go to their next minor version node by node. Kafka and RabbitMQ then keep the features
of the old version until you run --finalize, which cannot be undone. etcd enables the new features by itself.

Examples:
  mainstay cluster upgrade shop
  mainstay cluster upgrade shop --to 17 --dry-run
  mainstay cluster upgrade shop --to 17 --rehearse
  mainstay cluster upgrade shop --to 17
  mainstay cluster upgrade shop --to 17 --window 'sun 03:00-05:00'
  mainstay cluster upgrade shop --with postgis
  mainstay cluster upgrade shop --undo
  mainstay cluster upgrade events --to 4.4
  mainstay cluster upgrade events --finalize")]
pub struct Upgrade {
    /// Cluster name or ID
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// Version to upgrade to, such as 17 or 17.2; Mainstay offers to install one that is missing
    /// [default: the newest minor version]
    #[arg(long, value_name = "VERSION")]
    pub to: Option<String>,
    #[command(flatten)]
    pub with: super::engine::ExtensionArgs,
    /// Only test the upgrade on the newest backup; the cluster is not changed
    #[arg(long, requires = "to")]
    pub rehearse: bool,
    /// Test the upgrade now, and run it in this maintenance window, such as 'sun 03:00-05:00'
    #[arg(long, value_name = "DAYS FROM-TO", requires = "to", conflicts_with = "rehearse")]
    pub window: Option<String>,
    /// Time zone of --window, such as Europe/Berlin [default: the time zone of the Mainstay server]
    #[arg(long, value_name = "ZONE", requires = "window")]
    pub time_zone: Option<String>,
    /// Cancel an upgrade that was scheduled with --window
    #[arg(long, conflicts_with_all = ["to", "extensions", "rehearse", "window"])]
    pub cancel: bool,
    /// Undo the upgrade: return to the old version, after a major upgrade also to the data from
    /// before it
    #[arg(long, conflicts_with_all = ["to", "extensions", "rehearse", "window", "cancel"])]
    pub undo: bool,
    /// Finalize an upgrade of Kafka or RabbitMQ: enable the features of the new minor version; this
    /// cannot be undone
    #[arg(long, conflicts_with_all = ["to", "extensions", "rehearse", "window", "cancel", "undo"])]
    pub finalize: bool,
}
