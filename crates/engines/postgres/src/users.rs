//! Users besides the cluster's own. The roles `pg_read_all_data` and `pg_write_all_data` cover what is created later, and the access
//! rules of each node limit a user to its databases.

use crate::{
    Postgres,
    accounts::{ensure_role, reload_rules},
    config::access_spec,
    connect::{Session, admin, admin_in, databases, ident, literal, sql},
    names::{self, Name},
    slots,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    users::{Databases, Slots, Users},
};
use mainstay_engine_support::{
    unless_stopped,
    users::{check_scope, is_mainstays, made_by_hand, reserved},
};
use mainstay_model::{
    db_user::{Account, DbAccess, DbUser},
    error::shown,
    text::count,
};

const READS: &str = "pg_read_all_data";
const WRITES: &str = "pg_write_all_data";

#[async_trait]
impl Users for Postgres {
    async fn check_new(&self, node: &Node, user: &DbUser) -> Result<()> {
        let name = &user.name;
        if is_mainstays(name) || name.starts_with("pg_") || ["public", "none"].contains(&name.as_str()) {
            return Err(reserved(name));
        }
        names::check_length(name)?;
        check_scope(user, &Databases::list(self, node).await?)?;
        match replicates(&admin(node).await?, name).await? {
            Some(_) => Err(made_by_hand(name)),
            None => Ok(()),
        }
    }

    async fn check_removal(&self, node: &Node, name: &str) -> Result<Vec<String>> {
        const OWNED: &str =
            "SELECT count(*) FROM pg_shdepend d JOIN pg_roles r ON r.oid = d.refobjid WHERE d.deptype = 'o' AND r.rolname = $1";
        let session = admin(node).await?;
        let owned: i64 = session.query_one_scalar(OWNED, &[&name]).await.map_err(sql("looking for what the user owns"))?;
        let owner = &node.plan.accounts.user.user;
        let mut notes = Vec::from_iter((owned > 0).then(|| format!("{owner} becomes the owner of its {}", count(owned, "object"))));
        if is_last_replicating(&session, node, name).await? {
            notes.extend(Slots::list(self, node).await?.iter().map(|slot| format!("the replication slot {} is deleted", slot.name)));
        }
        Ok(notes)
    }

    async fn apply(&self, node: &Node, name: &str) -> Result<()> {
        let session = admin(node).await?;
        match node.plan.accounts.find(name) {
            Some(account) => ensure(&session, node, account).await,
            None => remove(&session, node, name).await,
        }
    }

    async fn enforce(&self, node: &Node, name: &str) -> Result<()> {
        node.put_files(vec![access_spec(node, true)]).await?;
        let Some(session) = unless_stopped(node, admin(node).await).await? else { return Ok(()) };
        reload_rules(node).await?;
        match node.plan.accounts.find(name) {
            Some(account) if account.user.disabled => end_sessions(&session, name).await,
            _ => Ok(()),
        }
    }
}

/// Lines of `pg_hba.conf`, for before the one that admits all others. In quotes, no name is a keyword, a group or a file.
pub(super) fn access_rules(node: &Node) -> String {
    let rules = |Account { user, .. }: &Account| {
        let (name, databases) = (ident(&user.name), user.databases.iter().map(|name| ident(name)).collect::<Vec<_>>().join(","));
        match (user.disabled, databases.is_empty()) {
            (true, _) => format!("host all {name} all reject\n"),
            (false, false) => format!("host {databases} {name} all scram-sha-256\nhost all {name} all reject\n"),
            (false, true) => String::new(),
        }
    };
    node.plan.accounts.users.iter().map(rules).collect()
}

/// It works as the cluster's user, which then owns what it creates.
fn owns_all(user: &DbUser) -> bool {
    user.access == DbAccess::Owner && user.databases.is_empty()
}

/// `None` if there is no such role.
async fn replicates(session: &Session, name: &str) -> Result<Option<bool>> {
    session.query_opt_scalar("SELECT rolreplication FROM pg_roles WHERE rolname = $1", &[&name]).await.map_err(sql("looking for a role"))
}

async fn is_last_replicating(session: &Session, node: &Node, name: &str) -> Result<bool> {
    let has_other = node.plan.accounts.users.iter().any(|other| other.user.name != name && other.user.replicates());
    Ok(!has_other && replicates(session, name).await? == Some(true))
}

