//! Databases and users that a cluster has besides its own.

use crate::{Error, Result, Secret, Time, amount, engine::EngineCategory, error::sanitize};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use utoipa::ToSchema;

/// The maximum number of managed users of a cluster. Every request to a node carries all of them.
pub const MAX_USERS: usize = 200;
/// The most databases, and the most key patterns, that one user is limited to.
const MAX_SCOPES: usize = 50;
const MAX_NAME_BYTES: usize = 255;
const MAX_CONNECTION_LIMIT: u32 = 100_000;
const MAX_STATEMENT_TIMEOUT_MS: u32 = 86_400_000;
const MAX_OVERLAP_SECONDS: u32 = 30 * 86_400;
const MAX_LIFETIME_DAYS: i64 = 3650;

/// What a database user may do: `read-only` (read all data), `read-write` (also change rows or
/// keys), `owner` (also create and drop tables) or `replication` (read all data, and follow its
/// changes).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DbAccess {
    ReadOnly,
    ReadWrite,
    /// May also create and drop tables.
    Owner,
    /// May read all data, and follow its changes.
    Replication,
}

impl DbAccess {
    pub const ALL: [DbAccess; 4] =
        [DbAccess::ReadOnly, DbAccess::ReadWrite, DbAccess::Owner, DbAccess::Replication];

    pub fn as_str(self) -> &'static str {
        match self {
            DbAccess::ReadOnly => "read-only",
            DbAccess::ReadWrite => "read-write",
            DbAccess::Owner => "owner",
            DbAccess::Replication => "replication",
        }
    }
}

/// A database user that Mainstay manages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DbUser {
    /// Name of the user.
    pub name: String,
    /// What the user may do. It has no effect while `keeps_grants` is set.
    pub access: DbAccess,
    /// Databases that the user is limited to; in RabbitMQ, virtual hosts. Empty means all.
    pub databases: Vec<String>,
    /// What the user is limited to: patterns of keys and channels in Redis and Valkey, such as
    /// `session:*`; topic prefixes in Kafka; index patterns in OpenSearch; key prefixes in etcd.
    /// Empty means all.
    pub keys: Vec<String>,
    /// Whether logins of the user are refused.
    pub disabled: bool,
    /// When the user was created.
    pub created_at: Time,
    /// The most connections that the user may have to each node. `null` means no limit.
    #[serde(default)]
    pub connection_limit: Option<u32>,
    /// Statements that run longer than this many milliseconds are cancelled. `null` if no timeout
    /// was ever set, 0 if it was removed.
    #[serde(default)]
    pub statement_timeout_ms: Option<u32>,
    /// The name that clients log in with, if a password rotation that kept the old password valid
    /// has changed it. `null` means `name`.
    #[serde(default)]
    pub login: Option<String>,
    /// When the password from before the last rotation ends. `null` if the user has only one
    /// password. A time in the past means that Mainstay has not been able to remove the old
    /// password yet.
    #[serde(default)]
    pub old_password_until: Option<Time>,
    /// Whether the user came with a migration, and has the privileges that it had at the source.
    /// Mainstay then manages only its passwords, whether it can log in, and the limits that are set.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_grants: bool,
    /// The database that the user's URL names if `databases` is empty. `None` is the cluster's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_database: Option<String>,
    /// Whether an owner may also read the binary log, as tools for online schema changes do.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub binary_log: bool,
    /// Whether the access `ReadOnly` was given under the name `consume`. A broker whose readers can
    /// remove messages accepts it only so. The privileges are the same, also on an older host.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_consumer: bool,
    /// When logins of the user end. Mainstay then disables it. `None` means never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
}

impl DbUser {
    /// An enabled user without limits.
    pub fn new(name: String, access: DbAccess, created_at: Time) -> DbUser {
        DbUser {
            name,
            access,
            databases: vec![],
            keys: vec![],
            disabled: false,
            created_at,
            connection_limit: None,
            statement_timeout_ms: None,
            login: None,
            old_password_until: None,
            keeps_grants: false,
            default_database: None,
            binary_log: false,
            is_consumer: false,
            expires_at: None,
        }
    }

