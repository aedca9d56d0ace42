//! The privileges of database users. The server applies only the most specific grant that matches a
//! database. So each user gets a harmless privilege on each system database, which keeps a grant on
//! all databases (`%`) from applying there.

use crate::{
    connect::{Session, admin_session, ident, literal},
    dialect::{Vendor, dialect},
};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
};
use mainstay_model::{
    db_user::{DbAccess, DbAccount, DbUser},
    error::sanitize,
};

/// The harmless privilege for each system database.
const SYSTEM_DATABASE_GRANTS: [(&str, &str); 3] =
    [("mysql", "REFERENCES"), ("sys", "REFERENCES"), ("performance_schema", "LOCK TABLES")];

/// The statements for a user's account, which differ between the vendors.
pub(super) struct LoginStatements {
    /// Creates the account locked, unless it exists.
    pub create: String,
    /// These statements set the passwords and limits, and unlock the account unless the user is
    /// disabled.
    pub set: Vec<String>,
}

/// Creates or updates each database user of the plan. `login` returns the vendor's statements for
/// an account. Does nothing on an isolated instance.
pub(super) async fn ensure_all(
    node: &Node,
    session: &mut Session,
    login: &(dyn Fn(&DbAccount) -> LoginStatements + Sync),
) -> Result<()> {
    if node.exposure != Exposure::Served {
        return Ok(());
    }
    for account in node.plan.accounts.users.iter() {
        ensure(node, session, &account.user, login(account)).await?;
    }
    Ok(())
}

/// Creates or updates the user's account and its privileges. Those of an imported user are left as
/// they are.
pub(super) async fn ensure(
    node: &Node,
    session: &mut Session,
    user: &DbUser,
    login: LoginStatements,
) -> Result<()> {
    let action = format!("setting up user {}", sanitize(&user.name));
    let account_name = format!("{}@'%'", literal(&user.name));
    let vendor = dialect(node).vendor;
    let binlog_privileges = match vendor {
        Vendor::MariaDb => "REPLICATION SLAVE, BINLOG MONITOR",
        Vendor::MySql if user.binary_log => "REPLICATION SLAVE, REPLICATION CLIENT",
        // Debezium locks the tables for its snapshot. In MariaDB that takes RELOAD, which can also
        // delete the binary log.
        Vendor::MySql => "REPLICATION SLAVE, REPLICATION CLIENT, FLUSH_TABLES",
    };
    session.run(&action, &login.create).await?;
    if user.keeps_grants {
        return session.run_all(&action, &login.set).await;
    }
    let mut statements = role_revocations(session, vendor, user).await?;
    if has_excess_privileges(session, user).await? {
        statements.push(format!("REVOKE ALL PRIVILEGES, GRANT OPTION FROM {account_name}"));
    }
    statements.extend(SYSTEM_DATABASE_GRANTS.map(|(database, privilege)| {
        format!("GRANT {privilege} ON {database}.* TO {account_name}")
    }));
    let privileges = match user.access {
        DbAccess::ReadOnly => "SELECT, SHOW VIEW",
        DbAccess::Replication => "SELECT, SHOW VIEW, LOCK TABLES",
        DbAccess::ReadWrite => {
            "SELECT, SHOW VIEW, INSERT, UPDATE, DELETE, EXECUTE, LOCK TABLES, CREATE TEMPORARY TABLES"
        }
        DbAccess::Owner => "ALL PRIVILEGES",
    };
    statements.extend(
        database_patterns(user)
            .iter()
            .map(|pattern| format!("GRANT {privileges} ON {}.* TO {account_name}", ident(pattern))),
    );
    statements.extend(
        reads_binary_log(user)
            .then(|| format!("GRANT {binlog_privileges} ON *.* TO {account_name}")),
    );
    statements.extend(login.set);
    session.run_all(&action, &statements).await
}

fn reads_binary_log(user: &DbUser) -> bool {
    user.is_replication_user() || user.binary_log
}

