//! Additional users, which can be limited to topic prefixes.

use super::{
    Kafka,
    accounts::{USER, apply_user},
    acls::topic_prefix,
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, users::UserManager};
use mainstay_engine_support::users::{is_mainstay_name, reserved};
use mainstay_model::{Error, ErrorCode, db_user::DbUser, error::sanitize};

const ALLOWED_CHARACTERS: &str = "letters from a to z, digits, dots, hyphens and underscores";
const MAX_TOPIC_LENGTH: usize = 249;

/// Whether the text has only [`ALLOWED_CHARACTERS`]. Kafka allows no others in topic names, and
/// clients disagree on how to send others in a login.
fn has_allowed_characters(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

fn validate_user(user: &DbUser) -> Result<()> {
    if is_mainstay_name(&user.name) || [USER, "ANONYMOUS"].contains(&user.name.as_str()) {
        return Err(reserved(&user.name));
    }
    if !has_allowed_characters(&user.name) {
        let message = format!("the name of a Kafka user can have only {ALLOWED_CHARACTERS}");
        return Err(Error::invalid("name", message));
    }
    if user.is_replication_user() {
        let message = "Kafka has no replication users; a read-only user can follow its topics";
        return Err(Error::invalid("access", message));
    }
    if !user.databases.is_empty() {
        let message = "Kafka has no databases; limit the user to topic prefixes instead";
        return Err(Error::invalid("databases", message));
    }
    if user.connection_limit.is_some() {
        let message = "Kafka has no connection limit for one user; leave the limit out";
        return Err(Error::invalid("connection_limit", message));
    }
    if user.has_statement_timeout() {
        let message = "Kafka has no statements that could time out; leave the timeout out";
        return Err(Error::invalid("statement_timeout_ms", message));
    }
    for key in &user.keys {
        if key.is_empty()
            || topic_prefix(key).len() > MAX_TOPIC_LENGTH
            || !has_allowed_characters(topic_prefix(key))
        {
            let message = format!(
                "\"{}\" is not a valid topic prefix: it needs 1 to {MAX_TOPIC_LENGTH} {ALLOWED_CHARACTERS}, \
                 and can have a * only at its end",
                sanitize(key)
            );
            return Err(Error::invalid("keys", message));
        }
    }
    Ok(())
}

#[async_trait]
impl UserManager for Kafka {
    fn are_in_data(&self) -> bool {
        false
    }

    async fn check_new(&self, _node: &Node, user: &DbUser) -> Result<()> {
        validate_user(user)
    }

    async fn check_change(
        &self,
        _node: &Node,
        _before: &DbUser,
        after: &DbUser,
    ) -> Result<Vec<String>> {
        validate_user(after).map(|()| vec![])
    }

    /// A SCRAM login has only one password, so a rotation with an overlap needs a second login.
    async fn second_login(&self, node: &Node, name: &str) -> Result<Option<String>> {
        let accounts = &node.plan.accounts;
        if let Some(existing) = accounts.find(name).and_then(|account| account.second_login.clone())
        {
            return Ok(Some(existing));
        }
        let second_login = format!("{name}_alt");
        if accounts.has_login(&second_login) {
            let message = format!(
                "the new password needs the login {second_login}, which another user has; delete that \
                 user, or rotate without an overlap"
            );
            return Err(Error::conflict(ErrorCode::UserTaken, message));
        }
        Ok(Some(second_login))
    }

    async fn apply(&self, node: &Node, name: &str) -> Result<()> {
        apply_user(node, name).await
    }

    /// Does nothing, because all accounts are in the cluster's metadata.
    async fn enforce(&self, _node: &Node, _name: &str) -> Result<()> {
        Ok(())
    }

    /// Does nothing: Kafka checks ACLs for each request, so open connections get the new rights.
    async fn disconnect(&self, _node: &Node, _name: &str) -> Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{Time, db_user::DbAccess};

    #[test]
    fn what_kafka_cannot_enforce_or_would_read_as_more_is_refused() {
        let user_named = |name: &str| DbUser::new(name.into(), DbAccess::Owner, Time(0));
        let limited = |key: &str| DbUser { keys: vec![key.into()], ..user_named("web") };
        for key in ["shop.", "shop.*", "*"] {
            assert_eq!(validate_user(&limited(key)), Ok(()));
        }
        let names = ["app", "mainstay", "ANONYMOUS", "*", "a,b"].map(user_named);
        let keys = ["", "**", "*.orders", "a b"].map(limited);
        let others = [
            DbUser { access: DbAccess::Replication, ..user_named("web") },
            DbUser { databases: vec!["shop".into()], ..user_named("web") },
            user_named("web").with_limits(Some(5), None),
            user_named("web").with_limits(None, Some(5)),
        ];
        for user in names.iter().chain(&keys).chain(&others) {
            assert!(validate_user(user).is_err(), "{user:?}");
        }
    }
}
