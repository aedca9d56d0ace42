//! `mainstay cluster …`

use super::{
    schedule::FirstSchedule,
    targets::ClusterArgs,
    values::{List, parse_assignment, parse_days, parse_names},
};
use clap::{
    ArgGroup, Args, Subcommand, ValueEnum,
    builder::{PossibleValuesParser, TypedValueParser},
};
use mainstay_model::{backup::ReadPreference, cluster::ClusterMode};

#[derive(Debug, Args)]
pub struct Cluster {
    #[command(subcommand)]
    pub verb: Verb,
}

#[derive(Debug, Subcommand)]
pub enum Verb {
    Create(Box<Create>),
    Attach(super::attach::Attach),
    /// List clusters, or deleted clusters
    #[command(
        after_help = "Examples:\n  mainstay cluster list\n  mainstay cluster list --deleted --output json"
    )]
    List {
        /// List deleted clusters
        #[arg(long)]
        deleted: bool,
    },
    /// Show a cluster: status, nodes, endpoints, and the latest restorable time
    #[command(after_help = "Example:\n  mainstay cluster show shop")]
    Show {
        #[command(flatten)]
        cluster: ClusterArgs,
        /// Show only which nodes could take over if the host of the primary is lost, and why the
        /// others could not
        #[arg(long)]
        explain_failover: bool,
    },
    Delete(Delete),
    Undelete(Undelete),
    BackupPolicy(BackupPolicy),
    Assertions(super::assertions::Assertions),
    /// Stop all nodes of a cluster; its data is kept
    #[command(after_help = "Example:\n  mainstay cluster stop shop")]
    Stop(ClusterArgs),
    Start(super::offsite::Start),
    Storages(super::offsite::ClusterStorages),
    Restart(super::resize::Restart),
    Resize(super::resize::Resize),
    Maintenance(super::maintenance::Maintenance),
    Shards(super::shards::Shards),
    Activity(super::inspect::Activity),
    Trend(super::inspect::Trend),
    Explain(super::inspect::Explain),
    IndexAdvice(super::inspect::Indexes),
    Browse(super::inspect::Browse),
    /// List the topics of a Kafka cluster, and the lag of each consumer group
    #[command(after_help = "\
Exits with 1, after printing the list, if a part could not be read.

Example:
  mainstay cluster topics events --filter orders")]
    Topics(super::objects::ObjectList),
    /// List the queues of a RabbitMQ cluster, with their messages and consumers
    #[command(after_help = "\
Exits with 1, after printing the list, if a part could not be read.

Example:
  mainstay cluster queues jobs")]
    Queues(super::objects::ObjectList),
    /// List the indices of an OpenSearch cluster, with their size and health
    #[command(after_help = "\
Exits with 1, after printing the list, if a part could not be read.

Example:
  mainstay cluster indices search")]
    Indices(super::objects::ObjectList),
    Slots(super::db_user::Slots),
    /// Show the user name, password and address of a cluster (access is recorded in the audit log)
    #[command(after_help = "Example:\n  mainstay cluster credentials shop --output json")]
    Credentials(ClusterArgs),
    /// Print the CA certificate that clients use to verify endpoints
    #[command(after_help = "Example:\n  mainstay cluster ca-certificate > ca.pem")]
    CaCertificate,
    /// Rebuild indexes after an update of ICU or the C library has changed how text is sorted
    #[command(after_help = "\
Run this when the alert collation_changed says so. Only the affected indexes are rebuilt. Queries of a table wait
while one of its indexes is rebuilt.

Example:
  mainstay cluster reindex shop")]
    Reindex(ClusterArgs),
    /// Generate a new password for the cluster's user; open connections are kept
    #[command(after_help = "Example:\n  mainstay cluster rotate shop")]
    Rotate(ClusterArgs),
    /// Move the cluster's endpoint to the address set with `mainstay up --endpoint-address`
    #[command(after_help = "\
