//! Manages the users besides `default`. ACLs do not replicate and are in no backup, so every node
//! gets them from its plan.

use crate::{
    RedisFamily, accounts::apply_acl, config::acl_file, connect::admin_session_if_running,
    names::DEFAULT_USER,
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, users::UserManager};
use mainstay_engine_support::users::{is_mainstay_name, reserved};
use mainstay_model::{Error, db_user::DbUser, error::sanitize};
use redis::cmd;

#[async_trait]
impl UserManager for RedisFamily {
    fn are_in_data(&self) -> bool {
        false
    }

    async fn check_new(&self, _node: &Node, user: &DbUser) -> Result<()> {
        let is_one_word = |text: &str| {
            !text.is_empty()
                && text.len() <= 255
                && !text.contains(|c: char| c.is_whitespace() || c.is_control())
        };
        if is_mainstay_name(&user.name) || user.name == DEFAULT_USER {
            return Err(reserved(&user.name));
        }
        if !is_one_word(&user.name) {
            return Err(Error::invalid(
                "name",
                format!("the name of a {} user cannot have spaces", self.flavour.title),
            ));
        }
        if !user.databases.is_empty() {
            let message = format!(
                "a {} user cannot be limited to databases; limit it to key patterns instead",
                self.flavour.title
            );
            return Err(Error::invalid("databases", message));
        }
        if user.connection_limit.is_some() {
            let message = format!(
                "{} has no connection limit for one user; the setting maxclients limits all clients together",
                self.flavour.title
            );
            return Err(Error::invalid("connection_limit", message));
        }
        if user.has_statement_timeout() {
            let message = format!(
                "{} cannot cancel a running command, so its users have no statement timeout",
                self.flavour.title
            );
            return Err(Error::invalid("statement_timeout_ms", message));
        }
        match user.keys.iter().find(|pattern| !is_one_word(pattern)) {
            Some(pattern) => {
                let message = format!(
                    "\"{}\" is not a valid key pattern: it needs 1 to 255 bytes, and ? in place of a space",
                    sanitize(pattern)
                );
                Err(Error::invalid("keys", message))
            }
            None => Ok(()),
        }
    }

    async fn check_change(
        &self,
        node: &Node,
        _before: &DbUser,
        after: &DbUser,
    ) -> Result<Vec<String>> {
        self.check_new(node, after).await.map(|()| vec![])
    }

    /// Does nothing, because `enforce` writes the ACLs of every node, including the primary.
    async fn apply(&self, _node: &Node, _name: &str) -> Result<()> {
        Ok(())
    }

    /// Writes the ACL file before it changes the running server, so that a restart in between
    /// cannot bring an old password back.
    async fn enforce(&self, node: &Node, name: &str) -> Result<()> {
        node.put_files(vec![acl_file(node)]).await?;
        let Some(mut session) = admin_session_if_running(node).await? else { return Ok(()) };
        apply_acl(&mut session, node).await?;
        match node.plan.accounts.find(name) {
            None => session.query("deleting the user", cmd("ACL").arg("DELUSER").arg(name)).await,
            Some(account) if account.user.disabled => self.disconnect(node, name).await,
            Some(_) => Ok(()),
        }
    }

    async fn disconnect(&self, node: &Node, name: &str) -> Result<()> {
        let Some(mut session) = admin_session_if_running(node).await? else { return Ok(()) };
        session
            .query("ending the user's sessions", cmd("CLIENT").arg("KILL").arg("USER").arg(name))
            .await
    }
}
