//! The options of a server, resolved and checked.

use mainstay_builds::Catalogue;
use mainstay_cli::{args::engine::BuildSourceArgs, catalogue::load_catalogue};
use mainstay_control::{App, tasks};
use mainstay_model::fleet;
use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// Starts the task that runs rehearsals: tests of the disaster recovery in a scratch directory. The
/// task ends after the shutdown, when it has cleaned up.
pub type StartRehearsals = fn(Arc<App>, Config, CancellationToken) -> JoinHandle<()>;

/// The options of `mainstay up`, resolved and checked.
#[derive(Debug, Clone)]
pub struct Config {
    pub data_dir: PathBuf,
    pub listen: SocketAddr,
    /// The address on which the endpoints of new clusters listen.
    pub endpoint_address: Option<IpAddr>,
    /// The DNS name and the floating address that lead to the endpoints on any host.
    pub shared_address: fleet::SharedAddress,
    /// The address at which other hosts reach this one. It is stored for later starts.
    pub host_address: Option<IpAddr>,
    /// The local address to which `host_address` is forwarded, if that is on no interface.
    pub host_listen_address: Option<IpAddr>,
    /// The members of the user's own etcd, and the login there.
    pub etcd: Option<(Vec<String>, mainstay_model::leader::EtcdLogin)>,
    /// The file with the URL of a PostgreSQL database that replaces SQLite as Mainstay's own.
    pub store_file: Option<PathBuf>,
    /// Whether `mainstay agent run` started this process. That command has no flags for a control
    /// plane.
    pub is_agent: bool,
    /// The limit for WAL that waits on this host to be archived.
    pub log_spool_bytes: u64,
    pub engine_user: Option<String>,
    pub engine_dirs: Vec<PathBuf>,
    pub catalogue: Catalogue,
    pub public_url: Option<String>,
    /// The files with the user's own certificate and key for HTTPS.
    pub tls: Option<(PathBuf, PathBuf)>,
    pub acme: Option<mainstay_identity::acme::Settings>,
    /// The seconds before the first retry of a failed backup copy.
    pub copy_again_after: u32,
    /// The directories below which a project's owner may add storages.
    pub storage_roots: Vec<PathBuf>,
    /// Overrides the length of a primary's lease, for tests.
    pub lease_ms: Option<u64>,
    /// Overrides how long a provider's machine is waited for, for tests.
    pub machine_timeout: Option<Duration>,
    /// False only in tests that set up the protection of their clusters themselves.
    pub protects_by_default: bool,
    /// The directory in which a test names the steps at which operations pause.
    pub pause_dir: Option<PathBuf>,
    pub tasks: tasks::Overrides,
    /// Whether a recovery runs this server only for its own duration.
    pub is_recovering: bool,
    /// Starts the task of rehearsals. A server without it runs none.
    pub rehearsals: Option<StartRehearsals>,
    /// Set in a rehearsal, whose storages refuse every write.
    pub read_only: Option<mainstay_storages::ReadOnly>,
}

impl Config {
    /// Returns the default options, with the API on a free port of the loopback address.
    pub fn local(data_dir: PathBuf, engine_dirs: Vec<PathBuf>) -> Config {
        Config {
            data_dir,
            listen: (Ipv4Addr::LOCALHOST, 0).into(),
            endpoint_address: None,
            shared_address: Default::default(),
            host_address: None,
            host_listen_address: None,
            etcd: None,
            store_file: None,
            is_agent: false,
            log_spool_bytes: 4 << 30,
            engine_user: None,
            engine_dirs,
            catalogue: load_catalogue(&BuildSourceArgs::default()).unwrap_or_default(),
            public_url: None,
            tls: None,
            acme: None,
            copy_again_after: 600,
            storage_roots: vec![],
            lease_ms: None,
            machine_timeout: None,
            protects_by_default: true,
            pause_dir: None,
            tasks: tasks::Overrides::default(),
            is_recovering: false,
            rehearsals: None,
            read_only: None,
        }
    }
}
