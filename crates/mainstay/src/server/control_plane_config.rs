//! The settings and secrets that a host needs to run the control plane when Mainstay's database is
//! in PostgreSQL. The first host creates them and gives them to its standbys.
//!
//! The *origin* is the host on which `mainstay up --store-file` or `control-plane ha on` created
//! these settings. Its flags also apply while a standby leads. If the database returns to a SQLite
//! file on another host, that host keeps the settings, as it lacks the origin's key file, and its
//! own flags change them. The *system cluster* is the cluster that `ha on` creates for the database.

use super::{config::Config, data_dir, membership, now, tls};
use mainstay_agent::{DATABASE_FILE, STANDBY_FILE};
use mainstay_cli::data_dir::membership_file;
use mainstay_control::requests::hosts::become_first;
use mainstay_gateway::Authority;
use mainstay_model::{
    ClusterId, Error, ErrorCode, HostId, Result, Secret, SecretCipher,
    fleet::{Host, StandbyConfig},
    leader::EtcdLogin,
    text,
};
use mainstay_rpc::verbs::peers::RepositoryTicket;
use mainstay_store::{
    Sealer, Store,
    lease::{self, DatabaseStatus, Lease},
};
use serde::{Deserialize, Serialize};
use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

/// The default of `--listen`.
const DEFAULT_LISTEN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8420);

#[derive(Debug, Clone)]
pub struct ControlPlaneConfig {
    /// This host's part, which is what the file holds. It contains `shared` as JSON.
    pub own: StandbyConfig,
    pub shared: SharedConfig,
}

/// The part of the configuration that is the same on all hosts.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SharedConfig {
    /// The URL of the database in PostgreSQL, or `None` if it is in this host's file.
    pub url: Option<Secret>,
    /// The system cluster, if the database is there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterId>,
    /// The host that last had the database in its file, if that is not the origin, with its data
    /// directory and its name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    home: Option<(HostId, (PathBuf, String))>,
    /// The key of the store's secrets, in hexadecimal.
    key: Secret,
    /// The CA's certificate and its key, in PEM.
    ca: [Secret; 2],
    /// The host that was given the flags below.
    origin: HostId,
    /// The origin's data directory and its name, which standbys of earlier versions read.
    origin_dir: (PathBuf, String),
    listen: SocketAddr,
    public_url: Option<String>,
    /// Each host that leads orders its own certificate.
    #[serde(default)]
    acme: Option<mainstay_identity::acme::Settings>,
    /// Whether the origin has `--endpoint-address`. A standby then uses its own address for that.
    has_endpoint_address: bool,
    #[serde(default)]
    shared_address: mainstay_model::fleet::SharedAddress,
    log_spool_bytes: u64,
    copy_again_after: u32,
    storage_roots: Vec<PathBuf>,
    etcd: Option<(Vec<String>, EtcdLogin)>,
}

/// The file with the number of the last term, or period as the leader, that this host began. A
/// clone of the machine has the same file, so every start begins a new term.
pub(super) fn term_file(data_dir: &Path) -> PathBuf {
    data_dir.join("agent/term")
}

fn ca_files(data_dir: &Path) -> [PathBuf; 2] {
    [Authority::certificate_file, Authority::key_file]
        .map(|file| file(&tls::authority_dir(data_dir)))
}

impl ControlPlaneConfig {
    pub fn read(data_dir: &Path) -> Result<Option<ControlPlaneConfig>> {
        let file = data_dir.join(STANDBY_FILE);
        let damaged = |_| {
            Error::integrity(format!(
                "{} is damaged; if another host leads, delete the file",
                file.display()
            ))
        };
        let own: StandbyConfig = match std::fs::read(&file) {
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            read => serde_json::from_slice(&read?).map_err(damaged)?,
        };
        Ok(Some(ControlPlaneConfig {
            shared: serde_json::from_str(own.shared.reveal()).map_err(damaged)?,
            own,
        }))
    }

