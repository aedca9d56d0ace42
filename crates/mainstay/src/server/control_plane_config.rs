//! The seat: the settings and secrets that a host needs to run the control plane when Mainstay's
//! database is in PostgreSQL. The first host creates the seat and gives it to its standbys.

use super::{config::Config, data_dir, membership, now, tls};
use mainstay_agent::{DATABASE, STANDBY};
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
    pub own: StandbyConfig,
    pub shared: SharedConfig,
}

/// The same on all hosts.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SharedConfig {
    pub url: Secret,
    /// Of the store's secrets, hexadecimal.
    key: Secret,
    ca: [Secret; 2],
    /// The host that was given the flags below. It has the storage `local`, in its data directory.
    origin: HostId,
    origin_dir: (PathBuf, String),
    listen: SocketAddr,
    public_url: Option<String>,
    /// Each host that leads orders its own certificate.
    #[serde(default)]
    acme: Option<mainstay_identity::acme::Settings>,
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
        let file = data_dir.join(STANDBY);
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

    /// The seat after a start with these flags. The first start with a URL moves the database.
    pub async fn prepare(config: &Config, data_dir: &Path) -> Result<Option<ControlPlaneConfig>> {
        let given = config.store_file.as_deref().map(url).transpose()?;
        let known = ControlPlaneConfig::read(data_dir)?;
        let mut given = given;
        if let (Some(seat), Some(url)) = (&known, &given)
            && seat.shared.url != *url
            && let Err(e) = require(url, DatabaseStatus::InUse).await
        {
            // Its nodes need their agent.
            tracing::error!("{}; Mainstay goes on with the database that it had", e.message);
            given = None;
        }
        let seat = match (known, given) {
            (None, None) => return Ok(None),
            // It may have been the first host once, and its nodes need their agent.
            (None, Some(_)) if membership::has_joined(data_dir) => {
                tracing::warn!(
                    "--store-file is ignored on an agent; to make it a standby, run `mainstay host set NAME --standby on`"
                );
                return Ok(None);
            }
            (None, Some(url)) => share(config, data_dir, url).await?,
            (Some(seat), None) if !seat.is_set_by(config) => return Ok(Some(seat)),
            (Some(mut seat), Some(url)) if !seat.is_set_by(config) => {
                seat.shared.url = url;
                seat.own.shared =
                    Secret::new(serde_json::to_string(&seat.shared).map_err(Error::internal)?);
                seat
            }
            (Some(ControlPlaneConfig { own, shared }), url) => {
                let own =
                    StandbyConfig { address: config.host_address.unwrap_or(own.address), ..own };
                ControlPlaneConfig::of(
                    config,
                    own,
                    url.unwrap_or(shared.url),
                    shared.key,
                    shared.ca,
                )?
            }
        };
        data_dir::write_secret(
            &data_dir.join(STANDBY),
            &serde_json::to_vec(&seat.own).map_err(Error::internal)?,
        )?;
        if data_dir.join(DATABASE).exists() {
            std::fs::rename(data_dir.join(DATABASE), data_dir.join(format!("{DATABASE}.moved")))?;
        }
        Ok(Some(seat))
    }

    fn of(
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

    /// The data directory and the name of the origin, if that is another host.
    pub fn elsewhere(&self) -> Option<(PathBuf, String)> {
        (self.shared.origin != self.own.host).then(|| self.shared.origin_dir.clone())
    }

    /// Whether these flags count, and not the shared ones.
    fn is_set_by(&self, config: &Config) -> bool {
        self.shared.origin == self.own.host && !config.is_of_agent
    }

    pub fn sealer(&self) -> Result<Sealer> {
        let key = hex::decode(self.shared.key.reveal()).ok().and_then(|key| key.try_into().ok());
        key.map(Sealer::from_key)
            .ok_or_else(|| Error::integrity("the key of Mainstay's database is damaged"))
    }

    /// Makes the data directory that of the first host, and returns the flags for that: those of
    /// the origin, with this host's address.
    pub fn lead(&self, own: Config, data_dir: &Path) -> Result<Config> {
        let shared = self.shared.clone();
        let address = self.own.address;
        if self.is_set_by(&own) {
            return Ok(own);
        }
        data_dir::private(&tls::authority_dir(data_dir))?;
        ca_files(data_dir)
            .iter()
            .zip(&shared.ca)
            .try_for_each(|(file, pem)| data_dir::write_secret(file, pem.reveal().as_bytes()))?;
        let is_same = shared.listen.ip().is_loopback() || shared.listen.ip().is_unspecified();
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
            listen: if is_same { shared.listen } else { (address, shared.listen.port()).into() },
            endpoint_address: shared.has_endpoint_address.then_some(address),
            shared_address,
            public_url,
            acme: shared.acme.filter(|_| own.tls.is_none()),
            log_spool_bytes,
            copy_again_after,
            storage_roots,
            etcd,
            ..own
        })
    }
}

