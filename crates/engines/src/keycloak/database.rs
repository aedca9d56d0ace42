//! Maps a Keycloak node to its PostgreSQL node, and implements assertion queries and upgrades on
//! that database.

use super::Keycloak;
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{AssertionQueries, ClusterPeer, InstalledEngine, Node},
    files,
    progress::Progress,
    upgrade::Upgrades,
};
use mainstay_engine_support::{arg, copy_data, derive_secret, version_key};
use mainstay_model::{Secret, backup::Check, credentials::Credentials};
use mainstay_postgres::Postgres;
use std::{path::Path, time::Duration};

pub(super) const POSTGRES: Postgres = Postgres::PLAIN;
/// PostgreSQL's port, at each node's own address.
pub(super) const PORT: u16 = 25432;
/// The name of the database, and of the role that owns it.
pub(super) const OWNER: &str = "keycloak";
/// The keys in [`InstalledEngine::env`].
pub(super) const HOME: &str = "KEYCLOAK_HOME";
pub(super) const JAVA: &str = "KEYCLOAK_JAVA";
const POSTGRES_VERSION: &str = "POSTGRES_VERSION";
/// Joins Keycloak's version and PostgreSQL's major version in an engine version: `26.7.3.pg17`.
const VERSION_SEPARATOR: &str = ".pg";
const SCHEMA_NOTE: &str = "Keycloak upgrades its schema when its server starts; a rehearsal neither tries that nor counts the time it takes";

/// Combines an installed Keycloak, a Java and an installed PostgreSQL into one installed engine.
pub(super) fn pair_with_postgres(
    version: &str,
    home: &Path,
    java: &Path,
    postgres: &InstalledEngine,
) -> InstalledEngine {
    let mut installed = InstalledEngine {
        version: format!("{version}{VERSION_SEPARATOR}{}", version_key(&postgres.version)[0]),
        ..postgres.clone()
    };
    installed.env.extend([
        (HOME.into(), arg(home)),
        (JAVA.into(), arg(java)),
        (POSTGRES_VERSION.into(), postgres.version.clone()),
    ]);
    installed
}

/// Returns the node as the PostgreSQL engine sees it: with the database's port, version and owner,
/// and without Keycloak's settings.
pub(super) fn postgres_node(node: &Node) -> Node {
    let mut inner = node.clone();
    let version = node.installed.env.get(POSTGRES_VERSION).cloned().unwrap_or_default();
    let plan = &mut inner.plan;
    plan.engine = "postgres".into();
    plan.port = PORT;
    plan.settings = Default::default();
    plan.version = version.clone();
    let password = Secret::new(hex::encode(derive_secret(node, "database")));
    plan.accounts.user = Credentials { user: OWNER.into(), password, database: Some(OWNER.into()) };
    inner.installed.version = version;
    inner
}

/// Returns Keycloak's version without PostgreSQL's, such as `26.7.3`.
pub(super) fn server_version(node: &Node) -> &str {
    let version = node.installed.version.as_str();
    version.split_once(VERSION_SEPARATOR).map_or(version, |(server, _)| server)
}

/// Returns a peer with the port of its PostgreSQL.
pub(super) fn postgres_peer(peer: &ClusterPeer) -> ClusterPeer {
    ClusterPeer { port: PORT, ..peer.clone() }
}

pub(super) fn is_primary(node: &Node) -> bool {
    !files::exists(node.paths.data.join("standby.signal"))
}

#[async_trait]
impl AssertionQueries for Keycloak {
    fn syntax(&self) -> &'static str {
        "one SELECT in Keycloak's database, such as SELECT count(*) FROM user_entity"
    }

    async fn run_query(&self, node: &Node, query: &str, timeout: Duration) -> Result<String> {
        POSTGRES.run_query(&postgres_node(node), query, timeout).await
    }
}

#[async_trait]
impl Upgrades for Keycloak {
    /// Objects to a change of PostgreSQL's major version, because an upgrade only copies the data
    /// directory. The note about the schema is always added.
    async fn obstacles(&self, node: &Node, target: &Node) -> Result<Vec<String>> {
        let [(_, old_postgres), (server, new_postgres)] = [node, target]
            .map(|node| node.installed.version.split_once(VERSION_SEPARATOR).unwrap_or_default());
        let obstacle = (old_postgres != new_postgres).then(|| {
            format!(
                "its PostgreSQL stays at version {old_postgres}; choose the version {server}{VERSION_SEPARATOR}{old_postgres}"
            )
        });
        Ok(obstacle.into_iter().chain([SCHEMA_NOTE.into()]).collect())
    }

    async fn convert(&self, old: &Node, new: &Node, progress: &Progress) -> Result<()> {
        copy_data(old, &new.paths.data, progress).await
    }

    async fn finish(&self, _node: &Node, _progress: &Progress) -> Result<Vec<Check>> {
        Ok(vec![Check::skipped("schema", SCHEMA_NOTE)])
    }
}
