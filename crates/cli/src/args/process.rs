//! The commands that start and stop processes: `mainstay up`, `down`, `gateway` and `demo`.

use super::values::{parse_dir, parse_duration};
use clap::Args;
use mainstay_model::amount;
use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
};

#[derive(Debug, Clone, Default, Args)]
pub struct EtcdFlags {
    /// Members of your own etcd for failover between hosts, such as https://e1:2379,https://e2:2379
    /// [default: Mainstay runs etcd]
    ///
    /// Give this at every start. All hosts must reach these members, and get the certificate and
    /// its key.
    #[arg(long, value_name = "URLS", value_delimiter = ',', requires = "etcd_ca")]
    pub etcd: Vec<String>,
    /// PEM file with the CA certificate of your etcd
    #[arg(long, value_name = "FILE", requires = "etcd")]
    pub etcd_ca: Option<PathBuf>,
    /// PEM file with a client certificate for your etcd
    #[arg(long, value_name = "FILE", requires_all = ["etcd", "etcd_key"])]
    pub etcd_cert: Option<PathBuf>,
    /// PEM file with the private key of that client certificate
    #[arg(long, value_name = "FILE", requires = "etcd_cert")]
    pub etcd_key: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct AcmeFlags {
    /// Get a certificate for the name in --public-url from Let's Encrypt, and renew it; this
    /// accepts the CA's terms of service
    ///
    /// The CA must reach this machine under that name: on port 443 if --public-url has no other
    /// port, otherwise on port 80.
    #[arg(long, conflicts_with_all = ["tls_cert", "tls_key"])]
    pub acme: bool,
    /// URL of the ACME directory of another CA
    #[arg(long, value_name = "URL", requires = "acme")]
    pub acme_directory: Option<String>,
    /// PEM file with the CA certificates for verifying the HTTPS server of --acme-directory
    /// [default: those of the system]
    #[arg(long, value_name = "FILE", requires = "acme_directory")]
    pub acme_directory_ca: Option<PathBuf>,
    /// E-mail address at which the CA can contact you
    #[arg(long, value_name = "ADDRESS", requires = "acme")]
    pub acme_email: Option<String>,
    /// Answer the CA's challenge with HTTP on this port, to which port 80 is forwarded [default:
    /// 80, or none if --public-url has port 443]
    #[arg(long, value_name = "PORT", requires = "acme", value_parser = clap::value_parser!(u16).range(1..))]
    pub acme_http_port: Option<u16>,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Databases and their endpoints keep running when Mainstay stops; `mainstay down --engines` stops them too.

Examples:
  mainstay up
  mainstay up --data-dir /srv/mainstay --listen 127.0.0.1:9000
  mainstay up --endpoint-address 10.0.0.5       clients on other machines can connect to the clusters
  mainstay up --host-address 10.0.0.5           other machines can be added as hosts
  mainstay up --listen 10.0.0.5:8420            HTTPS, with a certificate from Mainstay's own CA
  mainstay up --listen 10.0.0.5:8420 --tls-cert full.pem --tls-key key.pem
  mainstay up --listen 0.0.0.0:443 --public-url https://db.example.com --acme")]
pub struct Up {
    /// Data directory [default: $XDG_DATA_HOME/mainstay, or /var/lib/mainstay for root]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Address of the API and the dashboard; HTTPS is used unless it is a loopback address
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:8420")]
    pub listen: SocketAddr,
    /// Local IP address on which the endpoints of new clusters listen; each cluster gets its own
    /// ports
    ///
    /// `mainstay cluster move-endpoint` moves the endpoint of an existing cluster to this address.
    #[arg(long, value_name = "IP")]
    pub endpoint_address: Option<IpAddr>,
    /// DNS name for the endpoints of all hosts, such as db.example.com; it is used in all URLs and
    /// certificates
    ///
    /// Needs --endpoint-address, and is not used for a loopback address. Point it at the floating
    /// address or at a load balancer.
    #[arg(long, value_name = "NAME", requires = "endpoint_address")]
    pub endpoint_name: Option<String>,
    /// IP address that moves between the hosts, for example with keepalived; the endpoints of all
    /// hosts listen on it too
    ///
    /// Each host answers on http://HOST:8425/ whether it should have the address.
    #[arg(long, value_name = "IP", requires = "endpoint_address")]
    pub floating_address: Option<IpAddr>,
    /// IP address at which other machines reach this one, to add them as hosts; it is remembered
    ///
    /// Hosts talk to each other on the ports 8421 and 8424, with mutual TLS. See
    /// `mainstay host token`.
    #[arg(long, value_name = "IP")]
    pub host_address: Option<IpAddr>,
    /// Local IP address to which --host-address is forwarded, if that is on no interface, such as a
    /// public address at EC2
    #[arg(long, value_name = "IP", requires = "host_address", conflicts_with = "store_file")]
    pub host_listen_address: Option<IpAddr>,
    /// File with the URL of an empty PostgreSQL database, to which Mainstay moves its own database;
    /// it is remembered
    ///
    /// Other hosts can then be standbys of this one: `mainstay host set NAME --standby on`. They
    /// must reach that database too.
    #[arg(long, value_name = "FILE")]
    pub store_file: Option<PathBuf>,
    #[command(flatten)]
    pub etcd: EtcdFlags,
    /// One system user that runs all databases if Mainstay runs as root [default: a new user for
    /// each cluster]
    #[arg(long, value_name = "USER")]
    pub engine_user: Option<String>,
    /// Additional directory with unpacked engine packages; may be repeated
    #[arg(long = "engine-dir", value_name = "DIR", env = "MAINSTAY_ENGINE_DIRS", value_delimiter = ':', value_parser = parse_dir)]
    pub engine_dirs: Vec<PathBuf>,
    #[command(flatten)]
    pub source: super::engine::BuildSourceArgs,
    /// Disk space per cluster for buffering WAL while a backup storage fails
    ///
    /// Beyond it, WAL that only failing storages lack is deleted, and their WAL archive has a gap.
    /// WAL for a storage that works is deleted only if the disk is almost full.
    #[arg(long, value_name = "SIZE", default_value = "4GB", value_parser = parse_spool_size)]
    pub log_spool: u64,
    /// URL at which browsers and scripts reach Mainstay, if different from --listen
    #[arg(long, value_name = "URL")]
    pub public_url: Option<String>,
    /// PEM file with the certificate for HTTPS and its intermediate certificates
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub tls_cert: Option<PathBuf>,
    /// PEM file with the private key of the certificate
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    #[command(flatten)]
    pub acme: AcmeFlags,
    /// Delay before retrying a failed backup copy, such as 10m; the delay is multiplied by 4 after
    /// each retry
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_delay)]
    pub copy_again_after: u32,
    /// Directory in which project owners may add storages; may be repeated [default:
    /// DATA_DIR/storages]
    #[arg(
        long = "storage-root",
        value_name = "DIR",
        env = "MAINSTAY_STORAGE_ROOTS",
        value_delimiter = ':'
    )]
    #[arg(value_parser = parse_dir)]
    pub storage_roots: Vec<PathBuf>,
    /// Log filter, such as debug or info,mainstay_control=debug
    #[arg(long, value_name = "FILTER", default_value = "info")]
    pub log: String,
    #[command(flatten)]
    pub testing: super::testing::TestFlags,
}

