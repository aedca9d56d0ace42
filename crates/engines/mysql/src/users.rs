//! Users besides the cluster's own, for MariaDB and MySQL. As for that one, a right that means nothing on each of the server's own
//! databases keeps rights on all databases (`%`) away from them.

use crate::{
    MariaDb, accounts,
    connect::{Session, admin, admin_if_running, ident, literal},
    dialect::{Vendor, dialect},
    mysql,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
    users::{Databases, Users},
};
use mainstay_engine_support::users::{check_scope, is_mainstays, made_by_hand, reserved, too_long};
use mainstay_model::{
    Error, ErrorCode,
    db_user::{Account, DbAccess, DbUser},
    error::shown,
};

/// Names of the server's own accounts, and what its list of sessions shows for threads of its own.
const RESERVED: [&str; 7] = ["root", "mysql", "public", "mariadb.sys", "system user", "event_scheduler", "unauthenticated user"];
const SHIELDS: [(&str, &str); 3] = [("mysql", "REFERENCES"), ("sys", "REFERENCES"), ("performance_schema", "LOCK TABLES")];

#[async_trait]
impl Users for MariaDb {
    async fn check_new(&self, node: &Node, user: &DbUser) -> Result<()> {
        let name = &user.name;
        if is_mainstays(name) || name.starts_with("mysql.") || RESERVED.contains(&name.to_lowercase().as_str()) {
            return Err(reserved(name));
        }
        check_characters(name, 32)?;
        check_scope(user, &self.list(node).await?)?;
        let known = format!("SELECT COUNT(*) FROM mysql.user WHERE User = {}", literal(name));
        if admin(node).await?.one("looking for the user", &known).await? == "0" { Ok(()) } else { Err(made_by_hand(name)) }
    }

    /// Views and routines stop working without their definer, and so do writes to a table with such a trigger.
    async fn check_removal(&self, node: &Node, name: &str) -> Result<Vec<String>> {
        let kinds = [
            ("view", "VIEWS", "TABLE"),
            ("routine", "ROUTINES", "ROUTINE"),
            ("trigger", "TRIGGERS", "TRIGGER"),
            ("event", "EVENTS", "EVENT"),
        ];
        let defined = kinds.map(|(kind, table, column)| {
            let definer = literal(&format!("{name}@%"));
            format!(
                "SELECT CONCAT('{kind} ', {column}_SCHEMA, '.', {column}_NAME) FROM information_schema.{table} WHERE DEFINER = {definer}"
            )
        });
        let mut session = admin(node).await?;
        let mut objects = vec![];
        for listing in defined {
            objects.extend(session.rows("looking for what the user defined", &listing).await?.into_iter().flatten().flatten());
        }
        if objects.is_empty() {
            return Ok(vec![]);
        }
        let some = Vec::from_iter(objects.iter().take(5).map(|object| shown(object))).join(", ");
        let sentence = format!("user {} is the definer of {some}, which would stop working", shown(name));
        Err(Error::conflict(ErrorCode::UserInUse, sentence).with_hint("create them again as another user, or disable the user instead"))
    }

    async fn apply(&self, node: &Node, name: &str) -> Result<()> {
        let mut session = admin(node).await?;
        match node.plan.accounts.find(name) {
            Some(account) => ensure(node, &mut session, account).await,
            None => session.run("deleting the user", &format!("DROP USER IF EXISTS {}@'%'", literal(name))).await,
        }
    }

    async fn enforce(&self, node: &Node, name: &str) -> Result<()> {
        let is_admitted = node.plan.accounts.find(name).is_some_and(|account| !account.user.disabled);
        let Some(mut session) = admin_if_running(node).await?.filter(|_| !is_admitted) else { return Ok(()) };
        let sessions = format!("SELECT ID FROM information_schema.PROCESSLIST WHERE CAST(USER AS BINARY) = {}", literal(name));
        session.end_sessions(&sessions).await.map(drop)
    }
}