Open connections are closed, and clients need the new address. After a move from loopback to a network address, they also
need TLS; `mainstay cluster tls shop allow` admits plain text again.

Example:
  mainstay cluster move-endpoint shop")]
    MoveEndpoint(ClusterArgs),
    Pooling(super::pooling::Pooling),
    /// Open or close the port for RabbitMQ's management page or ClickHouse's native protocol
    #[command(after_help = "\
The extra endpoint is off until you turn it on. It has the address, the allow-list and the TLS setting of the
read-write endpoint. `mainstay cluster credentials` prints its URL. Without a state, this shows the current one.

Example:
  mainstay cluster extra-endpoint jobs on")]
    ExtraEndpoint(ExtraEndpoint),
    Connect(Connect),
    Settings(Settings),
    Extensions(super::extensions::Extensions),
    Upgrade(super::upgrade::Upgrade),
    Copy(super::copy::Copy),
    Refresh(super::copy::Refresh),
    Expire(super::copy::Expire),
    Allow(Allow),
    Tls(super::connections::Tls),
    Connections(super::connections::Connections),
    /// Enable or disable termination protection
    #[command(
        after_help = "A protected cluster cannot be deleted or stopped.\n\nExample:\n  mainstay cluster protect shop on"
    )]
    Protect(SwitchArgs),
    Pitr(Pitr),
    /// Enable or disable automatic failover
    #[command(after_help = "\
With automatic failover, a replica becomes the primary if the primary crashes and does not start again.
With three hosts it also does if the host of the primary is lost; see `mainstay cluster show --explain-failover`.

Example:
  mainstay cluster failover shop off")]
    Failover(SwitchArgs),
    /// Choose when writes are acknowledged, if replicas are on other hosts
    #[command(after_help = "\
async   when the primary has the write; a lost host may cost the last writes
sync    when a replica on another host has it too; without one, the primary continues alone after 3 seconds
strict  the same, but without such a replica, writes wait

The default is sync for engines that support it. A change takes a few seconds; `cluster show` has the mode in force.

Example:
  mainstay cluster replication shop strict")]
    Replication {
        #[command(flatten)]
        cluster: ClusterArgs,
        /// When a write is acknowledged
        #[arg(value_parser = ["async", "sync", "strict"])]
        mode: String,
    },
    /// Rebuild replicas, one at a time: delete their data and copy it again from the primary
    #[command(
        after_help = "Examples:\n  mainstay cluster resync shop\n  mainstay cluster resync shop --node shop-2\n  mainstay cluster resync shop --rewind"
    )]
    Resync(super::node::Resync),
    /// Show what is wrong with a cluster and how to repair it; with --yes, perform the steps that
    /// lose nothing
    Repair(super::node::Repair),
}

/// Open a database console on a node, as the cluster's user
#[derive(Debug, Args)]
#[command(after_help = "\
On a terminal, the Up arrow key shows earlier lines; this history is not saved. Ctrl-C cancels the running
statement; Ctrl-D or `exit` closes the console. Without a terminal, statements are read from standard input
until the first error; with --output json, the result of each statement is one line of JSON.

The audit log records when the console was opened and closed, but not the statements. The console closes
after 15 minutes without input.

Examples:
  mainstay cluster connect shop
  mainstay cluster connect shop --node shop-2
  echo 'SELECT count(*) FROM orders;' | mainstay cluster connect shop --output json
  mainstay cluster connect shop <schema.sql")]
