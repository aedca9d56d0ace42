//! Implements `Engine` for Keycloak: its description, its capabilities, and delegation to the other
//! modules and to PostgreSQL.

use super::{
    Keycloak, NAME,
    admin::USER,
    database::{self, POSTGRES, postgres_node, postgres_peer},
    server,
};
use crate::java;
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{
        AccountManager, Capabilities, ClientRouting, ClusterPeer, ConfigureOutcome, Engine,
        EngineInfo, Exposure, InstalledEngine, ManagedServer, Node, Replicas, Resource,
        ResourceNeed, ServiceSpec, SettingsManager, WireProtocol,
    },
    files,
    install::VendorArchive,
    peers::PeerPorts,
    progress::Progress,
    runtime::Runtime,
};
use mainstay_engine_support::{
    data_lost, host_files, jar_version, newest_first, package_roots, start_parameters, version_key,
};
use mainstay_model::{
    ClusterName, Secret, Time,
    amount::parse_size,
    credentials::Credentials,
    engine::{EngineCategory, Parameter},
    node::{EngineState, NodeObservation, NodeRole},
};
use std::{collections::BTreeMap, path::PathBuf};

/// Returns the names of the builds that Keycloak needs and the host lacks: Java and PostgreSQL.
fn missing_builds(extra: &[PathBuf]) -> Vec<&'static str> {
    let database = (!mainstay_postgres::is_installed(extra)).then(|| POSTGRES.info().name);
    java::missing_builds(extra).into_iter().chain(database).collect()
}

#[async_trait]
impl Engine for Keycloak {
    fn info(&self) -> EngineInfo {
        let postgres = POSTGRES.info();
        EngineInfo {
            name: NAME,
            title: "Keycloak",
            category: EngineCategory::Identity,
            migration: crate::migration_profiles::keycloak,
            purpose: "Single sign-on and user management with OpenID Connect and SAML, with its own PostgreSQL.",
            default_port: 8080,
            install_hint: "download the .tar.gz of Keycloak 26 or later from keycloak.org",
            archive: Some(VendorArchive {
                folder: "keycloak-",
                home: "opt/keycloak",
                missing_builds,
                prepare: server::build_command,
                ..VendorArchive::DEFAULT
            }),
            tls_url: "https://{}",
            login_note: Some(
                "`mainstay cluster rotate` replaces this password, and also removes the user's second factors; with TLS, browsers need an https:// address in the setting hostname",
            ),
            public_url_setting: Some(server::HOSTNAME),
            modes: postgres.modes,
            peer_ports: Some(PeerPorts {
                addresses: |_, address| PeerPorts::on_ip_of(address, [database::PORT]),
                require_auth: true,
            }),
            chunking: postgres.chunking,
            other_parameters: Some("realms and clients are set up in Keycloak's own admin console"),
            needs_exact_version: true,
            has_companion: true,
            clients: ClientRouting::PrimaryOnly,
            wire: WireProtocol::HTTP,
            client_family: NAME,
            download_description: "one .tar.zst file of its PostgreSQL data directory",
            ..EngineInfo::DEFAULT
        }
    }