    /// Returns the configuration for a start with these flags, and saves it. The first start with a
    /// URL moves the database to PostgreSQL. Returns `None` if this host neither has nor gets such
    /// a configuration.
    pub async fn prepare(config: &Config, data_dir: &Path) -> Result<Option<ControlPlaneConfig>> {
        let mut given_url = config.store_file.as_deref().map(read_url).transpose()?;
        let mut saved = ControlPlaneConfig::read(data_dir)?;
        if saved.take_if(|saved| saved.is_redundant(config)).is_some() {
            // The membership file goes first. If an interruption left only that file, the host
            // would start as an agent without a control plane.
            let _ = std::fs::remove_file(membership_file(data_dir));
            std::fs::remove_file(data_dir.join(STANDBY_FILE))?;
        }
        if let (Some(control_plane), Some(url)) = (&saved, &given_url)
            && control_plane.shared.url.as_ref().is_some_and(|current| current != url)
            && let Err(e) = require_status(url, DatabaseStatus::InUse).await
        {
            // This is not fatal, because the host's nodes need their agent.
            tracing::error!("{}; Mainstay goes on with the database that it had", e.message);
            given_url = None;
        }
        let control_plane = match (saved, given_url) {
            (None, None) => return Ok(None),
            // This is not fatal: the host may have been the first one once, and its nodes need
            // their agent.
            (None, Some(_)) if membership::has_joined(data_dir) => {
                tracing::warn!(
                    "--store-file is ignored on an agent; to make it a standby, run `mainstay host set NAME --standby on`"
                );
                return Ok(None);
            }
            (None, Some(url)) => {
                let first = copy_to_postgres(config, data_dir, &url, None).await?;
                ControlPlaneConfig::for_first_host(config, data_dir, first)?
                    .with_database(Some(url), None)?
            }
            (Some(saved), Some(url)) if saved.shared.url.is_none() => {
                copy_to_postgres(config, data_dir, &url, Some(&saved)).await?;
                saved.with_database(Some(url), None)?
            }
            // The host with the database's file has taken the origin's place.
            (Some(saved), None) if saved.shared.url.is_none() && !config.is_agent => {
                saved.with_given_flags(config)?
            }
            // A standby keeps the origin's settings. Its own flags can change only the URL.
            (Some(control_plane), None) if !control_plane.uses_own_flags(config) => {
                control_plane.put_file_aside(data_dir)?;
                return Ok(Some(control_plane));
            }
            (Some(control_plane), Some(url)) if !control_plane.uses_own_flags(config) => {
                let cluster = control_plane.shared.cluster.clone();
                control_plane.with_database(Some(url), cluster)?
            }
            // The origin replaces the settings with its current flags.
            (Some(ControlPlaneConfig { own, shared }), url) => {
                let own =
                    StandbyConfig { address: config.host_address.unwrap_or(own.address), ..own };
                let mut current =
                    ControlPlaneConfig::from_flags(config, own, shared.key, shared.ca)?;
                current.shared.home = shared.home;
                current.with_database(url.or(shared.url), shared.cluster)?
            }
        };
        control_plane.save(data_dir)?;
        control_plane.put_file_aside(data_dir)?;
        Ok(Some(control_plane))
    }

    pub fn save(&self, data_dir: &Path) -> Result<()> {
        let json = serde_json::to_vec(&self.own).map_err(Error::internal)?;
        data_dir::write_secret(&data_dir.join(STANDBY_FILE), &json)
    }

    /// Renames the file of a database that has moved to PostgreSQL.
    fn put_file_aside(&self, data_dir: &Path) -> Result<()> {
        if self.shared.url.is_none() || !data_dir.join(DATABASE_FILE).exists() {
            return Ok(());
        }
        for suffix in data_dir::SQLITE_SUFFIXES {
            let file = data_dir.join(format!("{DATABASE_FILE}{suffix}"));
            if file.exists() {
                std::fs::rename(file, data_dir.join(format!("{DATABASE_FILE}.moved{suffix}")))?;
            }
        }
        Ok(())
    }

    /// Whether the database is back in the origin's file, which needs no such configuration.
    fn is_redundant(&self, config: &Config) -> bool {
        self.shared.url.is_none() && self.uses_own_flags(config)
    }

    pub fn with_database(
        mut self,
        url: Option<Secret>,
        cluster: Option<ClusterId>,
    ) -> Result<ControlPlaneConfig> {
        self.shared.url = url;
        self.shared.cluster = cluster;
        self.own.shared =
            Secret::new(serde_json::to_string(&self.shared).map_err(Error::internal)?);
        Ok(self)
    }

    /// Returns the configuration in which this host has the database in its SQLite file, and the
    /// storage `local` in `data_dir`.
    pub fn with_database_in_file(mut self, data_dir: &Path) -> Result<ControlPlaneConfig> {
        self.shared.home = Some((self.own.host.clone(), (data_dir.into(), self.own.name.clone())));
        self.with_database(None, None)
    }