pub struct Connect {
    /// Cluster name or ID
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// Node to connect to [default: the primary]
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Database to connect to [default: the one in the cluster's connection URL]
    #[arg(long, value_name = "NAME")]
    pub database: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Switch {
    On,
    Off,
}

#[derive(Debug, Args)]
pub struct SwitchArgs {
    /// Cluster name or ID
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    #[arg(value_enum, value_name = "on|off")]
    pub state: Switch,
}

#[derive(Debug, Args)]
pub struct ExtraEndpoint {
    /// Cluster name or ID
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// Leave out to show the current state
    #[arg(value_enum, value_name = "on|off")]
    pub state: Option<Switch>,
}

/// Enable, disable or show point-in-time recovery (WAL archiving)
#[derive(Debug, Args)]
#[command(after_help = "\
The WAL is continuously archived to the backup storage, encrypted. Enabling PITR starts a backup. When that
backup is completed, `mainstay restore run --until` can restore the cluster to any later point in time.

Examples:
  mainstay cluster pitr on shop
  mainstay cluster pitr on shop --storage local --storage far --keep-days 14
  mainstay cluster pitr shop
  mainstay cluster pitr off shop")]
pub struct Pitr {
    /// Action (on, off or show) and the cluster name or ID [default action: show]
    #[arg(value_name = "STATE|CLUSTER", required = true, num_args = 1..=2)]
    pub words: Vec<String>,
    /// Backup storage for the WAL archive; may be repeated [default: the current storages, or the
    /// cluster's]
    #[arg(long = "storage", value_name = "STORAGE", value_parser = parse_names)]
    pub storages: Vec<List>,
    /// Minimum recovery window in days, such as 14 or 2w [default: 7]
    #[arg(long, value_name = "N", value_parser = parse_days)]
    pub keep_days: Option<i64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PitrState {
    On,
    Off,
    Show,
}

impl Pitr {
    /// Returns the state and the cluster's name, which may be given in either order.
    pub fn state_and_cluster(&self) -> Result<(PitrState, &str), &'static str> {
        let state = |word: &str| match word.to_ascii_lowercase().as_str() {
            "on" => Some(PitrState::On),
            "off" => Some(PitrState::Off),
            "show" => Some(PitrState::Show),
            _ => None,
        };
        match self.words.as_slice() {
            [word] if state(word).is_some() => {
                Err("the cluster is missing: mainstay cluster pitr show CLUSTER")
            }
            [cluster] => Ok((PitrState::Show, cluster)),
            [first, second] => match (state(first), state(second)) {
                (Some(state), _) => Ok((state, second)),
                (None, Some(state)) => Ok((state, first)),
                (None, None) => Err("expected on, off or show, and one cluster"),
            },
            _ => Err("expected on, off or show, and one cluster"),
        }
    }
}

/// Accepts the selectable modes, and `cluster` as another name for `multi-primary`.
fn mode_parser() -> PossibleValuesParser {
    PossibleValuesParser::new(
        ClusterMode::SELECTABLE
            .map(ClusterMode::as_str)
            .into_iter()
            .chain([ClusterMode::MultiPrimary.label(true)]),
    )
}

fn read_preference_parser() -> impl TypedValueParser<Value = ReadPreference> {
    let parse = |name: String| {
        if name.eq_ignore_ascii_case(ReadPreference::Primary.as_str()) {
            ReadPreference::Primary
        } else {
            ReadPreference::Replica
        }
    };
    PossibleValuesParser::new(
        [ReadPreference::Replica, ReadPreference::Primary].map(ReadPreference::as_str),
    )
    .map(parse)
}

/// Create a cluster
#[derive(Debug, Args)]
#[command(after_help = create_help())]
pub struct Create {
    /// Name: 2 to 40 lower-case letters, digits and dashes; cannot be changed later
    pub name: String,
    /// Database engine, as named by `mainstay engine list`
    #[arg(long, help = engine_help())]
    pub engine: String,
    /// Engine version, such as 17 or 17.2; Mainstay offers to install one that is missing [default:
    /// the newest installed version]
    #[arg(long)]
    pub version: Option<String>,
    #[command(flatten)]
    pub with: super::engine::ExtensionArgs,
    /// Cluster mode; in multi-primary, also called cluster, all nodes accept writes [default:
    /// single, or primary-replica with --replicas]
    #[arg(long, value_parser = mode_parser())]
    pub mode: Option<String>,
    /// Number of nodes in addition to the first node, or for each shard [default: 1 with
    /// primary-replica or shards, 2 with multi-primary]
    #[arg(long, value_name = "N")]
    pub replicas: Option<u32>,
    /// Divide the keys among N shards; applications need a client for cluster mode [default: no
    /// shards]
    #[arg(long, value_name = "N", conflicts_with = "mode")]
    pub shards: Option<u32>,
    /// Disable automatic failover to a replica if the primary is lost
    #[arg(long)]
    pub no_auto_failover: bool,
    /// Plan that sets the size of each node; see `mainstay plan list` [default: nodes share all
    /// resources of the host]
    #[arg(long, value_name = "PLAN")]
    pub plan: Option<String>,
    /// Host for all nodes, or one for each, the primary first; with --shards, the hosts to spread
    /// the nodes over; may be repeated [default: nodes are spread over hosts and regions]
    #[arg(long = "host", value_name = "HOST", visible_alias = "hosts")]
    pub hosts: Vec<String>,
    #[command(flatten)]
    pub machines: super::provider::NewMachines,
    /// Sort order of text (collation): a language such as de or en-US, "und" for language-neutral,
    /// "C" for byte order [default: und; C without ICU]
    #[arg(long, value_name = "LOCALE")]
    pub locale: Option<String>,
    /// Set an engine parameter; may be repeated
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = parse_assignment)]
    pub settings: Vec<(String, String)>,
    /// IP addresses and networks that may connect [default: all]
    #[arg(long, value_name = "CIDR,...")]
    pub allow: Vec<String>,
    /// Refuse clients that do not use TLS [default: on a network address, but not on loopback]
    #[arg(long)]
    pub require_tls: bool,
    /// Admit clients that do not use TLS
    #[arg(long, conflicts_with = "require_tls")]
    pub no_require_tls: bool,
    #[command(flatten)]
    pub maintenance: Box<super::maintenance::FirstWindow>,
    /// Storage for all backups and the WAL archive; may be repeated [default: local, and the
    /// project's off-site storage]
    #[arg(long = "storage", value_name = "STORAGE", value_parser = parse_names)]
    pub storages: Vec<List>,
    #[command(flatten)]
    pub schedule: FirstSchedule,
    /// Fail unless the cluster can have point-in-time recovery [default: it is on where possible]
    #[arg(long)]
    pub pitr: bool,
    /// Disable point-in-time recovery
    #[arg(long, conflicts_with = "pitr")]
    pub no_pitr: bool,
    /// Do not end the creation with a backup
    #[arg(long)]
    pub no_first_backup: bool,
    /// Accept these known vulnerabilities if no fixed build can be had; --yes does not
    #[arg(long, value_name = "IDS")]
    pub accept_vulnerabilities: Vec<String>,
}

