//! Keycloak together with its PostgreSQL. All of its state is in the database, so a node is a PostgreSQL node: it is replicated,
//! promoted, backed up and restored as one. Keycloak's server runs beside the primary, as its companion, and has the node's port.
//!
//! A version names both: `26.7.3.pg17`. It is pinned, because a newer server upgrades the schema for good when it starts.

mod admin;
mod backups;
mod database;
mod failover;
mod server;

use crate::{
    at_start,
    common::{arg, data_lost, jar_version, newest_first, roots, version_key},
};
use async_trait::async_trait;
use database::{POSTGRES, database, upstream_database};
use mainstay_drivers::{
    Result,
    engine::{
        AccountKeeper, AssertionQueries, Backups, Clients, Configured, Consistency, Engine, Exposure, Failover, Info, Installed, Need,
        Node, Resource, Service, Upstream,
    },
    progress::Progress,
    runtime::Runtime,
    upgrade::Upgrades,
    wal_archive::WalArchive,
};
use mainstay_model::{
    Time,
    amount::size,
    engine::{EngineCategory, Parameter},
    node::{EngineState, NodeRole, Observed},
    route::ClientTls,
};
use std::{collections::BTreeMap, path::PathBuf};

const NAME: &str = "keycloak";

pub(crate) struct Keycloak;

#[async_trait]
impl Engine for Keycloak {
    fn info(&self) -> Info {
        Info {
            name: NAME,
            title: "Keycloak",
            category: EngineCategory::Identity,
            purpose: "Single sign-on and user management with OpenID Connect and SAML, with its own PostgreSQL.",
            default_port: 8080,
            install_hint: "no package has it: install PostgreSQL and Java, unpack Keycloak 26 or later from keycloak.org to \
                           /opt/keycloak-VERSION, and run its `bin/kc.sh build --db=postgres` once",
            install_command: "",
            url_scheme: "http",
            tls_url: "https://{}",
            ..POSTGRES.info()
        }
    }

    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<Installed> {
        let homes = roots(extra).flat_map(|root| std::fs::read_dir(root.join("opt")).into_iter().flatten().flatten());
        let homes = homes.filter(|home| home.file_name().to_string_lossy().starts_with(NAME)).map(|home| home.path());
        let homes = homes.filter(|home| server::java(home).is_file());
        let with_version = |home: PathBuf| Some((jar_version(&home.join("lib/lib/main"), "org.keycloak.keycloak-server-spi-")?, home));
        let servers: Vec<_> = homes.filter_map(with_version).filter(|(version, _)| version_key(version) >= vec![26]).collect();
        if servers.is_empty() {
            return vec![];
        }
        let databases = POSTGRES.discover(runtime, extra).await;
        let pairs =
            servers.iter().flat_map(|(version, home)| databases.iter().map(move |postgres| database::pair(version, &arg(home), postgres)));
        newest_first(pairs.collect())
    }

    fn serves_data_of(&self, from: &str, to: &str) -> bool {
        from == to
    }

    fn is_pinned(&self) -> bool {
        true
    }

    fn clients(&self) -> Clients {
        Clients::PrimaryOnly
    }

    fn parameters(&self, _version: &str) -> Vec<Parameter> {
        server::parameters()
    }

    fn other_parameters(&self) -> Option<&'static str> {
        Some("realms and clients are set up in Keycloak's own admin console")
    }

    fn needs(&self, _version: &str, settings: &BTreeMap<String, String>) -> Vec<Need> {
        let heap = settings.get(server::HEAP).and_then(|heap| size(heap));
        Vec::from_iter(heap.map(|bytes| Need { bytes, of: Resource::Memory, settings: vec![server::HEAP] }))
    }

    fn client_tls(&self) -> ClientTls {
        ClientTls { requests: vec![], protocols: vec!["http/1.1".into()] }
    }

    async fn startable(&self, node: &Node) -> Result<Node> {
        let version = node.paths.data.join("PG_VERSION");
        if version.is_file() { Ok(node.clone()) } else { Err(data_lost(node, &version)) }
    }

    fn service(&self, node: &Node) -> Service {
        POSTGRES.service(&database(node))
    }

    async fn bootstrap(&self, node: &Node) -> Result<()> {
        POSTGRES.bootstrap(&database(node)).await
    }

    async fn join(&self, node: &Node, upstream: &Upstream, progress: &Progress) -> Result<()> {
        POSTGRES.join(&database(node), &upstream_database(upstream), progress).await
    }

    async fn leave(&self, node: &Node, leaving: &Upstream) -> Result<()> {
        POSTGRES.leave(&database(node), &upstream_database(leaving)).await
    }

    /// The state is that of the database, which can be backed up and promoted whatever the server does.
    async fn probe(&self, node: &Node, now: Time) -> Observed {
        let (database, is_served) = (database(node), node.exposure == Exposure::Served);
        let (seen, trouble) =
            tokio::join!(POSTGRES.probe(&database, now), async { if is_served { server::trouble(node).await } else { None } });
        if !is_served || seen.state != EngineState::Ready || seen.role != Some(NodeRole::Primary) {
            return Observed { waiting: vec![], ..seen };
        }
        Observed { trouble, waiting: at_start::waiting(&server::parameters(), node).await.unwrap_or_default(), ..seen }
    }

    async fn configure(&self, node: &Node) -> Result<Configured> {
        if server::runs(node).await? { at_start::configure(&server::parameters(), node).await } else { Ok(Configured::Unchanged) }
    }

    async fn settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        at_start::in_force(node).await
    }

    async fn started(&self, node: &Node) -> Result<()> {
        POSTGRES.started(&database(node)).await?;
        if database::is_primary(node) { server::serve(node).await } else { Ok(()) }
    }

    async fn stopping(&self, node: &Node) -> Result<()> {
        POSTGRES.stopping(&database(node)).await
    }

    fn failover(&self) -> Option<&dyn Failover> {
        Some(self)
    }
    fn backups(&self) -> Option<&dyn Backups> {
        Some(self)
    }
    fn accounts(&self) -> Option<&dyn AccountKeeper> {
        Some(self)
    }
    fn consistency(&self) -> Option<&dyn Consistency> {
        Some(self)
    }
    fn assertion_queries(&self) -> Option<&dyn AssertionQueries> {
        Some(self)
    }
    fn wal_archive(&self) -> Option<&dyn WalArchive> {
        Some(self)
    }
    fn upgrades(&self) -> Option<&dyn Upgrades> {
        Some(self)
    }
}
