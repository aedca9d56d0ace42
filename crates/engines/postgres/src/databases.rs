//! Lists, creates and deletes the databases of a cluster.

use crate::{
    Postgres,
    access::RESERVED_DATABASES,
    accounts::create_database_statement,
    cells::Cells,
    connect::{connect_admin, connect_admin_by_name, ident, sql},
    names::{self, Name},
    user_logins,
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, users::DatabaseManager};
use mainstay_engine_support::users::{is_mainstay_name, reserved};
use mainstay_model::{db_user::Database, error::sanitize};
use tokio_postgres::error::SqlState;

#[async_trait]
impl DatabaseManager for Postgres {
    async fn list(&self, node: &Node) -> Result<Vec<Database>> {
        const DATABASES: &str =
            "SELECT textsend(datname::text), pg_database_size(oid) FROM pg_database
                            WHERE NOT datistemplate AND datname <> 'postgres' ORDER BY datname";
        let rows = connect_admin(node)
            .await?
            .query(DATABASES, &[])
            .await
            .map_err(sql("listing the databases"))?;
        let database = |row: &tokio_postgres::Row| {
            let name = Name::new(row.cell(0)?).to_string();
            let default = node.plan.accounts.user.database.as_ref() == Some(&name);
            Ok(Database { name, size_bytes: row.count(1)?, default })
        };
        rows.iter().map(database).collect()
    }

    fn check_name(&self, name: &str) -> Result<()> {
        if is_mainstay_name(name) || RESERVED_DATABASES.contains(&name) {
            Err(reserved(name))
        } else {
            names::validate_length(name)
        }
    }

    async fn create(&self, node: &Node, name: &str) -> Result<()> {
        let session = connect_admin(node).await?;
        match session
            .batch_execute(&create_database_statement(name, &node.plan.accounts.user.user))
            .await
        {
            Err(e) if e.code() == Some(&SqlState::DUPLICATE_DATABASE) => {}
            created => created.map_err(sql(&format!("creating database {}", sanitize(name))))?,
        }
        // Users may still be assigned to an earlier database of this name, and need their grants.
        for account in node
            .plan
            .accounts
            .users
            .iter()
            .filter(|account| account.user.databases.iter().any(|database| database == name))
        {
            user_logins::ensure(&session, node, account).await?;
        }
        Ok(())
    }

    /// Hashes the counters of written rows. A session reports its writes late, but always before it
    /// ends. A crash resets all counters, and their time of reset with them.
    async fn fingerprint(&self, node: &Node, name: &str) -> Result<Option<String>> {
        const ACTION: &str = "looking for writes";
        // All sessions get the signal before the first one is awaited.
        const END_SESSIONS: &str = "
            SELECT pg_terminate_backend(unnest(pids), 60000)
            FROM (
                SELECT array_agg(pid) FILTER (WHERE pg_terminate_backend(pid)) AS pids
                FROM pg_stat_activity
                WHERE datname = current_database() AND backend_type = 'client backend' AND usename <> session_user
            ) ended";
        const COUNTERS: &str = "
            SELECT encode(sha256(textsend(concat(
                (SELECT stats_reset FROM pg_stat_bgwriter),
                string_agg(concat_ws(' ', relid, n_tup_ins, n_tup_upd, n_tup_del), ',' ORDER BY relid)
            ))), 'hex')
            FROM pg_stat_all_tables
            WHERE schemaname !~ '^pg_' OR relname = 'pg_largeobject'";
        let session = connect_admin_by_name(node, name).await?;
        session.batch_execute(END_SESSIONS).await.map_err(sql(ACTION))?;
        let hash: String = session.query_one_scalar(COUNTERS, &[]).await.map_err(sql(ACTION))?;
        Ok(Some(hash))
    }

    async fn remove(&self, node: &Node, name: &str) -> Result<()> {
        let drop = format!("DROP DATABASE IF EXISTS {} WITH (FORCE)", ident(name));
        connect_admin(node)
            .await?
            .batch_execute(&drop)
            .await
            .map_err(sql(&format!("deleting database {}", sanitize(name))))
    }
}