/// Returns the help of `--engine`. It leaves out the engines that can only be attached.
fn engine_help() -> String {
    let names: Vec<&str> = mainstay_engines::all()
        .iter()
        .filter(|engine| engine.capabilities().attached.is_none())
        .map(|engine| engine.info().name)
        .collect();
    format!(
        "Database engine, as NAME or NAME@VERSION: {}; `mainstay engine list` shows which are installed",
        names.join(", ")
    )
}

fn create_help() -> String {
    let engines = mainstay_engines::all();
    let notes = engines.iter().filter_map(|engine| {
        Some((engine.info().title, engine.capabilities().multi_primary?.notes()))
    });
    let notes: String = notes
        .map(|(title, notes)| {
            format!("Mode multi-primary with {title}:\n  {}\n\n", notes.join("\n  "))
        })
        .collect();
    format!(
        "A new cluster gets a first backup and daily ones, point-in-time recovery if its engine has it, and patches in a weekly\nwindow. Nodes can also be added later with `mainstay node add`.\n\n{notes}{CREATE_EXAMPLES}"
    )
}

const CREATE_EXAMPLES: &str = "\
Examples:
  mainstay cluster create shop --engine ENGINE
  mainstay cluster create shop --engine ENGINE --replicas 2 --allow 10.0.0.0/8
  mainstay cluster create shop --engine ENGINE --mode multi-primary
  mainstay cluster create cache --engine ENGINE --shards 3 --replicas 1
  mainstay cluster create shop --engine ENGINE --plan small
  mainstay cluster create shop --engine ENGINE --backup-times 01:30 --storage local,far
  mainstay cluster create shop --engine ENGINE --dry-run";