    /// A login that a migration has created, with the privileges that it had at the source.
    pub fn imported(name: String, default_database: Option<String>, created_at: Time) -> DbUser {
        let user = DbUser::new(name, DbAccess::ReadOnly, created_at);
        DbUser { keeps_grants: true, default_database, ..user }
    }

    /// Gives the user an access level. Mainstay manages the privileges of an imported user from
    /// then on, and only an owner keeps its access to the binary log.
    pub fn with_access(self, access: DbAccess) -> DbUser {
        let binary_log = self.binary_log && access == DbAccess::Owner;
        DbUser { access, keeps_grants: false, binary_log, is_consumer: false, ..self }
    }

    /// Whether the user's access level applies, and is `access`.
    pub fn has_access(&self, access: DbAccess) -> bool {
        !self.keeps_grants && self.access == access
    }

    /// Validates the user by the rules that apply to every engine of this category.
    pub fn validate(&self, category: EngineCategory) -> Result<()> {
        check_name("name", &self.name)?;
        if self.keeps_grants && !(self.databases.is_empty() && self.keys.is_empty()) {
            let message = "an imported user keeps its own grants; to limit it, also set its access";
            return Err(Error::invalid("access", message));
        }
        if self.is_consumer && category != EngineCategory::Messaging {
            let message = "only message brokers have the access consume; choose read-only";
            return Err(Error::invalid("access", message));
        }
        if self.binary_log && !self.has_access(DbAccess::Owner) {
            let message = "the binary log can be added only to the access owner; a user with the \
                           access replication reads it already";
            return Err(Error::invalid("binary_log", message));
        }
        for (field, scopes) in [("databases", &self.databases), ("keys", &self.keys)] {
            if scopes.len() > MAX_SCOPES {
                return Err(Error::invalid(
                    field,
                    format!("a user can be limited to at most {MAX_SCOPES} {field}"),
                ));
            }
            if !scopes.is_empty() && self.access == DbAccess::Replication {
                return Err(Error::invalid(
                    field,
                    format!(
                        "a replication user can read all data, and cannot be limited to some {field}"
                    ),
                ));
            }
        }
        if self.connection_limit > Some(MAX_CONNECTION_LIMIT) {
            return Err(Error::invalid(
                "connection_limit",
                format!("the connection limit can be at most {MAX_CONNECTION_LIMIT}"),
            ));
        }
        if self.statement_timeout_ms > Some(MAX_STATEMENT_TIMEOUT_MS) {
            return Err(Error::invalid(
                "statement_timeout_ms",
                "the statement timeout can be at most one day",
            ));
        }
        self.keys.iter().map(String::as_str).try_for_each(check_key_pattern)?;
        for name in &self.databases {
            // A broker's default virtual host is `/`, and others often begin with it.
            if category == EngineCategory::Messaging {
                check_name_with_any_start("databases", name)?;
            } else {
                check_name("databases", name)?;
            }
        }
        Ok(())
    }

    /// Sets the limits: `None` keeps a limit, and 0 removes it. A removed timeout is stored as 0,
    /// so that engines reset it in restored data too, but keep a timeout that was only ever set
    /// with SQL. An imported user may have limits from its source, so each removal is stored as 0.
    pub fn with_limits(
        mut self,
        connection_limit: Option<u32>,
        statement_timeout_ms: Option<u32>,
    ) -> DbUser {
        let is_imported = self.keeps_grants;
        self.connection_limit =
            connection_limit.or(self.connection_limit).filter(|limit| *limit > 0 || is_imported);
        let had_timeout = self.statement_timeout_ms.is_some() || is_imported;
        self.statement_timeout_ms = statement_timeout_ms
            .or(self.statement_timeout_ms)
            .filter(|timeout| *timeout > 0 || had_timeout);
        self
    }

    pub fn has_expired(&self, now: Time) -> bool {
        self.expires_at.is_some_and(|at| at <= now)
    }