    /// Returns the configuration with the flags that differ from their defaults. The others stay
    /// as the origin had them, because a joined host's service is started without flags.
    fn with_given_flags(mut self, config: &Config) -> Result<ControlPlaneConfig> {
        fn replace<T: PartialEq>(saved: &mut T, given: T, default: T) {
            if given != default {
                *saved = given;
            }
        }
        let given = config.clone();
        let default = Config::local(PathBuf::new(), vec![]);
        let shared = &mut self.shared;
        replace(&mut shared.listen, given.listen, DEFAULT_LISTEN);
        replace(&mut shared.public_url, given.public_url, None);
        replace(&mut shared.shared_address, given.shared_address, default.shared_address);
        replace(&mut shared.log_spool_bytes, given.log_spool_bytes, default.log_spool_bytes);
        replace(&mut shared.copy_again_after, given.copy_again_after, default.copy_again_after);
        replace(&mut shared.storage_roots, given.storage_roots, vec![]);
        shared.acme = given.acme.or(shared.acme.take());
        shared.etcd = given.etcd.or(shared.etcd.take());
        shared.has_endpoint_address |= given.endpoint_address.is_some();
        self.with_database(None, None)
    }

    /// Builds the first configuration of an installation, whose database is still in its file.
    pub fn for_first_host(
        config: &Config,
        data_dir: &Path,
        first: Host,
    ) -> Result<ControlPlaneConfig> {
        let key = Secret::new(hex::encode(data_dir::sealer(data_dir)?.reveal_key()));
        Authority::open(&tls::authority_dir(data_dir), now())?;
        let [certificate, private_key] =
            ca_files(data_dir).map(|file| std::fs::read_to_string(file).map(Secret::new));
        let name = if first.name.is_empty() {
            rustix::system::uname().nodename().to_string_lossy().into_owned()
        } else {
            first.name
        };
        let address =
            first.address.ok_or_else(|| Error::internal("the first host has no address"))?;
        let own = StandbyConfig { host: first.id, name, address, shared: Secret::new("") };
        ControlPlaneConfig::from_flags(config, own, key, [certificate?, private_key?])
    }

    /// Builds the configuration with this host as the origin, and the database in its file.
    /// `own.shared` is replaced.
    fn from_flags(
        config: &Config,
        own: StandbyConfig,
        key: Secret,
        ca: [Secret; 2],
    ) -> Result<ControlPlaneConfig> {
        let Config {
            listen,
            public_url,
            log_spool_bytes,
            copy_again_after,
            storage_roots,
            etcd,
            ..
        } = config.clone();
        let origin = own.host.clone();
        let has_endpoint_address = config.endpoint_address.is_some();
        let origin_dir = (data_dir::resolve(&config.data_dir)?, own.name.clone());
        let shared = SharedConfig {
            url: None,
            cluster: None,
            home: None,
            key,
            ca,
            origin,
            origin_dir,
            listen,
            public_url,
            acme: config.acme.clone(),
            has_endpoint_address,
            shared_address: config.shared_address.clone(),
            log_spool_bytes,
            copy_again_after,
            storage_roots,
            etcd,
        };
        ControlPlaneConfig { own, shared }.with_database(None, None)
    }

    /// Returns the host that had the storage `local` when the database moved to PostgreSQL, or
    /// `None` if the database is in this host's file.
    pub fn default_storage_host(&self) -> Option<HostId> {
        let SharedConfig { url, home, origin, .. } = &self.shared;
        url.as_ref().map(|_| home.as_ref().map_or(origin, |(host, _)| host).clone())
    }

    /// Whether this process's flags apply in place of the shared ones, which is so for `mainstay
    /// up` on the origin.
    fn uses_own_flags(&self, config: &Config) -> bool {
        self.shared.origin == self.own.host && !config.is_agent
    }

    pub fn sealer(&self) -> Result<Sealer> {
        let key = hex::decode(self.shared.key.reveal()).ok().and_then(|key| key.try_into().ok());
        key.map(Sealer::from_key)
            .ok_or_else(|| Error::integrity("the key of Mainstay's database is damaged"))
    }