/// Delete a cluster, by default after a final backup
#[derive(Debug, Args)]
#[command(after_help = "\
By default all clients are disconnected and a final backup is made and checked first. If the backup fails, clients can
connect again and nothing is deleted. All backups are kept for 15 days. During that time, `mainstay cluster
undelete` recreates the cluster from the newest good backup.

Examples:
  mainstay cluster delete shop
  mainstay cluster delete shop --skip-final-backup                  earlier backups are kept for 15 days
  mainstay cluster delete shop --skip-final-backup --delete-backups no backup is kept
  mainstay cluster delete shop --destroy                            also destroy its rented machines
  mainstay cluster delete shop --now                                permanently delete a cluster in the recycle bin")]
pub struct Delete {
    /// Cluster name or ID
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// Do not make a final backup; earlier backups are kept
    #[arg(long)]
    pub skip_final_backup: bool,
    /// Also delete all earlier backups
    #[arg(long)]
    pub delete_backups: bool,
    /// Keep earlier backups without a time limit
    #[arg(long, requires = "skip_final_backup", conflicts_with = "delete_backups")]
    pub keep_backups: bool,
    /// Afterwards, destroy its rented machines that hold nothing else [default: they stay, and are
    /// paid for]
    #[arg(long, conflicts_with = "now")]
    pub destroy: bool,
    /// Permanently delete a cluster in the recycle bin, with all its backups
    #[arg(long, conflicts_with_all = ["skip_final_backup", "delete_backups", "keep_backups"])]
    pub now: bool,
}

/// Recreate a deleted cluster from its newest good backup
#[derive(Debug, Args)]
#[command(after_help = "\
The cluster gets the same ID, address, nodes, settings, allow-list, credentials and schedules as before. Use
--dry-run to see whether the address is still free. `mainstay cluster list --deleted` shows which clusters can be
recreated, and until when.

Examples:
  mainstay cluster undelete shop
  mainstay cluster undelete shop --as shop-2                        if another cluster now has the old name")]
pub struct Undelete {
    /// Name or ID of the deleted cluster
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// New name for the cluster
    #[arg(long = "as", value_name = "NAME")]
    pub as_name: Option<String>,
}

/// Show or change how long a cluster's backups are kept
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("change").multiple(true),
    after_help = "\
This command sets the retention of manual backups, and the limits that apply to all backups. Scheduled backups follow the
retention of their schedule. --dry-run lists the backups that a change would delete, and saves nothing.
If a retention rule deletes a backup, `mainstay backup undelete` can cancel the deletion within 72 hours.

Deletion limit: you must confirm with --apply if the retention rules would delete many good backups of the cluster
at once: more than 50, or more than 3 and more than 25% of all good backups. Until then, nothing is deleted.

Examples:
  mainstay cluster backup-policy shop
  mainstay cluster backup-policy shop --manual-keep-last 5 --dry-run
  mainstay cluster backup-policy shop --manual-limit on    # at most one manual backup per hour
  mainstay cluster backup-policy shop --from primary       # do not read backups from a replica
  mainstay cluster backup-policy shop --apply              # delete even if the deletion limit is exceeded")]