    /// Returns each combination of an installed Keycloak, a Java and a PostgreSQL.
    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<InstalledEngine> {
        let homes = package_roots(extra).flat_map(|root| {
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
        let mut installed = vec![];
        for (version, home) in &servers {
            for java in server::java_programs(home, extra) {
                installed.extend(
                    databases.iter().map(|postgres| {
                        database::pair_with_postgres(version, home, &java, postgres)
                    }),
                );
            }
        }
        newest_first(installed)
    }

    /// Reports the state of the database, which can be backed up and promoted whatever the state of
    /// Keycloak's server is.
    async fn probe(&self, node: &Node, now: Time) -> NodeObservation {
        let postgres = postgres_node(node);
        let is_served = node.exposure == Exposure::Served;
        let (observation, post_start_problem) =
            tokio::join!(POSTGRES.probe(&postgres, now), async {
                if is_served { server::find_problem(node).await } else { None }
            });
        if !is_served
            || observation.state != EngineState::Ready
            || observation.role != Some(NodeRole::Primary)
        {
            // Keycloak's server does not run here, and PostgreSQL's settings are not the user's.
            return NodeObservation { pending_settings: vec![], ..observation };
        }
        let problem = server::explain_problem(node, post_start_problem).await;
        let mut actions = observation.actions.clone();
        actions.extend(problem.iter().flat_map(|problem| problem.actions.clone()));
        NodeObservation {
            post_start_problem: problem.map(|problem| problem.text),
            actions,
            pending_settings: start_parameters::pending_settings(&server::parameters(), node)
                .await
                .unwrap_or_default(),
            ..observation
        }
    }

    async fn after_start(&self, node: &Node) -> Result<()> {
        POSTGRES.after_start(&postgres_node(node)).await?;
        if database::is_primary(node) { server::ensure_serving(node).await } else { Ok(()) }
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            server: Some(self),
            replicas: Some(self),
            failover: Some(self),
            synchronous: Some(self),
            backups: Some(self),
            accounts: Some(self),
            write_barrier: Some(self),
            assertion_queries: Some(self),
            wal_archive: Some(self),
            disk_limits: Some(self),
            upgrades: Some(self),
            health: Some(self),
            migration: Some(self),
            ..Capabilities::default()
        }
    }
}

#[async_trait]
impl SettingsManager for Keycloak {
    fn parameters(&self, _version: &str) -> Vec<Parameter> {
        server::parameters()
    }

    fn resource_needs(
        &self,
        _version: &str,
        settings: &BTreeMap<String, String>,
    ) -> Vec<ResourceNeed> {
        let heap = settings.get(server::HEAP_SETTING).and_then(|heap| parse_size(heap));
        Vec::from_iter(heap.map(|bytes| ResourceNeed {
            bytes,
            resource: Resource::Memory,
            settings: vec![server::HEAP_SETTING],
        }))
    }

    /// All settings belong to Keycloak's server. A node without a running one, such as a replica,
    /// has nothing to change.
    async fn configure(&self, node: &Node) -> Result<ConfigureOutcome> {
        if server::is_running(node).await? {
            start_parameters::configure(&server::parameters(), node).await
        } else {
            Ok(ConfigureOutcome::Unchanged)
        }
    }

    async fn current_settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        start_parameters::in_force(node).await
    }
}

#[async_trait]
impl ManagedServer for Keycloak {
    async fn prepare_start(&self, node: &Node) -> Result<Node> {
        let version = node.paths.data.join("PG_VERSION");
        if files::is_file(&version) { Ok(node.clone()) } else { Err(data_lost(node, &version)) }
    }

    /// Describes only PostgreSQL. `after_start` starts Keycloak's server beside a primary.
    fn service(&self, node: &Node) -> ServiceSpec {
        POSTGRES.service(&postgres_node(node))
    }

    async fn bootstrap(&self, node: &Node) -> Result<()> {
        POSTGRES.bootstrap(&postgres_node(node)).await
    }

    async fn before_stop(&self, node: &Node) -> Result<()> {
        POSTGRES.before_stop(&postgres_node(node)).await
    }
}

#[async_trait]
impl Replicas for Keycloak {
    async fn join(&self, node: &Node, upstream: &ClusterPeer, progress: &Progress) -> Result<()> {
        POSTGRES.join(&postgres_node(node), &postgres_peer(upstream), progress).await
    }

    async fn remove_replica(&self, node: &Node, leaving: &ClusterPeer) -> Result<()> {
        POSTGRES.remove_replica(&postgres_node(node), &postgres_peer(leaving)).await
    }
}

#[async_trait]
impl AccountManager for Keycloak {
    fn credentials_for(&self, _cluster: &ClusterName, password: Secret) -> Credentials {
        Credentials { user: USER.into(), password, database: None }
    }

    async fn ensure(&self, node: &Node) -> Result<()> {
        POSTGRES.ensure(&postgres_node(node)).await?;
        if database::is_primary(node) { server::ensure_serving(node).await } else { Ok(()) }
    }

    async fn refuse_clients(&self, node: &Node) -> Result<()> {
        server::stop(node).await
    }
}
