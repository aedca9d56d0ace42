//! Database users, which are stored with the other accounts, and databases, which are only names.
//!
//! An engine of the halting style replicates its users, so `apply` sets them on the primary. One of
//! the pausing style does not, so `enforce` sets them on each node.

use super::{FakeEngine, Style, accounts_of, read_db};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    users::{DatabaseManager, UserManager},
};
use mainstay_model::db_user::{Database, DbUser};

impl FakeEngine {
    /// Makes the account `name` match the node's plan. It is deleted if the plan lacks it or
    /// disables it.
    async fn set_user(&self, node: &Node, name: &str) -> Result<()> {
        self.faults.before("engine.user").await?;
        self.change(&node.paths.data, |db| {
            db.accounts.remove(name);
            db.accounts.extend(accounts_of(node).remove_entry(name));
        })?;
        self.faults.after("engine.user")
    }

    async fn set_database(&self, node: &Node, name: &str, should_exist: bool) -> Result<()> {
        self.faults.before("engine.database").await?;
        self.change(&node.paths.data, |db| {
            if should_exist {
                db.databases.insert(name.into());
            } else {
                db.databases.remove(name);
            }
        })?;
        self.faults.after("engine.database")
    }
}

#[async_trait]
impl UserManager for FakeEngine {
    fn are_in_data(&self) -> bool {
        self.style == Style::Halting
    }

    async fn check_new(&self, _node: &Node, _user: &DbUser) -> Result<()> {
        Ok(())
    }

    async fn check_change(
        &self,
        _node: &Node,
        _before: &DbUser,
        _after: &DbUser,
    ) -> Result<Vec<String>> {
        Ok(vec![])
    }

    async fn disconnect(&self, _node: &Node, _name: &str) -> Result<()> {
        Ok(())
    }

    async fn apply(&self, node: &Node, name: &str) -> Result<()> {
        if self.are_in_data() { self.set_user(node, name).await } else { Ok(()) }
    }

    async fn enforce(&self, node: &Node, name: &str) -> Result<()> {
        if self.are_in_data() { Ok(()) } else { self.set_user(node, name).await }
    }
}

#[async_trait]
impl DatabaseManager for FakeEngine {
    async fn list(&self, node: &Node) -> Result<Vec<Database>> {
        let default_database = node.plan.accounts.user.database.clone().map(|name| Database {
            name,
            size_bytes: None,
            default: true,
        });
        let others = read_db(&node.paths.data)?.databases.into_iter().map(|name| Database {
            name,
            size_bytes: None,
            default: false,
        });
        Ok(default_database.into_iter().chain(others).collect())
    }

    fn check_name(&self, _name: &str) -> Result<()> {
        Ok(())
    }

    async fn create(&self, node: &Node, name: &str) -> Result<()> {
        self.set_database(node, name, true).await
    }

    async fn remove(&self, node: &Node, name: &str) -> Result<()> {
        self.set_database(node, name, false).await
    }
}