pub struct BackupPolicy {
    /// Cluster name or ID
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// Keep the newest N completed manual backups; with 0, each manual backup is kept for 7 days
    #[arg(long, value_name = "N", group = "change")]
    pub manual_keep_last: Option<u32>,
    /// Allow at most one manual backup per hour
    #[arg(long, value_enum, value_name = "on|off", group = "change")]
    pub manual_limit: Option<Switch>,
    /// Always keep the newest N good backups; N is at least 1
    #[arg(long, value_name = "N", group = "change")]
    pub min_keep: Option<u32>,
    /// Node to back up from: a replica if one is in sync, or always the primary
    #[arg(long, value_name = "replica|primary", value_parser = read_preference_parser(), group = "change")]
    pub from: Option<ReadPreference>,
    /// Apply the policy now, overriding the deletion limit
    #[arg(long, conflicts_with = "change")]
    pub apply: bool,
}

impl BackupPolicy {
    /// Whether no option changes the policy, so that it is only shown.
    pub fn changes_nothing(&self) -> bool {
        self.manual_keep_last.is_none()
            && self.manual_limit.is_none()
            && self.min_keep.is_none()
            && self.from.is_none()
    }
}

/// Show or change engine parameters
#[derive(Debug, Args)]
#[command(after_help = "\
A parameter that needs a restart takes effect after `mainstay cluster restart`. If the database does not start
with the new settings, the previous settings are used again.

Examples:
  mainstay cluster settings shop
  mainstay cluster settings shop --search vacuum
  mainstay cluster settings shop --set NAME=VALUE --dry-run
  mainstay cluster settings shop --reset NAME
  mainstay cluster settings shop --recommended
  mainstay cluster settings shop --recommended --yes")]
pub struct Settings {
    /// Cluster name or ID
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// Set a parameter; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_assignment)]
    pub set: Vec<(String, String)>,
    /// Reset a parameter to its default; may be repeated
    #[arg(long, value_name = "NAME", value_parser = parse_names)]
    pub reset: Vec<List>,
    /// List all parameters, and not only the common and the changed ones
    #[arg(long, conflicts_with_all = ["set", "reset", "recommended"])]
    pub all: bool,
    /// List the parameters whose name or description has these words
    #[arg(long, value_name = "WORDS", conflicts_with_all = ["set", "reset", "recommended"])]
    pub search: Option<String>,
    /// List the settings recommended for the cluster's plan or host; with --yes, apply them
    #[arg(long)]
    pub recommended: bool,
}

/// Show or change the allow-list: the IP addresses that may connect to a cluster
#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("change"),
    after_help = "\
If the allow-list is empty, every address may connect. Connections that are no longer allowed are closed.
0.0.0.0/0 covers only IPv4, and ::/0 only IPv6. If the new list does not include your own address, you are asked to
confirm the change; without a terminal, only a warning is shown.

Examples:
  mainstay cluster allow shop
  mainstay cluster allow shop --set 10.0.0.0/8,192.0.2.7
  mainstay cluster allow shop --add 203.0.113.0/24 --note office
  mainstay cluster allow shop --clear"
)]
pub struct Allow {
    /// Cluster name or ID
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// Replace the allow-list with these IP addresses or networks
    #[arg(long, value_name = "CIDR,...", group = "change")]
    pub set: Option<Vec<String>>,
    /// Add IP addresses or networks to the allow-list
    #[arg(long, value_name = "CIDR,...", group = "change")]
    pub add: Option<Vec<String>>,
    /// Remove IP addresses or networks from the allow-list, but not its last entry
    #[arg(long, value_name = "CIDR,...", group = "change")]
    pub remove: Option<Vec<String>>,
    /// Remove all entries, so that every address may connect
    #[arg(long, group = "change")]
    pub clear: bool,
    /// Note for the new entries
    #[arg(long, default_value = "", hide_default_value = true)]
    pub note: String,
}