    /// Prepares the data directory for leading, and returns the options for that: those of the
    /// origin, with this host's address.
    pub fn lead(&self, config: Config, data_dir: &Path) -> Result<Config> {
        let shared = self.shared.clone();
        let address = self.own.address;
        if self.uses_own_flags(&config) {
            return Ok(config);
        }
        data_dir::create_private(&tls::authority_dir(data_dir))?;
        ca_files(data_dir)
            .iter()
            .zip(&shared.ca)
            .try_for_each(|(file, pem)| data_dir::write_secret(file, pem.reveal().as_bytes()))?;
        let keeps_listen = shared.listen.ip().is_loopback() || shared.listen.ip().is_unspecified();
        let SharedConfig {
            shared_address,
            public_url,
            log_spool_bytes,
            copy_again_after,
            storage_roots,
            etcd,
            ..
        } = shared;
        Ok(Config {
            listen: if keeps_listen {
                shared.listen
            } else {
                (address, shared.listen.port()).into()
            },
            endpoint_address: shared.has_endpoint_address.then_some(address),
            shared_address,
            public_url,
            acme: shared.acme.filter(|_| config.tls.is_none()),
            log_spool_bytes,
            copy_again_after,
            storage_roots,
            etcd,
            ..config
        })
    }
}

/// Reads the database's URL from `--store-file`.
fn read_url(file: &Path) -> Result<Secret> {
    let invalid =
        |reason: String| Error::invalid("store_file", format!("{} {reason}", file.display()));
    let read = std::fs::File::open(file).map_err(Error::from).and_then(text::read);
    let text = read.map_err(|e| invalid(format!("cannot be read: {e}")))?;
    let url = text.trim().trim_matches(['"', '\'']);
    let is_postgres = Lease::at(url).is_ok();
    is_postgres.then(|| Secret::new(url)).ok_or_else(|| {
        invalid("must contain one URL, such as postgresql://user:password@host/database; write # in a password as %23, / as %2F".into())
    })
}

/// Fails unless the database has this status.
async fn require_status(url: &Secret, expected: DatabaseStatus) -> Result<()> {
    let reason = match lease::inspect(url.reveal()).await {
        Ok(status) if status == expected => return Ok(()),
        Err(reason) => format!("cannot be used: {reason}"),
        Ok(DatabaseStatus::Foreign(table)) => format!("has the table {table}; Mainstay needs a database of its own"),
        Ok(DatabaseStatus::InUse) => "belongs to another control plane; use an empty one, or join that installation as a standby".into(),
        Ok(DatabaseStatus::Free) => "is empty; to change the server, copy Mainstay's database there first".into(),
    };
    // No part of the URL is shown: a password can be in two places of it.
    Err(Error::conflict(ErrorCode::StoreUnusable, format!("the database in --store-file {reason}")))
}

/// Copies Mainstay's database to PostgreSQL, and returns its first host. It can be repeated until
/// the configuration is saved.
async fn copy_to_postgres(
    config: &Config,
    data_dir: &Path,
    url: &Secret,
    saved: Option<&ControlPlaneConfig>,
) -> Result<Host> {
    require_status(url, DatabaseStatus::Free).await?;
    let sealer = || saved.map_or_else(|| data_dir::sealer(data_dir), ControlPlaneConfig::sealer);
    let postgres = Store::open(url.reveal(), sealer()?).await?;
    let sqlite =
        Store::open(&mainstay_store::sqlite_url(&data_dir.join(DATABASE_FILE))?, sealer()?).await?;
    let first =
        become_first::copy_to_shared_store(&sqlite, &postgres, config.host_address, now()).await;
    tokio::join!(sqlite.close(), postgres.close());
    // A term that this host began in a system cluster does not apply to this database.
    let _ = std::fs::remove_file(term_file(data_dir));
    first.inspect(|_| tracing::info!("Mainstay's database was copied to PostgreSQL"))
}

/// Uses the agent's own key for its files, and the store's key for the tickets that the control
/// plane gives to other hosts.
pub struct DualSealer {
    pub own: Sealer,
    pub store: Sealer,
}

impl SecretCipher for DualSealer {
    fn encrypt(&self, owner: &str, kind: &str, plain: &[u8]) -> Result<String> {
        self.own.seal(owner, kind, plain)
    }

    fn decrypt(&self, owner: &str, kind: &str, sealed: &str) -> Result<Vec<u8>> {
        if kind == RepositoryTicket::KIND { &self.store } else { &self.own }
            .open(owner, kind, sealed)
    }
}
