//! The rules for the additional users of etcd, OpenSearch and ClickHouse, whose logins have one
//! password each and no limits.

use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::users::{is_mainstay_name, reserved, too_long};
use mainstay_model::{
    ActionKind, Error, Secret,
    db_user::DbUser,
    error::sanitize,
    health::{EngineWarning, EngineWarningKind},
};

/// The suffix of a user's second login. The two logins alternate in password rotations with an
/// overlap.
const SECOND_SUFFIX: &str = "_alt";
const MAX_NAME_BYTES: usize = 60;

/// A name and a password that the server has to accept.
pub(crate) struct Login<'a> {
    pub name: &'a str,
    pub password: &'a Secret,
    pub user: &'a DbUser,
}

/// Lists the logins of the plan's additional users that are not disabled.
pub(crate) fn enabled_logins(node: &Node) -> Vec<Login<'_>> {
    let mut logins = vec![];
    for account in node.plan.accounts.users.iter().filter(|account| !account.user.disabled) {
        for name in account.logins() {
            let password = account.password_of(name);
            logins.extend(password.map(|password| Login { name, password, user: &account.user }));
        }
    }
    logins
}

/// Returns the name of the user's second login. [`validate_name_and_limits`] refuses that name for
/// other users.
pub(crate) fn second_login_name(name: &str) -> String {
    format!("{name}{SECOND_SUFFIX}")
}

/// Validates a user, except for its databases and keys. A valid name needs no escaping in a URL, in
/// an HTTP login or as the name of an XML element. `title` is the engine's title.
pub(crate) fn validate_name_and_limits(
    title: &str,
    reserved_names: &[&str],
    user: &DbUser,
) -> Result<()> {
    let name = user.name.as_str();
    if is_mainstay_name(name) || reserved_names.contains(&name) || name.ends_with(SECOND_SUFFIX) {
        return Err(reserved(name));
    }
    if name.len() > MAX_NAME_BYTES {
        return Err(too_long(name, &format!("{MAX_NAME_BYTES} characters")));
    }
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-');
    if !name.starts_with(|c: char| c.is_ascii_alphabetic()) || !name.chars().all(is_allowed) {
        let message = format!(
            "\"{}\" is not a valid name for a user of {title}; begin with a letter, and use only \
             a-z, A-Z, 0-9, _ and -",
            sanitize(name)
        );
        return Err(Error::invalid("name", message));
    }
    if user.is_replication_user() {
        let message = format!("{title} has no replication users; use the access read-only");
        return Err(Error::invalid("access", message));
    }
    if user.connection_limit.is_some() {
        let message = format!("a user of {title} cannot have a connection limit");
        return Err(Error::invalid("connection_limit", message));
    }
    if user.has_statement_timeout() {
        let message = format!("a user of {title} cannot have a statement timeout");
        return Err(Error::invalid("statement_timeout_ms", message));
    }
    Ok(())
}

/// Returns the warning that the server refuses the password of the user `name`.
pub(crate) fn login_refused_warning(node: &Node, name: &str) -> EngineWarning {
    let cluster = &node.plan.cluster_name;
    let rotate = if name == node.plan.accounts.user.user {
        ActionKind::RotateCredentials.on(cluster)
    } else {
        ActionKind::RotateDbUserPassword.on(cluster).target(name)
    };
    EngineWarning {
        kind: EngineWarningKind::LoginRefused,
        sentence: format!(
            "the server refuses the password that Mainstay shows for the user {name}; set a new \
             one with {rotate}"
        ),
        actions: vec![rotate],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{Time, db_user::DbAccess};

    fn reader(name: &str) -> DbUser {
        DbUser::new(name.into(), DbAccess::ReadOnly, Time(0))
    }

    fn passes(user: &DbUser) -> bool {
        validate_name_and_limits("etcd", &["root"], user).is_ok()
    }

    #[test]
    fn names_that_are_reserved_or_need_escaping_are_refused() {
        for name in ["web", "Web-2_b", "alt"] {
            assert!(passes(&reader(name)), "{name}");
        }
        for name in ["root", "mainstay", "web_alt", "2web", "a.b", "a:b", "a/b", "a<b", "ä", ""] {
            assert!(!passes(&reader(name)), "{name}");
        }
        assert!(!passes(&reader(&"x".repeat(61))));
    }

    #[test]
    fn replication_and_limits_are_refused() {
        assert!(!passes(&DbUser { access: DbAccess::Replication, ..reader("web") }));
        assert!(!passes(&reader("web").with_limits(Some(5), None)));
        assert!(!passes(&reader("web").with_limits(None, Some(5))));
    }
}
