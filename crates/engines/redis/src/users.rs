//! Users besides `default`. Access lists do not replicate and are in no backup: every node gets
//! them from its plan.

use crate::{
    RedisFamily, accounts::tell, config::access_spec, connect::admin_if_running, names::USER,
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, users::UserManager};
use mainstay_engine_support::users::{is_mainstays, reserved};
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
        if is_mainstays(&user.name) || user.name == USER {
            return Err(reserved(&user.name));
        }
        if !is_one_word(&user.name) {
            return Err(Error::invalid(
                "name",
                format!("the name of a {} user cannot have spaces", self.flavour.title),
            ));
        }
        if !user.databases.is_empty() {
            let sentence = format!(
                "a {} user cannot be limited to databases; limit it to key patterns instead",
                self.flavour.title
            );
            return Err(Error::invalid("databases", sentence));
        }
        if user.connection_limit.is_some() {
            let sentence = format!(
                "{} has no connection limit for one user; the setting maxclients limits all clients together",
                self.flavour.title
            );
            return Err(Error::invalid("connection_limit", sentence));
        }
        if user.has_statement_timeout() {
            let sentence = format!(
                "{} cannot cancel a running command, so its users have no statement timeout",
                self.flavour.title
            );
            return Err(Error::invalid("statement_timeout_ms", sentence));
        }
        match user.keys.iter().find(|pattern| !is_one_word(pattern)) {
            Some(pattern) => {
                let sentence = format!(
                    "\"{}\" is not a valid key pattern: it needs 1 to 255 bytes, and ? in place of a space",
                    sanitize(pattern)
                );
                Err(Error::invalid("keys", sentence))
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

    async fn apply(&self, _node: &Node, _name: &str) -> Result<()> {
        Ok(())
    }

    /// The file comes first: a restart in between must not bring an old password back.
    async fn enforce(&self, node: &Node, name: &str) -> Result<()> {
        node.put_files(vec![access_spec(node)]).await?;
        let Some(mut session) = admin_if_running(node).await? else { return Ok(()) };
        tell(&mut session, node).await?;
        match node.plan.accounts.find(name) {
            None => session.ask("deleting the user", cmd("ACL").arg("DELUSER").arg(name)).await,
            Some(account) if account.user.disabled => self.disconnect(node, name).await,
            Some(_) => Ok(()),
        }
    }

    async fn disconnect(&self, node: &Node, name: &str) -> Result<()> {
        let Some(mut session) = admin_if_running(node).await? else { return Ok(()) };
        session
            .ask("ending the user's sessions", cmd("CLIENT").arg("KILL").arg("USER").arg(name))
            .await
    }
}
