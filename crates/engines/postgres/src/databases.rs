//! Lists, creates and deletes the databases of a cluster.

use crate::{
    Postgres,
    access::RESERVED_DATABASES,
    accounts::create_database_statement,
    cells::Cells,
    connect::{connect_admin, ident, sql},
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

    async fn remove(&self, node: &Node, name: &str) -> Result<()> {
        let drop = format!("DROP DATABASE IF EXISTS {} WITH (FORCE)", ident(name));
        connect_admin(node)
            .await?
            .batch_execute(&drop)
            .await
            .map_err(sql(&format!("deleting database {}", sanitize(name))))
    }
}