/// The server stores names in three bytes a character.
pub(super) fn check_characters(name: &str, most: usize) -> Result<()> {
    if name.chars().any(|c| c.len_utf8() > 3) {
        return Err(Error::invalid("name", format!("the server cannot store the name \"{}\"; leave out emoji", shown(name))));
    }
    if name.chars().count() > most { Err(too_long(name, &format!("{most} characters"))) } else { Ok(()) }
}

pub(super) async fn ensure_all(node: &Node, session: &mut Session) -> Result<()> {
    for account in node.plan.accounts.users.iter().filter(|_| node.exposure == Exposure::Served) {
        ensure(node, session, account).await?;
    }
    Ok(())
}

async fn ensure(node: &Node, session: &mut Session, Account { user, password }: &Account) -> Result<()> {
    let (doing, who) = (format!("setting up user {}", shown(&user.name)), format!("{}@'%'", literal(&user.name)));
    let (login, log_rights) = match dialect(node).vendor {
        Vendor::MariaDb => (accounts::account(&user.name, "%", password, user.disabled), "REPLICATION SLAVE, BINLOG MONITOR"),
        Vendor::MySql => {
            (mysql::accounts::account(node, &user.name, "%", password, user.disabled), "REPLICATION SLAVE, REPLICATION CLIENT")
        }
    };
    let [create, set_login] = login;
    session.run(&doing, &create).await?;
    let mut statements = vec![];
    if has_other_rights(session, user).await? {
        statements.push(format!("REVOKE ALL PRIVILEGES, GRANT OPTION FROM {who}"));
    }
    statements.extend(SHIELDS.map(|(database, right)| format!("GRANT {right} ON {database}.* TO {who}")));
    let rights = match user.access {
        DbAccess::ReadOnly => "SELECT, SHOW VIEW",
        DbAccess::Replication => "SELECT, SHOW VIEW, LOCK TABLES",
        DbAccess::ReadWrite => "SELECT, SHOW VIEW, INSERT, UPDATE, DELETE, EXECUTE, LOCK TABLES, CREATE TEMPORARY TABLES",
        DbAccess::Owner => "ALL PRIVILEGES",
    };
    statements.extend(patterns(user).iter().map(|pattern| format!("GRANT {rights} ON {}.* TO {who}", ident(pattern))));
    statements.extend(user.replicates().then(|| format!("GRANT {log_rights} ON *.* TO {who}")));
    statements.push(set_login);
    session.run_all(&doing, &statements).await
}

/// In a grant, `_` and `%` stand for any characters.
fn patterns(user: &DbUser) -> Vec<String> {
    let exactly = |name: &String| name.replace('\\', "\\\\").replace('_', "\\_").replace('%', "\\%");
    if user.databases.is_empty() { vec!["%".into()] } else { user.databases.iter().map(exactly).collect() }
}

/// As a user of the same name in restored data may. Revoking takes effect in open sessions, so it is not done every time.
async fn has_other_rights(session: &mut Session, user: &DbUser) -> Result<bool> {
    let (doing, of_user) = ("reading the rights of a user", format!("WHERE User = {} AND Host = '%'", literal(&user.name)));
    let flag = |is_set: bool| if is_set { "Y" } else { "N" };
    let flags = [matches!(user.access, DbAccess::ReadWrite | DbAccess::Owner), user.access == DbAccess::Owner].map(flag);
    let expected: Vec<_> = patterns(user).iter().map(|pattern| [pattern, flags[0], flags[1]].map(|text| Some(text.to_string()))).collect();
    let granted = session.rows(doing, &format!("SELECT Db, Insert_priv, Drop_priv FROM mysql.db {of_user} AND Select_priv = 'Y'")).await?;
    let replicates = session.one(doing, &format!("SELECT Repl_slave_priv FROM mysql.user {of_user}")).await? == "Y";
    Ok(granted.iter().any(|row| expected.iter().all(|wanted| row != wanted)) || replicates && !user.replicates())
}
