//! Database users, which are stored with the other accounts, and databases, which are only names.

use super::{FakeEngine, Style, accounts_of, read_db};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    users::{DatabaseManager, UserManager},
};
use mainstay_model::db_user::{Database, DbUser};

impl FakeEngine {
    async fn set_user(&self, node: &Node, name: &str) -> Result<()> {
        self.faults.before("engine.user").await?;
        self.change(&node.paths.data, |db| {
            db.accounts.remove(name);
            db.accounts.extend(accounts_of(node).remove_entry(name));
        })?;
        self.faults.after("engine.user")
    }

    async fn set_database(&self, node: &Node, name: &str, wanted: bool) -> Result<()> {
        self.faults.before("engine.database").await?;
        self.change(&node.paths.data, |db| {
            _ = if wanted { db.databases.insert(name.into()) } else { db.databases.remove(name) }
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