    pub fn has_statement_timeout(&self) -> bool {
        self.statement_timeout_ms > Some(0)
    }

    /// Whether both users have the same access level, databases and key patterns.
    pub fn has_same_rights(&self, other: &DbUser) -> bool {
        let same = |a: &[String], b: &[String]| BTreeSet::from_iter(a) == BTreeSet::from_iter(b);
        self.access == other.access
            && self.keeps_grants == other.keeps_grants
            && self.binary_log == other.binary_log
            && same(&self.databases, &other.databases)
            && same(&self.keys, &other.keys)
    }

    /// The name to log in with, using the current password: `login` if it is set, else `name`.
    pub fn login_name(&self) -> &str {
        self.login.as_deref().unwrap_or(&self.name)
    }

    /// Whether the user has replication access.
    pub fn is_replication_user(&self) -> bool {
        self.access == DbAccess::Replication
    }
}

/// Validates the name of a user or database. Names are parts of URLs, and PostgreSQL's access rules
/// read a leading slash as a pattern.
pub fn check_name(field: &str, name: &str) -> Result<()> {
    check_name_with_any_start(field, name)?;
    if name.starts_with('/') {
        return Err(invalid_name(field, name, "it begins with a slash"));
    }
    Ok(())
}

/// Works like [`check_name`], but accepts a leading slash.
fn check_name_with_any_start(field: &str, name: &str) -> Result<()> {
    let why = match name {
        "" => return Err(Error::invalid(field, "the name is empty")),
        "." | ".." => "it consists of dots",
        _ if name.len() > MAX_NAME_BYTES => "it is too long",
        _ if name.contains(char::is_control) => "it has a control character",
        _ if name.trim() != name => "it begins or ends with a space",
        _ => return Ok(()),
    };
    Err(invalid_name(field, name, why))
}

fn invalid_name(field: &str, name: &str, why: &str) -> Error {
    Error::invalid(field, format!("\"{}\" is not a valid name: {why}", sanitize(name)))
}

/// Validates a key pattern or prefix. An empty one is refused: it may come from an unset variable
/// of a script, and would match everything.
fn check_key_pattern(pattern: &str) -> Result<()> {
    if (1..=MAX_NAME_BYTES).contains(&pattern.len()) && !pattern.contains(char::is_control) {
        return Ok(());
    }
    let sentence = format!(
        "\"{}\" is not a valid key pattern or prefix: it needs 1 to {MAX_NAME_BYTES} bytes, and no \
         control character",
        sanitize(pattern)
    );
    Err(Error::invalid("keys", sentence))
}

/// A managed database user with its passwords.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DbAccount {
    /// The user's name, rights and limits.
    pub user: DbUser,
    /// The current password.
    pub password: Secret,
    /// The password from before the last rotation. It is valid until the user's
    /// `old_password_until`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_password: Option<Secret>,
    /// The user's alternate login name, for engines that allow only one password per login. It is
    /// set by the first rotation that keeps the old password valid. The old password belongs to the
    /// login that is not the current one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_login: Option<String>,
}

impl DbAccount {
    /// An account with one login and one password. Drops any rotation state that `user` has from
    /// another cluster or an earlier time.
    pub fn new(user: DbUser, password: Secret) -> DbAccount {
        let user = DbUser { login: None, old_password_until: None, ..user };
        DbAccount { user, password, old_password: None, second_login: None }
    }

    /// Rotates the password, and keeps the previous one valid until `until`. With a `second_login`,
    /// the new password goes to the login that is not in use.
    pub fn rotate_with_overlap(
        self,
        password: Secret,
        until: Time,
        second_login: Option<String>,
    ) -> DbAccount {
        // The two logins alternate. A `login` of `None` stands for the user's own name.
        let uses_own_name = self.user.login.is_none();
        let login = if uses_own_name { second_login.clone() } else { None };
        let user = DbUser { login, old_password_until: Some(until), ..self.user };
        DbAccount { user, password, old_password: Some(self.password), second_login }
    }

    /// The account without the password from before its last rotation.
    pub fn without_old_password(mut self) -> DbAccount {
        self.old_password = None;
        self.user.old_password_until = None;
        self
    }

