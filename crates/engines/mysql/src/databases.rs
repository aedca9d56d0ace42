//! Lists, creates and drops the databases of a cluster.

use crate::{
    MariaDb,
    connect::{Session, admin, ident, literal},
    users::check_characters,
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, users::DatabaseManager};
use mainstay_engine_support::users::{is_mainstays, reserved};
use mainstay_model::{db_user::Database, error::sanitize};

/// Follows a column with a database's name, and excludes the system databases.
pub(super) const OF_USERS: &str =
    "NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')";

/// Opens an administrator session that reads current table sizes. By default MySQL caches them for
/// a day.
pub(super) async fn for_sizes(node: &Node) -> Result<Session> {
    let mut session = admin(node).await?;
    session
        .run(
            "reading sizes",
            "SET SESSION lock_wait_timeout = 1 /*!80000 , information_schema_stats_expiry = 0 */",
        )
        .await?;
    Ok(session)
}

pub(super) async fn names(session: &mut Session) -> Result<Vec<String>> {
    let all = format!(
        "SELECT SCHEMA_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME {OF_USERS} ORDER BY SCHEMA_NAME"
    );
    Ok(session.rows("listing the databases", &all).await?.into_iter().flatten().flatten().collect())
}

#[async_trait]
impl DatabaseManager for MariaDb {
    async fn list(&self, node: &Node) -> Result<Vec<Database>> {
        let mut session = for_sizes(node).await?;
        let mut all = vec![];
        for name in names(&mut session).await? {
            let size = format!(
                "SELECT COALESCE(SUM(DATA_LENGTH + INDEX_LENGTH), 0) FROM information_schema.TABLES WHERE TABLE_SCHEMA = {}",
                literal(&name)
            );
            // A table may be locked.
            let size_bytes =
                session.one("reading sizes", &size).await.ok().and_then(|bytes| bytes.parse().ok());
            all.push(Database {
                size_bytes,
                default: node.plan.accounts.user.database.as_ref() == Some(&name),
                name,
            });
        }
        Ok(all)
    }

    fn check_name(&self, name: &str) -> Result<()> {
        let is_servers = ["mysql", "sys", "information_schema", "performance_schema"]
            .contains(&name.to_lowercase().as_str());
        if is_servers || is_mainstays(name) || name.starts_with('#') {
            Err(reserved(name))
        } else {
            check_characters(name, 64)
        }
    }

    async fn create(&self, node: &Node, name: &str) -> Result<()> {
        let create = format!("CREATE DATABASE IF NOT EXISTS {}", ident(name));
        admin(node).await?.run(&format!("creating database {}", sanitize(name)), &create).await
    }

    async fn remove(&self, node: &Node, name: &str) -> Result<()> {
        let mut session = admin(node).await?.patient();
        session
            .end_sessions(&format!(
                "{} AND CAST(DB AS BINARY) = {}",
                crate::connect::CLIENTS,
                literal(name)
            ))
            .await?;
        session
            .run(
                &format!("deleting database {}", sanitize(name)),
                &format!("DROP DATABASE IF EXISTS {}", ident(name)),
            )
            .await
    }
}
