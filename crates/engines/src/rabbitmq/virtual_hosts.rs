//! The virtual hosts of a broker, which Mainstay manages as its databases.

use super::{
    RabbitMq,
    api::{delete, management_api},
    defaults, definitions, permissions,
};
use crate::http::encode_name;
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, users::DatabaseManager};
use mainstay_model::db_user::{Database, DbAccess};
use serde_json::json;

/// The virtual host of the cluster's URL.
pub(super) const DEFAULT: &str = "/";

#[async_trait]
impl DatabaseManager for RabbitMq {
    async fn list(&self, node: &Node) -> Result<Vec<Database>> {
        let names = permissions::virtual_hosts(&management_api(node)).await?;
        let database = |name: String| Database { default: name == DEFAULT, name, size_bytes: None };
        Ok(names.into_iter().map(database).collect())
    }

    /// RabbitMQ accepts every name that Mainstay does.
    fn check_name(&self, _name: &str) -> Result<()> {
        Ok(())
    }

    async fn create(&self, node: &Node, name: &str) -> Result<()> {
        let owner = permissions::permission_definition(
            &node.plan.accounts.user.user,
            name,
            DbAccess::Owner,
        );
        let vhost_definitions = json!({ "vhosts": [{ "name": name }], "permissions": [owner] });
        definitions::upsert(node, "creating a virtual host", &vhost_definitions).await?;
        defaults::apply(node).await?;
        permissions::put_all_accounts(node).await
    }

    /// Deletes a virtual host. The server also closes the connections to it.
    async fn remove(&self, node: &Node, name: &str) -> Result<()> {
        // The server sends no response until it has deleted all queues.
        let api = management_api(node).with_timeout(definitions::REQUEST_TIMEOUT);
        delete(&api, "deleting a virtual host", &format!("vhosts/{}", encode_name(name))).await
    }
}
