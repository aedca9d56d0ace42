//! `mainstay host …`, `mainstay agent …` and `mainstay coordination …`

use super::values::{parse_assignment, parse_dir, parse_duration};
use crate::output::Format;
use clap::{Args, Subcommand};
use std::{net::IpAddr, path::PathBuf};

#[derive(Debug, Args)]
pub struct Host {
    #[command(subcommand)]
    pub verb: Verb,
}

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// List hosts with their status, region, usage and nodes
    #[command(after_help = "Example:\n  mainstay host list")]
    List,
    /// Show a host, its engines and its nodes
    #[command(after_help = "Example:\n  mainstay host show db2")]
    Show(HostArgs),
    /// Install Mainstay on a machine and add it as a host: over SSH, or on a new machine of a
    /// provider
    #[command(after_help = "\
The machine needs systemd, and the same kind of processor as the first host. etcd, which failover needs, is installed
with apt, there and on the first host. Hosts must reach each other on the ports 8421 to 8424.

Examples:
  mainstay host add db2 --ssh root@10.0.0.2
  mainstay host add db2 --ssh admin@10.0.0.2 --key-file id_ed25519 --fingerprint SHA256:…
  mainstay host add db3 --provider hz --region fsn1 --plan cx23")]
    Add(Box<Add>),
    /// Give hosts the first host's version of Mainstay over SSH, one at a time
    #[command(after_help = "\
Upgrade the first host yourself, then run this. Databases keep running. A host that does not come back gets its previous
version again. A host that joined with a token needs a login first: `mainstay host set NAME --ssh USER@ADDRESS`.

Example:
  mainstay host upgrade")]
    Upgrade {
        /// Host names or IDs [default: all hosts]
        hosts: Vec<String>,
    },
    /// Close the connections that gateways of other versions still hold after an upgrade
    #[command(after_help = "\
After an upgrade, open connections stay with the former gateway until they end or their cluster's maintenance window
comes. This command closes them now; clients can connect again at once. It also replaces a gateway that is too old
to hand over by itself. Databases keep running.

Example:
  mainstay host replace-gateway")]
    ReplaceGateway {
        /// Host names or IDs [default: all hosts]
        hosts: Vec<String>,
    },
    /// Make this Mainstay lead again after another one has replaced it, such as after a trial
    /// recovery
    #[command(after_help = "\
Run it on the machine that has the alert control_plane_replaced. Mainstay restarts there, and takes the hosts and the
storages back. The other Mainstay then changes nothing. Its settings, and writes to the databases on its machine, are
not carried over.

Example:
  mainstay host take-over")]
    TakeOver,
    /// Print the public SSH key with which Mainstay signs in to machines
    #[command(
        after_help = "Example:\n  mainstay host ssh-key | ssh root@10.0.0.2 'cat >> .ssh/authorized_keys'"
    )]
    SshKey,
    /// Print the command that adds a machine as a host, if you have installed Mainstay there
    #[command(after_help = "\
Run the printed command as root on the new machine within 15 minutes. It works once.
Mainstay must have been started once with --host-address, so that other machines can reach it.

Example:
  mainstay host token --region eu-west")]
    Token {
        /// Region of the new host; the nodes of a cluster are spread over regions
        #[arg(long)]
        region: Option<String>,
        /// Label of the new host; may be repeated
        #[arg(long = "label", value_name = "NAME=VALUE", value_parser = parse_assignment)]
        labels: Vec<(String, String)>,
    },
    /// Change the name, region, labels or SSH login of a host
    #[command(after_help = "Example:\n  mainstay host set db2 --region eu-west --label rack=7")]
    #[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
    Set {
        #[command(flatten)]
        target: HostArgs,
        /// New name
        #[arg(long, group = "change")]
        name: Option<String>,
        /// New region; "" removes it
        #[arg(long, group = "change")]
        region: Option<String>,
        /// Set a label, or remove it with NAME=; may be repeated
        #[arg(long = "label", value_name = "NAME=VALUE", value_parser = parse_assignment, group = "change")]
        labels: Vec<(String, String)>,
        /// Whether the host takes over API, dashboard and backups if the first host fails; needs
        /// `mainstay up --store-file`
        #[arg(long, value_parser = ["on", "off"], num_args = 0..=1, default_missing_value = "on", group = "change")]
        standby: Option<String>,
        /// SSH login with which `host upgrade` reaches the host; give it again after its host key
        /// has changed
        #[arg(long, value_name = "USER@ADDRESS[:PORT]", group = "change")]
        ssh: Option<String>,
        #[command(flatten)]
        sign_in: SignIn,
    },
    /// Move all nodes to other hosts, and place no new ones on this host
    #[command(after_help = "\