/// Returns the statements that revoke the user's roles, which only an imported user has got.
async fn role_revocations(
    session: &mut Session,
    vendor: Vendor,
    user: &DbUser,
) -> Result<Vec<String>> {
    let name = literal(&user.name);
    let query = match vendor {
        Vendor::MariaDb => {
            format!("SELECT Role FROM mysql.roles_mapping WHERE User = {name} AND Host = '%'")
        }
        Vendor::MySql => format!(
            "SELECT FROM_USER, FROM_HOST FROM mysql.role_edges WHERE TO_USER = {name} AND TO_HOST = '%'"
        ),
    };
    let roles = session.rows("reading the roles of a user", &query).await?;
    let revocations = roles.iter().map(|row| {
        let role = Vec::from_iter(row.iter().flatten().map(|part| literal(part))).join("@");
        format!("REVOKE {role} FROM {name}@'%'")
    });
    Ok(revocations.collect())
}

/// Grants `FLUSH_TABLES` to a replication user of MySQL. Earlier versions of Mainstay created these
/// users without it.
pub(super) async fn update_replication_rights(node: &Node, name: &str) -> Result<()> {
    if dialect(node).vendor != Vendor::MySql {
        return Ok(());
    }
    let action = format!("updating the rights of user {}", sanitize(name));
    let user = literal(name);
    let outdated = format!(
        "SELECT COUNT(*)
         FROM mysql.user u
         WHERE User = {user}
             AND Host = '%'
             AND Repl_slave_priv = 'Y'
             AND NOT @@read_only
             AND NOT EXISTS (
                 SELECT 1
                 FROM mysql.global_grants g
                 WHERE g.USER = u.User AND g.HOST = u.Host AND g.PRIV = 'FLUSH_TABLES'
             )"
    );
    let mut session = admin_session(node).await?;
    if session.scalar(&action, &outdated).await? == "0" {
        return Ok(());
    }
    session.run(&action, &format!("GRANT FLUSH_TABLES ON *.* TO {user}@'%'")).await
}

/// Returns the database patterns of the user's grants. The wildcards `_` and `%` in names are
/// escaped.
fn database_patterns(user: &DbUser) -> Vec<String> {
    let escape = |name: &String| name.replace('\\', "\\\\").replace('_', "\\_").replace('%', "\\%");
    if user.databases.is_empty() {
        vec!["%".into()]
    } else {
        user.databases.iter().map(escape).collect()
    }
}

/// Whether the account has privileges that the user must not have, as an account of the same name
/// in restored data or an imported one may. Revoking affects open sessions, so it is done only then.
async fn has_excess_privileges(session: &mut Session, user: &DbUser) -> Result<bool> {
    let action = "reading the rights of a user";
    let user_filter = format!("WHERE User = {} AND Host = '%'", literal(&user.name));
    let flag = |is_set: bool| if is_set { "Y" } else { "N" };
    // The rights to insert and to drop are enough to tell read, write and owner access apart.
    let may_insert = flag(matches!(user.access, DbAccess::ReadWrite | DbAccess::Owner));
    let may_drop = flag(user.access == DbAccess::Owner);
    let expected: Vec<_> = database_patterns(user)
        .iter()
        .map(|pattern| [pattern, may_insert, may_drop].map(|text| Some(text.to_string())))
        .collect();
    let granted = session
        .rows(
            action,
            &format!(
                "SELECT Db, Insert_priv, Drop_priv FROM mysql.db {user_filter} AND Select_priv = 'Y'"
            ),
        )
        .await?;
    // Each term counts a sign that Mainstay has not set these privileges: the harmless privileges
    // are missing, or there are grants on tables or routines, `GRANT OPTION` or `PROCESS`.
    let foreign_grants = format!(
        "SELECT (SELECT COUNT(*) = 0 FROM mysql.db {user_filter} AND Db = 'performance_schema' AND Lock_tables_priv = 'Y')
             + (SELECT COUNT(*) FROM mysql.tables_priv {user_filter})
             + (SELECT COUNT(*) FROM mysql.procs_priv {user_filter})
             + (SELECT COUNT(*) FROM mysql.db {user_filter} AND Grant_priv = 'Y')
             + (SELECT COUNT(*) FROM mysql.user {user_filter} AND Process_priv = 'Y')"
    );
    if session.scalar(action, &foreign_grants).await? != "0" {
        return Ok(true);
    }
    let replicates = session
        .scalar(action, &format!("SELECT Repl_slave_priv FROM mysql.user {user_filter}"))
        .await?
        == "Y";
    Ok(granted.iter().any(|row| expected.iter().all(|wanted| row != wanted))
        || replicates && !reads_binary_log(user))
}
