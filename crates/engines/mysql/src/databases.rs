//! Lists, creates and drops the databases of a cluster.

use crate::{
    MariaDb,
    connect::{Session, admin_session, ident, literal},
    users::validate_name,
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, users::DatabaseManager};
use mainstay_engine_support::users::{is_mainstay_name, reserved};
use mainstay_model::{Error, ErrorCode, db_user::Database, error::sanitize};

/// Follows a column with a database's name, and excludes the system databases.
pub(super) const NOT_SYSTEM_DATABASE: &str =
    "NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')";

/// Opens an administrator session that reads current table sizes. By default MySQL caches them for
/// a day.
pub(super) async fn statistics_session(node: &Node) -> Result<Session> {
    let mut session = admin_session(node).await?;
    session
        .run(
            "reading sizes",
            "SET SESSION lock_wait_timeout = 1 /*!80000 , information_schema_stats_expiry = 0 */",
        )
        .await?;
    Ok(session)
}

pub(super) async fn database_names(session: &mut Session) -> Result<Vec<String>> {
    let query = format!(
        "SELECT SCHEMA_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME {NOT_SYSTEM_DATABASE} ORDER BY SCHEMA_NAME"
    );
    Ok(session
        .rows("listing the databases", &query)
        .await?
        .into_iter()
        .flatten()
        .flatten()
        .collect())
}

#[async_trait]
impl DatabaseManager for MariaDb {
    async fn list(&self, node: &Node) -> Result<Vec<Database>> {
        let mut session = statistics_session(node).await?;
        let mut databases = vec![];
        for name in database_names(&mut session).await? {
            let size_query = format!(
                "SELECT COALESCE(SUM(DATA_LENGTH + INDEX_LENGTH), 0) FROM information_schema.TABLES WHERE TABLE_SCHEMA = {}",
                literal(&name)
            );
            // The query can fail on a locked table. The size is then unknown.
            let size_bytes = session
                .scalar("reading sizes", &size_query)
                .await
                .ok()
                .and_then(|bytes| bytes.parse().ok());
            databases.push(Database {
                size_bytes,
                default: node.plan.accounts.user.database.as_ref() == Some(&name),
                name,
            });
        }
        Ok(databases)
    }

    fn check_name(&self, name: &str) -> Result<()> {
        let is_system = ["mysql", "sys", "information_schema", "performance_schema"]
            .contains(&name.to_lowercase().as_str());
        if is_system || is_mainstay_name(name) || name.starts_with('#') {
            Err(reserved(name))
        } else {
            validate_name(name, 64)
        }
    }

    async fn create(&self, node: &Node, name: &str) -> Result<()> {
        let create = format!("CREATE DATABASE IF NOT EXISTS {}", ident(name));
        admin_session(node)
            .await?
            .run(&format!("creating database {}", sanitize(name)), &create)
            .await
    }

    /// Hashes the checksums of the tables, and then InnoDB's times of their last changes. The times
    /// are whole seconds and can be forgotten, but show what is written while the tables are read.
    async fn fingerprint(&self, node: &Node, name: &str) -> Result<Option<String>> {
        const ACTION: &str = "looking for writes";
        let mut session = statistics_session(node).await?.with_long_timeout();
        let tables = format!(
            "FROM information_schema.TABLES
             WHERE TABLE_SCHEMA = {} AND TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED')
             ORDER BY CAST(TABLE_NAME AS BINARY)",
            literal(name)
        );
        let names = session.rows(ACTION, &format!("SELECT TABLE_NAME {tables}")).await?;
        let names = Vec::from_iter(names.into_iter().flatten().flatten());
        let mut values = vec![];
        for table in names {
            let query = format!("CHECKSUM TABLE {}.{}", ident(name), ident(&table));
            let row = session.rows(ACTION, &query).await?.concat();
            if row.contains(&None) {
                let message = format!("table {} could not be read", sanitize(&table));
                return Err(Error::failed(ErrorCode::EngineRefused, message));
            }
            values.extend(row);
        }
        let times = format!("SELECT TABLE_NAME, IF(ENGINE = 'InnoDB', UPDATE_TIME, NULL) {tables}");
        values.extend(session.rows(ACTION, &times).await?.concat());
        let text = Vec::from_iter(values.into_iter().flatten()).join(",");
        session.scalar(ACTION, &format!("SELECT SHA2({}, 256)", literal(&text))).await.map(Some)
    }

    async fn remove(&self, node: &Node, name: &str) -> Result<()> {
        let mut session = admin_session(node).await?.with_long_timeout();
        session
            .kill_sessions(&format!(
                "{} AND CAST(DB AS BINARY) = {}",
                crate::connect::CLIENT_IDS,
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
