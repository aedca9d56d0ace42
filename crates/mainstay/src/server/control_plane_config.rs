//! The settings and secrets that a host needs to run the control plane when Mainstay's database is
//! in PostgreSQL. The first host creates them and gives them to its standbys.
//!
//! The *origin* is the host on which `mainstay up --store-file` created them. Its flags also apply
//! while a standby leads.

use super::{config::Config, data_dir, membership, now, tls};
use mainstay_agent::{DATABASE_FILE, STANDBY_FILE};
use mainstay_control::requests::hosts::become_first;
use mainstay_gateway::Authority;
use mainstay_model::{
    Error, ErrorCode, HostId, Result, Secret, SecretCipher, fleet::StandbyConfig,
    leader::EtcdLogin, text,
};
use mainstay_rpc::verbs::peers::RepositoryTicket;
use mainstay_store::{
    Sealer, Store,
    lease::{self, DatabaseStatus, Lease},
};
use serde::{Deserialize, Serialize};
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

#[derive(Debug, Clone)]
pub struct ControlPlaneConfig {
    /// This host's part, which is what the file holds. It contains `shared` as JSON.
    pub own: StandbyConfig,
    pub shared: SharedConfig,
}

/// The part of the configuration that is the same on all hosts.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SharedConfig {
    pub url: Secret,
    /// The key of the store's secrets, in hexadecimal.
    key: Secret,
    /// The CA's certificate and its key, in PEM.
    ca: [Secret; 2],
    /// The host that was given the flags below. It has the storage `local`, in its data directory.
    origin: HostId,
    /// The origin's data directory and its name.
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
        let mut given = config.store_file.as_deref().map(read_url).transpose()?;
        let saved = ControlPlaneConfig::read(data_dir)?;
        if let (Some(control_plane), Some(url)) = (&saved, &given)
            && control_plane.shared.url != *url
            && let Err(e) = require_status(url, DatabaseStatus::InUse).await
        {
            // This is not fatal, because the host's nodes need their agent.
            tracing::error!("{}; Mainstay goes on with the database that it had", e.message);
            given = None;
        }
        let control_plane = match (saved, given) {
            (None, None) => return Ok(None),
            // This is not fatal: the host may have been the first one once, and its nodes need
            // their agent.
            (None, Some(_)) if membership::has_joined(data_dir) => {
                tracing::warn!(
                    "--store-file is ignored on an agent; to make it a standby, run `mainstay host set NAME --standby on`"
                );
                return Ok(None);
            }
            (None, Some(url)) => move_to_postgres(config, data_dir, url).await?,
            // A standby keeps the origin's settings. Its own flags can change only the URL.
            (Some(control_plane), None) if !control_plane.is_set_by(config) => {
                return Ok(Some(control_plane));
            }
            (Some(mut control_plane), Some(url)) if !control_plane.is_set_by(config) => {
                control_plane.shared.url = url;
                control_plane.own.shared = Secret::new(
                    serde_json::to_string(&control_plane.shared).map_err(Error::internal)?,
                );
                control_plane
            }
            // The origin replaces the settings with its current flags.
            (Some(ControlPlaneConfig { own, shared }), url) => {
                let own =
                    StandbyConfig { address: config.host_address.unwrap_or(own.address), ..own };
                ControlPlaneConfig::from_flags(
                    config,
                    own,
                    url.unwrap_or(shared.url),
                    shared.key,
                    shared.ca,
                )?
            }
        };
        data_dir::write_secret(
            &data_dir.join(STANDBY_FILE),
            &serde_json::to_vec(&control_plane.own).map_err(Error::internal)?,
        )?;
        if data_dir.join(DATABASE_FILE).exists() {
            std::fs::rename(
                data_dir.join(DATABASE_FILE),
                data_dir.join(format!("{DATABASE_FILE}.moved")),
            )?;
        }
        Ok(Some(control_plane))
    }

    /// Builds the configuration with this host as the origin. `own.shared` is replaced.
    fn from_flags(
        config: &Config,
        own: StandbyConfig,
        url: Secret,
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
            url,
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
        Ok(ControlPlaneConfig {
            own: StandbyConfig {
                shared: Secret::new(serde_json::to_string(&shared).map_err(Error::internal)?),
                ..own
            },
            shared,
        })
    }

    /// Returns the data directory and the name of the origin, if that is another host.
    pub fn remote_origin(&self) -> Option<(PathBuf, String)> {
        (self.shared.origin != self.own.host).then(|| self.shared.origin_dir.clone())
    }

    /// Whether this process's flags apply in place of the shared ones.
    fn is_set_by(&self, config: &Config) -> bool {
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
        if self.is_set_by(&config) {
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
    let read = std::fs::read(file).map_err(Error::from).and_then(|bytes| text::decode(&bytes));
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

/// Copies Mainstay's database to PostgreSQL. It can be repeated until the configuration is saved.
async fn move_to_postgres(
    config: &Config,
    data_dir: &Path,
    url: Secret,
) -> Result<ControlPlaneConfig> {
    require_status(&url, DatabaseStatus::Free).await?;
    let sealer = data_dir::sealer(data_dir)?;
    let key = Secret::new(hex::encode(sealer.reveal_key()));
    let postgres = Store::open(url.reveal(), data_dir::sealer(data_dir)?).await?;
    let sqlite =
        Store::open(&mainstay_store::sqlite_url(&data_dir.join(DATABASE_FILE))?, sealer).await?;
    let first =
        become_first::copy_to_shared_store(&sqlite, &postgres, config.host_address, now()).await;
    tokio::join!(sqlite.close(), postgres.close());
    let first = first?;
    Authority::open(&tls::authority_dir(data_dir), now())?;
    let [certificate, private_key] =
        ca_files(data_dir).map(|file| std::fs::read_to_string(file).map(Secret::new));
    let name = if first.name.is_empty() {
        rustix::system::uname().nodename().to_string_lossy().into_owned()
    } else {
        first.name
    };
    let address = first.address.ok_or_else(|| Error::internal("the first host has no address"))?;
    tracing::info!("Mainstay's database was copied to PostgreSQL");
    ControlPlaneConfig::from_flags(
        config,
        StandbyConfig { host: first.id, name, address, shared: Secret::new("") },
        url,
        key,
        [certificate?, private_key?],
    )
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
