//! Additional users, which can be limited to virtual hosts.

use super::{RabbitMq, api::management_api, guest::GUEST, logins, permissions};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    users::{DatabaseManager, UserManager},
};
use mainstay_engine_support::{
    unless_stopped,
    users::{
        is_mainstay_name, reserved, unmanaged_user_exists, validate_changed_scope, validate_scope,
    },
};
use mainstay_model::{
    Error, ErrorCode,
    db_user::{DbAccess, DbUser},
    error::sanitize,
};

#[async_trait]
impl UserManager for RabbitMq {
    /// Backups contain users, but a restore replaces them with the plan's users.
    fn are_in_data(&self) -> bool {
        false
    }

    async fn check_new(&self, node: &Node, user: &DbUser) -> Result<()> {
        let name = &user.name;
        if is_mainstay_name(name) || name == GUEST {
            return Err(reserved(name));
        }
        validate_supported_options(user)?;
        refuse_read_only(user)?;
        validate_scope(user, &DatabaseManager::list(self, node).await?)?;
        if user_exists(node, name).await? { Err(unmanaged_user_exists(name)) } else { Ok(()) }
    }

    async fn check_change(
        &self,
        node: &Node,
        before: &DbUser,
        after: &DbUser,
    ) -> Result<Vec<String>> {
        validate_supported_options(after)?;
        // A user that an earlier release has created as read-only can still be changed.
        if !is_read_only(before) {
            refuse_read_only(after)?;
        }
        validate_changed_scope(before, after, &DatabaseManager::list(self, node).await?)?;
        Ok(vec![])
    }

    async fn second_login(&self, node: &Node, name: &str) -> Result<Option<String>> {
        let second_login = format!("{name}_alt");
        let account = node.plan.accounts.find(name);
        let is_own =
            account.is_some_and(|account| account.second_login.as_ref() == Some(&second_login));
        if !is_own && user_exists(node, &second_login).await? {
            let message = format!(
                "an overlap needs the second login \"{}\", but another user has that name",
                sanitize(&second_login)
            );
            return Err(Error::conflict(ErrorCode::UserTaken, message)
                .with_hint("delete that user, or rotate without an overlap"));
        }
        Ok(Some(second_login))
    }

    async fn apply(&self, node: &Node, name: &str) -> Result<()> {
        match node.plan.accounts.find(name) {
            Some(account) => permissions::put_account(node, account).await?,
            // The user is deleted by its name, because an import may have removed its tag.
            None => permissions::delete_user(&management_api(node), name).await?,
        }
        permissions::delete_unplanned(node).await
    }

    async fn enforce(&self, node: &Node, name: &str) -> Result<()> {
        match node.plan.accounts.find(name) {
            Some(account) if account.user.disabled => self.disconnect(node, name).await,
            _ => Ok(()),
        }
    }

    async fn disconnect(&self, node: &Node, name: &str) -> Result<()> {
        let Some(account) = node.plan.accounts.find(name) else { return Ok(()) };
        for login in account.logins() {
            let closed = logins::close_connections(&management_api(node), login).await;
            unless_stopped(node, closed).await?;
        }
        Ok(())
    }
}

async fn user_exists(node: &Node, name: &str) -> Result<bool> {
    let users = logins::list(&management_api(node)).await?;
    Ok(logins::find(&users, name).is_some())
}

fn is_read_only(user: &DbUser) -> bool {
    user.has_access(DbAccess::ReadOnly) && !user.is_consumer
}

/// RabbitMQ has one permission for consuming and purging, so no user can only read.
fn refuse_read_only(user: &DbUser) -> Result<()> {
    if is_read_only(user) {
        let message = "RabbitMQ has no read-only users: whoever can read a queue can also remove \
                       and purge its messages; to allow that, choose the access consume";
        return Err(Error::invalid("access", message));
    }
    Ok(())
}

fn validate_supported_options(user: &DbUser) -> Result<()> {
    if user.is_replication_user() {
        let message = "RabbitMQ has no replication users; choose consume, read-write or owner";
        return Err(Error::invalid("access", message));
    }
    if user.has_statement_timeout() {
        let message = "RabbitMQ has no statements, so its users have no statement timeout";
        return Err(Error::invalid("statement_timeout_ms", message));
    }
    Ok(())
}