/// Parses a size into bytes. A plain number means MiB.
fn parse_spool_size(text: &str) -> Result<u64, String> {
    let size = if text.bytes().all(|b| b.is_ascii_digit()) {
        format!("{text}MB")
    } else {
        text.to_string()
    };
    amount::parse_size(&size)
        .filter(|bytes| *bytes >= 32 << 20)
        .ok_or_else(|| "expected a size such as 4GB, at least 32MB".into())
}

/// Parses a delay into seconds.
fn parse_delay(text: &str) -> Result<u32, String> {
    let seconds = parse_duration(text).ok().and_then(|time| u32::try_from(time.as_secs()).ok());
    seconds
        .filter(|seconds| *seconds <= 86_400)
        .ok_or_else(|| "expected seconds or a duration such as 10m, at most one day".into())
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  mainstay down                stops Mainstay; databases and their endpoints keep running
  mainstay down --engines      also stops the databases; the next `mainstay up` starts them again

Both act on this host only. The service runs `mainstay down --engines --hand-over` when the machine shuts down.")]
pub struct Down {
    /// Data directory of the Mainstay server to stop [default: the same as for `mainstay up`]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Also stop the databases and their endpoints
    #[arg(long)]
    pub engines: bool,
    /// First promote replicas on other hosts in place of the primaries on this one, as far as that
    /// is possible
    #[arg(long, requires = "engines")]
    pub hand_over: bool,
    /// Accepted for scripts; this command never prompts
    #[arg(long, short, hide = true)]
    pub yes: bool,
    /// The options of the service; all but --data-dir are ignored
    #[arg(last = true, hide = true, value_name = "OPTIONS")]
    pub up_options: Vec<String>,
}

impl Down {
    /// Returns the data directory from the flag or from the service's options. Those are not parsed
    /// as a whole, because a mistake in another option must not keep the databases from stopping.
    pub fn named_data_dir(&self) -> Option<PathBuf> {
        let joined = self.up_options.iter().find_map(|word| word.strip_prefix("--data-dir="));
        let separate = self.up_options.iter().skip_while(|word| *word != "--data-dir").nth(1);
        self.data_dir.clone().or(joined.map(PathBuf::from)).or(separate.map(PathBuf::from))
    }
}

// The arguments of the hidden commands `gateway` and `finish`.
#[derive(Debug, Args)]
pub struct Gateway {
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,
}

#[derive(Debug, Args)]
#[command(after_help = "\
The demo creates a PostgreSQL cluster and a Redis or Valkey cluster, writes data, makes backups, damages the data,
restores the backups in place and to new clusters, and checks the restored data. Then it deletes its data directory,
recovers everything from an off-site storage, and prints the measured times.
On a terminal, the clusters keep running until you press Ctrl-C. At the end, the demo deletes everything that it
created.")]
pub struct Demo {
    /// Empty or new data directory for the demo [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Additional directory with unpacked engine packages; may be repeated
    #[arg(long = "engine-dir", value_name = "DIR", env = "MAINSTAY_ENGINE_DIRS", value_delimiter = ':', value_parser = parse_dir)]
    pub engine_dirs: Vec<PathBuf>,
    /// Number of rows of sample data to write
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(100..=10_000_000))]
    pub rows: u32,
}