Each node is replaced by a new replica on another host. A primary is removed after its replacement was promoted,
as by `mainstay node promote`; no data is lost.

Example:
  mainstay host drain db2")]
    Drain(HostArgs),
    /// Allow new nodes on a drained host again
    #[command(
        after_help = "Nodes that were moved away do not move back.\n\nExample:\n  mainstay host undrain db2"
    )]
    Undrain(HostArgs),
    /// Move all nodes of a host to another host, and remove the old host
    #[command(after_help = "\
Add the new host first; see `mainstay host add`. If the old host answers, its nodes are moved as by `host drain`.
If it does not answer, it is removed, and its replicas are rebuilt on the new host.

Example:
  mainstay host replace db2 db4")]
    Replace {
        /// Name or ID of the host to remove
        old: String,
        /// Name or ID of the host that gets its nodes
        new: String,
        /// Go on although the old host does not answer and has primaries, and give up their data
        #[arg(long)]
        gone: bool,
    },
    /// Remove a host; its certificate is no longer accepted
    #[command(after_help = "\
Drain the host first. Afterwards, stop Mainstay on that machine, unless it is destroyed. Mainstay removes its SSH key
from the machine; if it cannot, it says how to do that by hand.

Examples:
  mainstay host remove db2
  mainstay host remove db2 --gone      the machine and its data are lost
  mainstay host remove db3 --destroy   also destroys the machine at its provider")]
    Remove {
        #[command(flatten)]
        target: HostArgs,
        /// Remove a host that does not answer although it has nodes, and give up their data
        #[arg(long)]
        gone: bool,
        /// Destroy the machine that Mainstay rents for the host
        #[arg(long)]
        destroy: bool,
        /// Keep the rented machine, and go on paying for it [default without a terminal]
        #[arg(long, conflicts_with = "destroy")]
        keep_machine: bool,
    },
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("machine").required(true))]
pub struct Add {
    /// Name of the new host
    pub name: String,
    /// SSH login of the machine: root, or a user who may use sudo without a password
    #[arg(long, value_name = "USER@ADDRESS[:PORT]", group = "machine")]
    pub ssh: Option<String>,
    #[command(flatten)]
    pub sign_in: SignIn,
    /// IP address at which other hosts reach the machine; it need not be on an interface there
    /// [default: chosen by Mainstay]
    #[arg(long, value_name = "IP", conflicts_with = "provider")]
    pub address: Option<IpAddr>,
    /// Rent the machine from this provider
    #[arg(long, group = "machine", requires_all = ["region", "plan"])]
    pub provider: Option<String>,
    /// Plan of the machine; see `mainstay provider plans`
    #[arg(long, conflicts_with = "ssh")]
    pub plan: Option<String>,
    /// Region of the host; with --provider, one of `mainstay provider regions`
    #[arg(long)]
    pub region: Option<String>,
    /// Label of the new host; may be repeated
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = parse_assignment)]
    pub labels: Vec<(String, String)>,
    /// Do not install etcd, which failover between hosts needs
    #[arg(long)]
    pub no_etcd: bool,
}

// The options for signing in over SSH. They require the `--ssh` of `host add` or `host set`.
#[derive(Debug, Args)]
pub struct SignIn {
    /// Private key that the machine accepts. It is used once to add Mainstay's own key, and is not
    /// stored [default: on the first host, your keys in ~/.ssh]
    #[arg(long, value_name = "FILE", requires = "ssh")]
    pub key_file: Option<PathBuf>,
    /// File with the user's password, in place of --key-file; - reads standard input
    #[arg(long, value_name = "FILE", requires = "ssh", conflicts_with = "key_file")]
    pub password_file: Option<PathBuf>,
    /// Fingerprint of the machine's host key [default: that in ~/.ssh/known_hosts, or you are
    /// asked]
    #[arg(long, value_name = "SHA256:…", requires = "ssh")]
    pub fingerprint: Option<String>,
}

#[derive(Debug, Args)]
pub struct HostArgs {
    /// Host name or ID
    pub host: String,
}

#[derive(Debug, Args)]
pub struct Agent {
    #[command(subcommand)]
    pub verb: AgentVerb,
}