    /// The user's name, and its second login if it has one.
    pub fn logins(&self) -> Vec<&str> {
        std::iter::once(self.user.name.as_str()).chain(self.second_login.as_deref()).collect()
    }

    /// The password of this login, for engines that allow only one password per login. `None` for a
    /// login that is not in use.
    pub fn password_of(&self, login: &str) -> Option<&Secret> {
        if login == self.user.login_name() {
            return Some(&self.password);
        }
        let is_previous_login = self.logins().contains(&login);
        if is_previous_login { self.old_password.as_ref() } else { None }
    }
}

/// Validates how long the old password stays valid after a rotation.
pub fn check_overlap(seconds: u32) -> Result<()> {
    if (1..=MAX_OVERLAP_SECONDS).contains(&seconds) {
        return Ok(());
    }
    Err(Error::invalid("overlap_seconds", "the overlap must be between 1 second and 30 days"))
}

/// Parses a user's expiry: a future RFC 3339 time, a duration from `now` with a unit, or `never`.
pub fn parse_expiry(text: &str, now: Time) -> Result<Option<Time>> {
    if text == "never" {
        return Ok(None);
    }
    let after_duration = || {
        let has_unit = text.ends_with(char::is_alphabetic);
        let milliseconds = amount::parse_duration(text).filter(|_| has_unit)?;
        let seconds = u32::try_from(milliseconds / 1000).unwrap_or(u32::MAX);
        Some(now.plus_seconds(seconds.into()))
    };
    let why = match Time::parse(text).or_else(after_duration) {
        None => "use a duration such as 30d, a time such as 2030-01-31T18:00:00Z, or never",
        Some(at) if at <= now => "it is not in the future; to end access now, disable the user",
        Some(at) if at > now.plus_days(MAX_LIFETIME_DAYS) => "it is more than 10 years away",
        Some(at) => return Ok(Some(at)),
    };
    Err(Error::invalid("expires", format!("\"{}\" is not a valid expiry: {why}", sanitize(text))))
}

/// A database of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Database {
    /// Name of the database.
    pub name: String,
    /// Size in bytes. `null` if unknown.
    pub size_bytes: Option<u64>,
    /// Whether this is the database in the cluster's connection URL. It cannot be deleted.
    pub default: bool,
}

/// A replication slot that a user has made: the place of one consumer in the stream of changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReplicationSlot {
    /// Name of the slot.
    pub name: String,
    /// Database whose changes it has. Empty for a physical slot.
    pub database: String,
    /// Whether a consumer is connected.
    pub active: bool,
    /// WAL that the primary keeps for the slot, in bytes. `null` if the slot is lost.
    pub retained_bytes: Option<u64>,
    /// The slot is lost when it needs more WAL than this, in bytes. `null` if there is no limit.
    pub limit_bytes: Option<u64>,
    /// Whether changes that the consumer has not read are gone. The consumer must start again with
    /// a new slot.
    pub lost: bool,
    /// Whether the slot survives the promotion of a replica: the cluster has replicas, and each has
    /// a complete copy of the slot.
    pub failover: bool,
}

