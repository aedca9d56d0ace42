//! MySQL's accounts: the same as MariaDB's, with `caching_sha2_password` hashes.

use super::password::password_hash;
use crate::{
    accounts::{NO_CONNECTION_LIMIT, ensure_database, login_options, user_options},
    connect::{Session, ident, literal},
    grants::LoginStatements,
    names::{ADMIN, REPLICATION},
    parameters::charset,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{Secret, db_user::DbAccount};

/// `BACKUP_ADMIN` allows a clone. `REFERENCES` shows the names of all tables, and `PROCESS` their
/// sizes.
const REPLICATION_PRIVILEGES: &str = "REPLICATION SLAVE, PROCESS, REFERENCES, BACKUP_ADMIN";

/// Creates or updates all accounts and their privileges, and the cluster's database.
pub(crate) async fn ensure_all(node: &Node, session: &mut Session) -> Result<()> {
    session.run_all("setting up its accounts", &replication_and_user_statements(node)).await?;
    ensure_database(node, session).await?;
    crate::grants::ensure_all(node, session, &|account| login_statements(node, account)).await?;
    // The administrator comes last, so that an earlier failure leaves Mainstay's login unchanged.
    session.run_all("setting up its accounts", &admin_statements(node)).await
}

/// Returns the statements for a database user's account. `RETAIN CURRENT PASSWORD` makes the
/// primary password the secondary one. Setting the old and then the new password like this leaves
/// exactly these two, and neither fails in between if it worked before.
pub(crate) fn login_statements(
    node: &Node,
    DbAccount { user, password, old_password, .. }: &DbAccount,
) -> LoginStatements {
    let account_name = format!("{}@'%'", literal(&user.name));
    let salt_seed = format!("{}/{}", node.plan.cluster, user.name);
    let identified = |password: &Secret| {
        format!(
            "{account_name} IDENTIFIED WITH caching_sha2_password AS {}",
            password_hash(password, &salt_seed)
        )
    };
    let options = user_options(user, "");
    let current = identified(password);
    let set = match old_password {
        Some(old) => vec![
            format!("ALTER USER {} RETAIN CURRENT PASSWORD", identified(old)),
            format!("ALTER USER {current} RETAIN CURRENT PASSWORD {options}"),
        ],
        None => vec![
            format!("ALTER USER {current} {options}"),
            format!("ALTER USER {account_name} DISCARD OLD PASSWORD"),
        ],
    };
    // The account is created with its password, because an empty one cannot be retained.
    LoginStatements { create: format!("CREATE USER IF NOT EXISTS {current} ACCOUNT LOCK"), set }
}

/// Returns the statements that create an account, which is locked until it has its password.
fn account_statements(node: &Node, name: &str, host: &str, password: &Secret) -> [String; 2] {
    let account_name = format!("{}@{}", literal(name), literal(host));
    let salt_seed = format!("{}/{name}", node.plan.cluster);
    let is_locked = false;
    let options = login_options(NO_CONNECTION_LIMIT, "", is_locked);
    [
        format!("CREATE USER IF NOT EXISTS {account_name} ACCOUNT LOCK"),
        format!(
            "ALTER USER {account_name} IDENTIFIED WITH caching_sha2_password AS {} {options}",
            password_hash(password, &salt_seed)
        ),
    ]
}

/// Returns the statements that restore the administrator's login and privileges from any state.
pub(super) fn admin_statements(node: &Node) -> Vec<String> {
    let mut statements =
        account_statements(node, ADMIN, "localhost", &node.plan.accounts.admin).to_vec();
    statements.push(format!(
        "GRANT ALL PRIVILEGES ON *.* TO {}@localhost WITH GRANT OPTION",
        literal(ADMIN)
    ));
    statements
}

/// Returns the statements that set up the replication user and the cluster's user.
fn replication_and_user_statements(node: &Node) -> Vec<String> {
    let accounts = &node.plan.accounts;
    let user = literal(&accounts.user.user);
    let replication = literal(REPLICATION);
    let mut statements = account_statements(node, REPLICATION, "%", &accounts.replication).to_vec();
    statements.push(format!("GRANT {REPLICATION_PRIVILEGES} ON *.* TO {replication}@'%'"));
    statements.extend(account_statements(node, &accounts.user.user, "%", &accounts.user.password));
    // The server applies only the most specific grant on a database. So the grants on the system
    // databases keep the later one on `%` from applying there.
    statements.push(format!("GRANT REFERENCES ON mysql.* TO {user}@'%'"));
    statements.push(format!("GRANT SELECT, EXECUTE, SHOW VIEW ON sys.* TO {user}@'%'"));
    statements.push(format!("GRANT SELECT ON performance_schema.* TO {user}@'%'"));
    statements.push(format!("GRANT ALL PRIVILEGES ON `%`.* TO {user}@'%'"));
    statements.push(format!("GRANT PROCESS, XA_RECOVER_ADMIN, SHOW_ROUTINE ON *.* TO {user}@'%'"));
    statements
}

/// The default collation of MySQL's own builds. The builds of conda-forge have other defaults, one
/// of which cannot store emoji.
pub(super) const COLLATION: &str = "utf8mb4_0900_ai_ci";

/// Returns the statements for the first start of a new data directory. They run before anybody can
/// log in, and leave no account without a password.
pub(super) fn bootstrap_statements(node: &Node) -> Vec<String> {
    let mut statements = admin_statements(node);
    statements.extend(replication_and_user_statements(node));
    // These statements run with the defaults that the server was built with, not with its settings.
    let chosen = charset::chosen(&node.plan.settings);
    let collation = chosen.iter().find(|(name, _)| *name == charset::COLLATION);
    let collation = collation.map_or(COLLATION, |(_, value)| value.as_str());
    let create = |name: &String| {
        format!("CREATE DATABASE IF NOT EXISTS {} COLLATE {collation}", ident(name))
    };
    statements.extend(node.plan.accounts.user.database.iter().map(create));
    statements.push("DROP USER IF EXISTS root@localhost".into());
    statements
}
