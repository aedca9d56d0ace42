//! The logins of users besides the cluster's own, and their limits. A role has one password, so a
//! user that needs two gets a second role, which is a member of the first and acts as it. The two
//! take turns in having the current password, and only the first owns objects or is named in
//! policies. An *overlap* is the time after a rotation in which the old password is still valid.

use crate::{
    connect::{Session, ident, literal, sql},
    grants,
    login_role::{ensure_login, ensure_role},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{
    Error, ErrorCode,
    db_user::{DbAccount, DbUser},
    error::sanitize,
};

const SECOND_LOGIN_SUFFIX: &str = "_alt";
const MAX_ROLE_NAME_BYTES: usize = 63;

/// The comment that marks a role as a second login. Restored data may have such a role that the
/// cluster's accounts do not know, with an old password.
const SECOND_LOGIN_COMMENT: &str = "Second login of a database user, managed by Mainstay";

/// Creates or updates the user with its rights, logins and limits. The rights of an imported user
/// are left as they are.
pub(super) async fn ensure(session: &Session, node: &Node, account: &DbAccount) -> Result<()> {
    let user = &account.user;
    let existing = existing_second_login(session, node, &user.name).await?;
    if let Some(second) = &existing {
        revoke_from_cluster_user(session, node, second).await?;
    }
    // The first role has the old password while the second login has the current one. If it has
    // none, `set_limits` removes the one that is set here.
    let password = account.password_of(&user.name).unwrap_or(&account.password).clone();
    if user.keeps_grants {
        let attribute = if user.disabled { "NOLOGIN" } else { "LOGIN" };
        ensure_login(session, &user.name, attribute, &password).await?;
    } else {
        grants::ensure(session, node, &DbAccount { password, ..account.clone() }).await?;
    }
    set_limits(session, account, &user.name).await?;
    set_statement_timeout(session, user).await?;
    match account.second_login.as_ref().or(existing.as_ref()) {
        Some(second) => ensure_second_login(session, account, second).await,
        None => Ok(()),
    }
}

/// Returns the name for the user's second login, or an error if it cannot have one.
pub(super) async fn second_login_name(
    session: &Session,
    node: &Node,
    name: &str,
) -> Result<String> {
    let second = format!("{name}{SECOND_LOGIN_SUFFIX}");
    if second.len() > MAX_ROLE_NAME_BYTES {
        let message = format!(
            "an overlap needs the second login \"{}\", which is longer than 63 bytes",
            sanitize(&second)
        );
        return Err(Error::invalid("name", message)
            .with_hint("rotate without an overlap, or create a user with a shorter name"));
    }
    if node.plan.accounts.find(&second).is_some()
        || is_second_login(session, &second).await? == Some(false)
    {
        let message = format!(
            "an overlap needs the second login \"{}\", but another role has that name",
            sanitize(&second)
        );
        return Err(Error::conflict(ErrorCode::UserTaken, message)
            .with_hint("delete that role, or rotate without an overlap"));
    }
    Ok(second)
}

/// Returns the user's second login, if the server has that role.
pub(super) async fn existing_second_login(
    session: &Session,
    node: &Node,
    name: &str,
) -> Result<Option<String>> {
    let second = format!("{name}{SECOND_LOGIN_SUFFIX}");
    let exists = node.plan.accounts.find(&second).is_none()
        && is_second_login(session, &second).await? == Some(true);
    Ok(exists.then_some(second))
}

/// Whether the role is marked as a second login. `None` if there is no such role.
async fn is_second_login(session: &Session, role: &str) -> Result<Option<bool>> {
    const MARKED: &str = "SELECT coalesce(shobj_description(oid, 'pg_authid') = $2, false) FROM pg_roles WHERE rolname::text = $1";
    session
        .query_opt_scalar(MARKED, &[&role, &SECOND_LOGIN_COMMENT])
        .await
        .map_err(sql("looking for the second login of a user"))
}

/// Revokes the second login from the cluster's user, which is made a member of the roles that it
/// manages. Memberships cannot be circular, so the second login's own user could otherwise not
/// become a member of the cluster's user.
async fn revoke_from_cluster_user(session: &Session, node: &Node, second: &str) -> Result<()> {
    const REVOKES: &str = "
        SELECT format(
            'REVOKE %I FROM %I GRANTED BY %I CASCADE',
            r.rolname, m.rolname,
            coalesce(g.rolname, current_user)
        )
        FROM pg_auth_members a
        JOIN pg_roles r ON r.oid = a.roleid
        JOIN pg_roles m ON m.oid = a.member
        LEFT JOIN pg_roles g ON g.oid = a.grantor
        WHERE r.rolname = $1 AND m.rolname = $2";
    let action = format!("setting up login {}", sanitize(second));
    let revokes: Vec<String> = session
        .query_scalar(REVOKES, &[&second, &node.plan.accounts.user.user])
        .await
        .map_err(sql(&action))?;
    for revoke in revokes {
        session.batch_execute(&revoke).await.map_err(sql(&action))?;
    }
    Ok(())
}

/// Creates or updates the role `second`, with the user's settings and limits. Its sessions act as
/// the user, and it can log in only while it has a password.
async fn ensure_second_login(session: &Session, account: &DbAccount, second: &str) -> Result<()> {
    let user = &account.user;
    let role = ident(second);
    let mut statements = Vec::from_iter(
        is_second_login(session, second).await?.is_none().then(|| format!("CREATE ROLE {role}")),
    );
    statements.push(format!("COMMENT ON ROLE {role} IS {}", literal(SECOND_LOGIN_COMMENT)));
    statements.push(format!("GRANT {} TO {role}", ident(&user.name)));
    statements.extend(copy_settings(&user.name, second));
    if !acts_as_another_role(session, &user.name).await? {
        statements.push(format!("ALTER ROLE {role} SET role = {}", literal(&user.name)));
    }
    session
        .batch_execute(&statements.join("; "))
        .await
        .map_err(sql(&format!("setting up login {}", sanitize(second))))?;
    let password = account.password_of(second);
    let prefix = |is_allowed: bool| if is_allowed { "" } else { "NO" };
    let may_log_in = password.is_some() && !user.disabled;
    let attributes = format!(
        "{0}LOGIN {1}REPLICATION {1}BYPASSRLS INHERIT NOSUPERUSER NOCREATEDB NOCREATEROLE",
        prefix(may_log_in),
        prefix(user.is_replication_user())
    );
    ensure_role(session, second, &attributes, password.unwrap_or(&account.password)).await?;
    if user.keeps_grants {
        copy_connection_limit(session, &user.name, second).await?;
    }
    set_limits(session, account, second).await
}

/// Gives a second login the connection limit that an imported user has from its source.
async fn copy_connection_limit(session: &Session, from: &str, to: &str) -> Result<()> {
    const LIMIT: &str = "SELECT rolconnlimit FROM pg_roles WHERE rolname = $1";
    let action = format!("setting the limits of login {}", sanitize(to));
    let limit: i32 = session.query_one_scalar(LIMIT, &[&from]).await.map_err(sql(&action))?;
    let statement = format!("ALTER ROLE {} CONNECTION LIMIT {limit}", ident(to));
    session.batch_execute(&statement).await.map_err(sql(&action))
}

/// Returns the statements that copy a role's settings, as a session gets those of the role that
/// logs in. They write to the catalogue, because `ALTER ROLE` would quote lists again.
fn copy_settings(from: &str, to: &str) -> [String; 2] {
    let oid = |role: &str| format!("(SELECT oid FROM pg_roles WHERE rolname = {})", literal(role));
    [
        format!("DELETE FROM pg_db_role_setting WHERE setrole = {}", oid(to)),
        format!(
            "INSERT INTO pg_db_role_setting (setdatabase, setrole, setconfig)
             SELECT setdatabase, {}, setconfig FROM pg_db_role_setting WHERE setrole = {}",
            oid(to),
            oid(from)
        ),
    ]
}

/// Whether the role's sessions begin with `SET role`, as those of an owner of all databases do.
async fn acts_as_another_role(session: &Session, role: &str) -> Result<bool> {
    const HAS_ROLE: &str = "
        SELECT EXISTS (
            SELECT
            FROM pg_db_role_setting s
            JOIN pg_roles r ON r.oid = s.setrole, unnest(s.setconfig) AS setting
            WHERE r.rolname = $1 AND s.setdatabase = 0 AND setting LIKE 'role=%'
        )";
    session
        .query_one_scalar(HAS_ROLE, &[&role])
        .await
        .map_err(sql("reading the settings of a user"))
}

/// Sets the connection limit and the expiry of a login. The server expires a user and an old
/// password by itself, also while Mainstay is stopped.
async fn set_limits(session: &Session, account: &DbAccount, login: &str) -> Result<()> {
    let user = &account.user;
    let mut options = Vec::from_iter(user.connection_limit.map(|limit| match limit {
        0 => "CONNECTION LIMIT -1".to_string(),
        _ => format!("CONNECTION LIMIT {limit}"),
    }));
    if account.password_of(login).is_none() {
        options.push("NOLOGIN PASSWORD NULL".into());
    } else {
        let overlap_end = user.old_password_until.filter(|_| login != user.login_name());
        let until = overlap_end.into_iter().chain(user.expires_at).min();
        options.extend(until.map(|until| format!("VALID UNTIL {}", literal(&until.to_string()))));
    }
    if options.is_empty() {
        return Ok(());
    }
    let statement = format!("ALTER ROLE {} WITH {}", ident(login), options.join(" "));
    session
        .batch_execute(&statement)
        .await
        .map_err(sql(&format!("setting the limits of login {}", sanitize(login))))
}

async fn set_statement_timeout(session: &Session, user: &DbUser) -> Result<()> {
    let change = match user.statement_timeout_ms {
        None => return Ok(()),
        Some(0) => "RESET statement_timeout".to_string(),
        Some(milliseconds) => format!("SET statement_timeout = {milliseconds}"),
    };
    let action = format!("setting the statement timeout of user {}", sanitize(&user.name));
    session
        .batch_execute(&format!("ALTER ROLE {} {change}", ident(&user.name)))
        .await
        .map_err(sql(&action))
}