impl ReplicationSlot {
    /// Whether the slot is a physical one, and not one for logical decoding.
    pub fn is_physical(&self) -> bool {
        self.database.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_any_script_are_valid_and_those_that_urls_or_rules_misread_are_not() {
        for name in ["analyst", "Größe", "分析", "it's \"ours\"", "a b", "a/b", "50%", "a\\"] {
            assert!(check_name("name", name).is_ok(), "{name}");
        }
        for name in ["", ".", "..", " a", "a ", "a\nb", "a\0", "/a.*", &"x".repeat(256)] {
            assert!(check_name("name", name).is_err(), "{name:?}");
        }
    }

    fn web() -> DbUser {
        DbUser::new("web".into(), DbAccess::ReadWrite, Time(0))
    }

    #[test]
    fn only_a_virtual_host_may_begin_with_a_slash() {
        let user = DbUser { databases: vec!["/".into(), "/shop".into()], ..web() };
        assert!(user.validate(EngineCategory::Messaging).is_ok());
        assert!(user.validate(EngineCategory::Databases).is_err());
        let unnamed = DbUser { databases: vec![String::new()], ..web() };
        assert!(unnamed.validate(EngineCategory::Messaging).is_err());
    }

    #[test]
    fn a_prefix_is_never_empty() {
        for (prefix, is_valid) in [("/app/", true), ("logs-*", true), ("", false), ("a\n", false)] {
            let user = DbUser { keys: vec![prefix.into()], ..web() };
            let outcome = user.validate(EngineCategory::Infrastructure);
            assert_eq!(outcome.is_ok(), is_valid, "{prefix:?}");
        }
    }

    #[test]
    fn two_logins_take_turns() {
        let passwords = |account: &DbAccount| {
            ["web", "web_alt"]
                .map(|login| account.password_of(login).map(|p| p.reveal().to_string()))
        };
        let rotate = |account: DbAccount, password: &str| {
            account.rotate_with_overlap(Secret::new(password), Time(9), Some("web_alt".into()))
        };
        let first = rotate(DbAccount::new(web(), Secret::new("a")), "b");
        assert_eq!(first.user.login_name(), "web_alt");
        assert_eq!(passwords(&first), [Some("a".into()), Some("b".into())]);
        let ended = first.without_old_password();
        assert_eq!(passwords(&ended), [None, Some("b".into())]);
        let second = rotate(ended, "c");
        assert_eq!(second.user.login_name(), "web");
        assert_eq!(passwords(&second), [Some("c".into()), Some("b".into())]);
        assert_eq!(DbAccount::new(second.user, Secret::new("d")).user, web());
    }

    #[test]
    fn an_expiry_is_a_future_time_a_duration_or_never() {
        let now = Time::parse("2030-01-01T00:00:00Z").unwrap();
        for text in ["2d", "48h", "2030-01-03T01:00:00+01:00"] {
            assert_eq!(parse_expiry(text, now).unwrap(), Some(now.plus_days(2)), "{text}");
        }
        assert_eq!(parse_expiry("never", now).unwrap(), None);
        for text in ["", "30000", "0s", "-1d", "999999d", "2030-01-01T00:00:00Z", "2030-02-01"] {
            assert!(parse_expiry(text, now).is_err(), "{text}");
        }
    }

    #[test]
    fn zero_removes_a_limit() {
        let limits = |user: DbUser| (user.connection_limit, user.statement_timeout_ms);
        let limited = web().with_limits(Some(5), Some(100));
        assert_eq!(limits(web().with_limits(Some(0), Some(0))), (None, None));
        assert_eq!(limits(limited.clone().with_limits(None, None)), (Some(5), Some(100)));
        assert_eq!(limits(limited.with_limits(Some(0), Some(0))), (None, Some(0)));
    }

    #[test]
    fn an_imported_user_has_no_access_level_until_it_gets_one() {
        let imported = DbUser::imported("web".into(), None, Time(0));
        assert!(DbAccess::ALL.iter().all(|access| !imported.has_access(*access)));
        assert_eq!(imported.clone().with_limits(Some(0), None).connection_limit, Some(0));
        let limited = DbUser { databases: vec!["shop".into()], ..imported.clone() };
        assert!(limited.validate(EngineCategory::Databases).is_err());
        assert!(limited.with_access(DbAccess::Owner).validate(EngineCategory::Databases).is_ok());
        assert!(!imported.has_same_rights(&imported.clone().with_access(imported.access)));
    }

    #[test]
    fn an_account_of_an_earlier_version_is_read() {
        let stored = r#"{"password": "a", "user": {"name": "web", "access": "read-write", "databases": [], "keys": [],
                         "disabled": false, "created_at": "1970-01-01T00:00:00Z"}}"#;
        assert_eq!(
            serde_json::from_str::<DbAccount>(stored).unwrap(),
            DbAccount::new(web(), Secret::new("a"))
        );
    }
}