#[derive(Debug, Subcommand)]
pub enum AgentVerb {
    /// Make this machine a host of a Mainstay installation
    #[command(after_help = "\
`mainstay host token` on the first host prints this command. Join again after this machine or the first host has changed
its address: the host keeps its name and its nodes.

Example:
  mainstay agent join --server 10.0.0.1 --token msj_…")]
    Join(Join),
    /// Run the agent of a machine that has joined; `mainstay up` does the same there
    #[command(after_help = "\
Databases keep running when the agent stops; `mainstay down --engines` stops them too.

Example:
  mainstay agent run")]
    Run(Box<Run>),
    /// Print the URL and the password of a node on this machine, and start the node if it is
    /// stopped
    #[command(after_help = "\
Use it to save the data of a replaced Mainstay, or of a cluster that a recovered Mainstay does not know. The URL has
the node's own address, which only hosts reach. A replaced Mainstay closes the cluster's endpoint before it starts a node.

Example:
  mainstay agent open-node shop-1")]
    OpenNode(LocalNode),
    /// Stop a node on this machine that Mainstay does not manage; its data stays
    #[command(after_help = "\
A leading Mainstay starts the nodes of its own clusters again; use `mainstay cluster stop` for those.

Example:
  mainstay agent stop-node shop-1")]
    StopNode(LocalNode),
}

#[derive(Debug, Args)]
pub struct LocalNode {
    /// Name or ID of the node
    pub node: String,
    /// Output format
    #[arg(long, short, value_enum, value_name = "FORMAT")]
    pub output: Option<Format>,
    /// Data directory [default: $XDG_DATA_HOME/mainstay, or /var/lib/mainstay for root]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct Join {
    /// IP address or host name of the first host
    #[arg(long, value_name = "ADDRESS")]
    pub server: String,
    /// Token from `mainstay host token`
    #[arg(long, env = "MAINSTAY_HOST_TOKEN", hide_env_values = true)]
    pub token: String,
    /// Name of this host [default: the machine's host name]
    #[arg(long)]
    pub name: Option<String>,
    /// IP address at which other hosts reach this one [default: the address from which it reaches
    /// the first host]
    #[arg(long, value_name = "IP")]
    pub address: Option<IpAddr>,
    /// Allow an --address that is on no interface, but is forwarded to this machine, such as a
    /// public address at EC2
    #[arg(long, requires = "address")]
    pub nat: bool,
    /// Data directory [default: $XDG_DATA_HOME/mainstay, or /var/lib/mainstay for root]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct Run {
    /// Data directory [default: $XDG_DATA_HOME/mainstay, or /var/lib/mainstay for root]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// One system user that runs all databases if the agent runs as root [default: a new user for
    /// each cluster]
    #[arg(long, value_name = "USER")]
    pub engine_user: Option<String>,
    /// Additional directory with unpacked engine packages; may be repeated
    #[arg(long = "engine-dir", value_name = "DIR", env = "MAINSTAY_ENGINE_DIRS", value_delimiter = ':', value_parser = parse_dir)]
    pub engine_dirs: Vec<PathBuf>,
    #[command(flatten)]
    pub source: super::engine::BuildSourceArgs,
    /// Log filter, such as debug
    #[arg(long, value_name = "FILTER", default_value = "info")]
    pub log: String,
    #[command(flatten)]
    pub testing: super::testing::TestFlags,
}

#[derive(Debug, Args)]
pub struct Coordination {
    #[command(subcommand)]
    pub verb: CoordinationVerb,
}

#[derive(Debug, Subcommand)]
pub enum CoordinationVerb {
    /// Show whether failover between hosts is possible, and where etcd runs
    #[command(
        after_help = "Mainstay starts etcd as soon as three hosts have it installed.\n\nExample:\n  mainstay coordination show"
    )]
    Show,
    /// Change how long a primary's host may be silent before a replica takes over
    #[command(after_help = "\
A longer lease tolerates longer stalls and restarts of a host, and makes every failover slower by as much.
All hosts must answer. Databases keep running; for a few seconds there is no automatic failover.

Example:
  mainstay coordination set --lease 15s")]
    Set {
        /// From 4.5s (the default) to 60s
        #[arg(long, value_name = "TIME", value_parser = parse_lease)]
        lease: f64,
    },
    /// Start etcd anew, if a member has lost its data or does not start
    #[command(after_help = "\
All hosts must answer. Databases keep running; for a few seconds there is no automatic failover.

Example:
  mainstay coordination rebuild")]
    Rebuild,
}

/// Parses a lease into seconds: a number that may have a fraction and an `s`, such as `7.5s`, or
/// else a duration such as `1m`. The server checks the range.
fn parse_lease(text: &str) -> Result<f64, String> {
    let seconds = text
        .trim()
        .trim_end_matches('s')
        .trim_end()
        .parse()
        .or_else(|_| parse_duration(text).map(|time| time.as_secs_f64()));
    seconds
        .ok()
        .filter(|seconds: &f64| seconds.is_finite())
        .ok_or_else(|| "expected seconds, such as 15 or 7.5s".into())
}