fn url(file: &Path) -> Result<Secret> {
    let invalid = |why: String| Error::invalid("store_file", format!("{} {why}", file.display()));
    let read = std::fs::read(file).map_err(Error::from).and_then(|bytes| text::decode(&bytes));
    let text = read.map_err(|e| invalid(format!("cannot be read: {e}")))?;
    let url = text.trim().trim_matches(['"', '\'']);
    let is_postgres = Lease::at(url).is_ok();
    is_postgres.then(|| Secret::new(url)).ok_or_else(|| {
        invalid("must contain one URL, such as postgresql://user:password@host/database; write # in a password as %23, / as %2F".into())
    })
}

async fn require(url: &Secret, wanted: DatabaseStatus) -> Result<()> {
    let why = match lease::inspect(url.reveal()).await {
        Ok(found) if found == wanted => return Ok(()),
        Err(why) => format!("cannot be used: {why}"),
        Ok(DatabaseStatus::Foreign(table)) => format!("has the table {table}; Mainstay needs a database of its own"),
        Ok(DatabaseStatus::InUse) => "belongs to another control plane; use an empty one, or join that installation as a standby".into(),
        Ok(DatabaseStatus::Free) => "is empty; to change the server, copy Mainstay's database there first".into(),
    };
    // No part of the URL is shown: a password can be in two places of it.
    Err(Error::conflict(ErrorCode::StoreUnusable, format!("the database in --store-file {why}")))
}

/// Can be repeated until the seat is saved.
async fn share(config: &Config, data_dir: &Path, url: Secret) -> Result<ControlPlaneConfig> {
    require(&url, DatabaseStatus::Free).await?;
    let sealer = data_dir::sealer(data_dir)?;
    let key = Secret::new(hex::encode(sealer.reveal_key()));
    let shared = Store::open(url.reveal(), data_dir::sealer(data_dir)?).await?;
    let file = Store::open(&mainstay_store::sqlite_url(&data_dir.join(DATABASE))?, sealer).await?;
    let first = become_first::share(&file, &shared, config.host_address, now()).await;
    tokio::join!(file.close(), shared.close());
    let first = first?;
    Authority::open(&tls::authority_dir(data_dir), now())?;
    let [certificate, private] =
        ca_files(data_dir).map(|file| std::fs::read_to_string(file).map(Secret::new));
    let name = if first.name.is_empty() {
        rustix::system::uname().nodename().to_string_lossy().into_owned()
    } else {
        first.name
    };
    let address = first.address.ok_or_else(|| Error::internal("the first host has no address"))?;
    tracing::info!("Mainstay's database was copied to PostgreSQL");
    ControlPlaneConfig::of(
        config,
        StandbyConfig { host: first.id, name, address, shared: Secret::new("") },
        url,
        key,
        [certificate?, private?],
    )
}

/// An agent's own key for its files, and the store's for the tickets that the control plane gives
/// other hosts.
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