pub(super) async fn ensure(session: &Session, node: &Node, Account { user, password }: &Account) -> Result<()> {
    let no = |is_allowed: bool| if is_allowed { "" } else { "NO" };
    let rights =
        format!("{}LOGIN {}REPLICATION NOSUPERUSER NOCREATEDB NOCREATEROLE NOBYPASSRLS", no(!user.disabled), no(user.replicates()));
    ensure_role(session, &user.name, &rights, password).await?;
    let owner = node.plan.accounts.user.user.as_str();
    let wanted: &[&str] = match user.access {
        _ if owns_all(user) => &[owner],
        DbAccess::ReadOnly | DbAccess::Replication => &[READS],
        DbAccess::ReadWrite | DbAccess::Owner => &[READS, WRITES],
    };
    // Restored data may have a role of this name with other rights, of which the cluster's user is a member.
    const UNWANTED: &str = "
SELECT format('REVOKE %I FROM %I GRANTED BY %I', r.rolname, m.rolname, coalesce(g.rolname, current_user)) FROM pg_auth_members a
  JOIN pg_roles r ON r.oid = a.roleid JOIN pg_roles m ON m.oid = a.member LEFT JOIN pg_roles g ON g.oid = a.grantor
 WHERE m.rolname = $1 AND r.rolname IN ($2, 'pg_write_all_data') AND r.rolname <> ALL($3)
    OR r.rolname = $1 AND m.rolname = $2 AND $2 = ANY($3)";
    let doing = format!("granting the rights of user {}", shown(&user.name));
    let revokes = session.query(UNWANTED, &[&user.name, &owner, &wanted]).await.map_err(sql(&doing))?;
    let mut statements: Vec<String> = revokes.iter().map(|row| format!("{} CASCADE", row.get::<_, &str>(0))).collect();
    let role = ident(&user.name);
    statements.extend(wanted.iter().map(|granted| format!("GRANT {} TO {role}", ident(granted))));
    statements.push(match owns_all(user) {
        true => format!("ALTER ROLE {role} SET role = {}", literal(owner)),
        false => format!("ALTER ROLE {role} RESET role"),
    });
    if user.access == DbAccess::Owner && !owns_all(user) {
        // So that the cluster's user can use the tables that this one creates.
        statements.push(format!("GRANT {role} TO {}", ident(owner)));
    }
    session.batch_execute(&statements.join("; ")).await.map_err(sql(&doing))?;
    for database in user.databases.iter().filter(|_| user.access == DbAccess::Owner) {
        allow_creating(node, user, database).await?;
    }
    Ok(())
}

/// Not in schemas of the superuser, where the scripts of extensions would find what the user left there.
async fn allow_creating(node: &Node, user: &DbUser, database: &str) -> Result<()> {
    let Some(session) = admin_in(node, &Name::new(database.as_bytes())).await? else { return Ok(()) };
    let block = format!(
        "DECLARE found regnamespace; BEGIN
           FOR found IN SELECT n.oid FROM pg_namespace n JOIN pg_roles r ON r.oid = n.nspowner
                         WHERE n.nspname = 'public' OR NOT r.rolsuper AND n.nspname !~ '^pg_' LOOP
             EXECUTE format('GRANT CREATE ON SCHEMA %s TO %I', found, {role});
           END LOOP;
           EXECUTE format('GRANT CREATE ON DATABASE %I TO %I', current_database(), {role});
         END",
        role = literal(&user.name)
    );
    let doing = format!("granting rights in database {}", shown(database));
    session.batch_execute(&format!("DO {}", literal(&block))).await.map_err(sql(&doing))
}

async fn end_sessions(session: &Session, name: &str) -> Result<()> {
    let end = "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = $1";
    session.execute(end, &[&name]).await.map(drop).map_err(sql("ending the sessions of the user"))
}

/// What the user owns goes to the cluster's user, in the same transaction that takes its privileges.
async fn remove(session: &Session, node: &Node, name: &str) -> Result<()> {
    if replicates(session, name).await?.is_none() {
        return Ok(());
    }
    let (role, owner) = (ident(name), ident(&node.plan.accounts.user.user));
    let doing = format!("deleting user {}", shown(name));
    session.batch_execute(&format!("ALTER ROLE {role} NOLOGIN")).await.map_err(sql(&doing))?;
    end_sessions(session, name).await?;
    // Clients queue behind a statement that waits for a lock.
    let hand_over = format!("BEGIN; SET LOCAL lock_timeout = '5s'; REASSIGN OWNED BY {role} TO {owner}; DROP OWNED BY {role}; COMMIT");
    for (_, database) in databases(session).await? {
        let Some(there) = admin_in(node, &database).await? else { continue };
        there.batch_execute(&hand_over).await.map_err(sql(&format!("{doing} in database {database}")))?;
    }
    if is_last_replicating(session, node, name).await? {
        slots::remove_all(session).await?;
    }
    session.batch_execute(&format!("DROP ROLE {role}")).await.map_err(sql(&doing))
}
