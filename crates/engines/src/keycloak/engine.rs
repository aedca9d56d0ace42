//! Implements `Engine` for Keycloak: its description, its capabilities, and delegation to the other
//! modules and to PostgreSQL.

use super::{
    Keycloak, NAME,
    admin::USER,
    database::{self, POSTGRES, database, upstream_database},
    server,
};
use crate::java;
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{
        Abilities, AccountKeeper, Clients, Configured, Engine, Exposure, Info, Installed, Need,
        Node, Replicas, Resource, Server, Service, Settings, Upstream, WireProtocol,
    },
    files,
    install::Archive,
    peers::PeerPorts,
    progress::Progress,
    runtime::Runtime,
};
use mainstay_engine_support::{
    at_start, data_lost, host_files, jar_version, newest_first, roots, version_key,
};
use mainstay_model::{
    ClusterName, Secret, Time,
    amount::size,
    credentials::Credentials,
    engine::{EngineCategory, Parameter},
    node::{EngineState, NodeRole, Observed},
};
use std::{collections::BTreeMap, path::PathBuf};

fn lacks(extra: &[PathBuf]) -> Vec<&'static str> {
    let database = (!mainstay_postgres::is_installed(extra)).then(|| POSTGRES.info().name);
    java::lacking(extra).into_iter().chain(database).collect()
}

#[async_trait]
impl Engine for Keycloak {
    fn info(&self) -> Info {
        let postgres = POSTGRES.info();
        Info {
            name: NAME,
            title: "Keycloak",
            category: EngineCategory::Identity,
            purpose: "Single sign-on and user management with OpenID Connect and SAML, with its own PostgreSQL.",
            default_port: 8080,
            install_hint: "download the .tar.gz of Keycloak 26 or later from keycloak.org",
            archive: Some(Archive {
                folder: "keycloak-",
                home: "opt/keycloak",
                lacks,
                prepare: server::build,
                ..Archive::DEFAULT
            }),
            tls_url: "https://{}",
            public_url_setting: Some(server::HOSTNAME),
            modes: postgres.modes,
            peer_ports: Some(PeerPorts {
                of: |_, at| PeerPorts::at(at, [database::PORT]),
                have_login: true,
            }),
            chunking: postgres.chunking,
            other_parameters: Some("realms and clients are set up in Keycloak's own admin console"),
            is_pinned: true,
            has_companion: true,
            clients: Clients::PrimaryOnly,
            wire: WireProtocol::HTTP,
            client_family: NAME,
            download: "one .tar.zst file of its PostgreSQL data directory",
            ..Info::DEFAULT
        }
    }

    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<Installed> {
        let homes = roots(extra).flat_map(|root| {
            host_files::read_dir(root.join("opt")).into_iter().flatten().flatten()
        });
        let homes = homes
            .filter(|home| home.file_name().to_string_lossy().starts_with(NAME))
            .map(|home| home.path());
        let with_version = |home: PathBuf| {
            Some((
                jar_version(&home.join("lib/lib/main"), "org.keycloak.keycloak-server-spi-")?,
                home,
            ))
        };
        let servers: Vec<_> = homes
            .filter_map(with_version)
            .filter(|(version, _)| version_key(version) >= vec![26])
            .collect();
        if servers.is_empty() {
            return vec![];
        }
        let databases = POSTGRES.discover(runtime, extra).await;
        let mut found = vec![];
        for (version, home) in &servers {
            for java in server::javas(home, extra) {
                found.extend(
                    databases.iter().map(|postgres| database::pair(version, home, &java, postgres)),
                );
            }
        }
        newest_first(found)
    }

    /// The state is that of the database, which can be backed up and promoted whatever the server
    /// does.
    async fn probe(&self, node: &Node, now: Time) -> Observed {
        let database = database(node);
        let is_served = node.exposure == Exposure::Served;
        let (seen, trouble) = tokio::join!(POSTGRES.probe(&database, now), async {
            if is_served { server::trouble(node).await } else { None }
        });
        if !is_served || seen.state != EngineState::Ready || seen.role != Some(NodeRole::Primary) {
            return Observed { waiting: vec![], ..seen };
        }
        Observed {
            trouble,
            waiting: at_start::waiting(&server::parameters(), node).await.unwrap_or_default(),
            ..seen
        }
    }

    async fn started(&self, node: &Node) -> Result<()> {
        POSTGRES.started(&database(node)).await?;
        if database::is_primary(node) { server::serve(node).await } else { Ok(()) }
    }

    fn abilities(&self) -> Abilities<'_> {
        Abilities {
            server: Some(self),
            replicas: Some(self),
            failover: Some(self),
            synchronous: Some(self),
            backups: Some(self),
            accounts: Some(self),
            consistency: Some(self),
            assertion_queries: Some(self),
            wal_archive: Some(self),
            disk_limits: Some(self),
            upgrades: Some(self),
            ..Abilities::default()
        }
    }
}

#[async_trait]
impl Settings for Keycloak {
    fn parameters(&self, _version: &str) -> Vec<Parameter> {
        server::parameters()
    }

    fn needs(&self, _version: &str, settings: &BTreeMap<String, String>) -> Vec<Need> {
        let heap = settings.get(server::HEAP).and_then(|heap| size(heap));
        Vec::from_iter(heap.map(|bytes| Need {
            bytes,
            of: Resource::Memory,
            settings: vec![server::HEAP],
        }))
    }

    async fn configure(&self, node: &Node) -> Result<Configured> {
        if server::runs(node).await? {
            at_start::configure(&server::parameters(), node).await
        } else {
            Ok(Configured::Unchanged)
        }
    }

    async fn settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        at_start::in_force(node).await
    }
}

#[async_trait]
impl Server for Keycloak {
    async fn startable(&self, node: &Node) -> Result<Node> {
        let version = node.paths.data.join("PG_VERSION");
        if files::is_file(&version) { Ok(node.clone()) } else { Err(data_lost(node, &version)) }
    }

    fn service(&self, node: &Node) -> Service {
        POSTGRES.service(&database(node))
    }

    async fn bootstrap(&self, node: &Node) -> Result<()> {
        POSTGRES.bootstrap(&database(node)).await
    }

    async fn stopping(&self, node: &Node) -> Result<()> {
        POSTGRES.stopping(&database(node)).await
    }
}

#[async_trait]
impl Replicas for Keycloak {
    async fn join(&self, node: &Node, upstream: &Upstream, progress: &Progress) -> Result<()> {
        POSTGRES.join(&database(node), &upstream_database(upstream), progress).await
    }

    async fn leave(&self, node: &Node, leaving: &Upstream) -> Result<()> {
        POSTGRES.leave(&database(node), &upstream_database(leaving)).await
    }
}

#[async_trait]
impl AccountKeeper for Keycloak {
    fn credentials_for(&self, _cluster: &ClusterName, password: Secret) -> Credentials {
        Credentials { user: USER.into(), password, database: None }
    }

    async fn ensure(&self, node: &Node) -> Result<()> {
        POSTGRES.ensure(&database(node)).await?;
        if database::is_primary(node) { server::serve(node).await } else { Ok(()) }
    }

    async fn refuse_clients(&self, node: &Node) -> Result<()> {
        server::stop(node).await
    }
}
