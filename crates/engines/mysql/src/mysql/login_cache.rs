//! Keeps the passwords of clients in the cache of `caching_sha2_password`, so that a URL without
//! options works in every client.
//!
//! A server checks a cached password by a challenge. For any other, the client must use TLS or ask
//! for the server's RSA key, and mysql2 does neither by default. Each node has its own cache, which
//! is empty after a start and loses an account when that is altered. One login over TLS fills it.

use crate::{
    connect::{
        Session, TOO_MANY_CONNECTIONS, admin_session, node_login_options, server_error, sql_error,
    },
    dialect::{Vendor, dialect},
    names::socket,
};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
};
use mainstay_model::{Error, Secret};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use sqlx::{ConnectOptions, Connection};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, timeout};

const FILL_TIMEOUT: Duration = Duration::from_secs(5);
/// A probe must stay fast, and the next one continues with the remaining accounts.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
/// A change of a user has several statements, and the later ones may leave its row as it is. So one
/// more login follows after this time.
const REPEAT_AFTER: Duration = Duration::from_secs(3);

/// Selects each unlocked account, with the columns that change when its password does.
const ACCOUNTS: &str =
    "SELECT User, password_last_changed, HEX(authentication_string), User_attributes
 FROM mysql.user WHERE Host = '%' AND account_locked = 'N'";

/// The last login that this process has made with each password on each node, so that probes do not
/// repeat it. The key has the digest of the password, because the plans of two callers can differ
/// during a rotation.
static LAST_LOGINS: Mutex<BTreeMap<LoginKey, LastLogin>> = Mutex::new(BTreeMap::new());

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct LoginKey {
    node: String,
    user: String,
    password_digest: Vec<u8>,
}

struct LastLogin {
    /// The account's row of [`ACCOUNTS`] before the login.
    row: Vec<Option<String>>,
    /// When one more login is due, by [`REPEAT_AFTER`]. `None` once that was made.
    repeat_at: Option<Instant>,
}

impl LastLogin {
    /// Whether no login is needed: the account still has this `row`, and no repeat is due.
    fn is_current(&self, row: &[Option<String>], now: Instant) -> bool {
        self.row == row && self.repeat_at.is_none_or(|at| now < at)
    }
}

/// Logs in with every password of a client. A failure stops nothing, because clients with TLS need
/// no cache and the next probe tries again.
pub(crate) async fn fill(node: &Node) {
    if !has_cache(node) {
        return;
    }
    LAST_LOGINS.lock().retain(|key, _| key.node != node.plan.id.as_str());
    let filling = async {
        let mut session = admin_session(node).await?;
        log_in_uncached(node, &mut session).await
    };
    let filled = timeout(FILL_TIMEOUT, filling).await;
    if let Err(e) = filled.unwrap_or_else(|_| Err(Error::timed_out("the logins took too long"))) {
        tracing::warn!(node = node.plan.name, "some logins may need TLS for now: {e}");
    }
}

/// Logs in with the passwords of accounts that have changed, as they do on a replica at any moment.
/// It takes the session, which a timeout leaves in the middle of a statement.
pub(crate) async fn refresh(node: &Node, mut session: Session) {
    if has_cache(node)
        && let Ok(Err(e)) = timeout(REFRESH_TIMEOUT, log_in_uncached(node, &mut session)).await
    {
        tracing::debug!(node = node.plan.name, "some logins may need TLS for now: {e}");
    }
}

fn has_cache(node: &Node) -> bool {
    dialect(node).vendor == Vendor::MySql && node.exposure == Exposure::Served
}

/// Logs in with each password that the cache may lack.
async fn log_in_uncached(node: &Node, session: &mut Session) -> Result<()> {
    let rows = session.rows("reading its accounts", ACCOUNTS).await?;
    for (user, password) in client_logins(node) {
        let is_of_user =
            |row: &&Vec<Option<String>>| row.first().and_then(Option::as_deref) == Some(user);
        let Some(row) = rows.iter().find(is_of_user) else { continue };
        let key = LoginKey {
            node: node.plan.id.to_string(),
            user: user.into(),
            password_digest: Sha256::digest(password.reveal().as_bytes()).to_vec(),
        };
        let now = Instant::now();
        if LAST_LOGINS.lock().get(&key).is_some_and(|last| last.is_current(row, now)) {
            continue;
        }
        log_in(node, user, password).await?;
        let mut last_logins = LAST_LOGINS.lock();
        let has_changed = last_logins.get(&key).is_none_or(|last| last.row != *row);
        let repeat_at = has_changed.then_some(now + REPEAT_AFTER);
        last_logins.insert(key, LastLogin { row: row.clone(), repeat_at });
    }
    Ok(())
}

/// Returns the user and password of each client. The cache holds both passwords of a user during a
/// rotation with an overlap.
fn client_logins(node: &Node) -> Vec<(&str, &Secret)> {
    let accounts = &node.plan.accounts;
    let mut logins = vec![(accounts.user.user.as_str(), &accounts.user.password)];
    for account in &accounts.users {
        let name = account.user.name.as_str();
        logins.push((name, &account.password));
        logins.extend(account.old_password.as_ref().map(|old| (name, old)));
    }
    logins
}

/// Logs in and disconnects. The session runs no statement, so the query statistics do not show it.
async fn log_in(node: &Node, user: &str, password: &Secret) -> Result<()> {
    let login = node_login_options(node, user, password).socket(socket(node)).set_names(false);
    let failed = |e: sqlx::Error| sql_error(&node.plan.name, "logging in as a database user", &e);
    match login.connect().await {
        Ok(connection) => {
            // The server may hang up before TLS is shut down, which changes nothing in its cache.
            let _ = connection.close().await;
            Ok(())
        }
        // A retry would not help. After a refusal for the user's limits the password is cached
        // already, and a wrong password stays wrong until the account changes.
        Err(e) if server_error(&e).is_some_and(|(code, _)| code != TOO_MANY_CONNECTIONS) => Ok(()),
        Err(e) => Err(failed(e)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_is_due_after_a_change_and_at_its_repetition() {
        let now = Instant::now();
        let row = vec![Some("app".to_string()), None];
        let repeated = LastLogin { row: row.clone(), repeat_at: None };
        assert!(repeated.is_current(&row, now + REPEAT_AFTER));
        assert!(!repeated.is_current(&row[..1], now));
        let first = LastLogin { row: row.clone(), repeat_at: Some(now + REPEAT_AFTER) };
        assert!(first.is_current(&row, now));
        assert!(!first.is_current(&row, now + REPEAT_AFTER));
    }
}
