//! Maintains users' privileges in every database, including databases that are created later.
//!
//! `pg_read_all_data` can also read all password verifiers, so only replication users have it.
//! Other users are members of [`READ_DATA_ROLE`], which is granted access to each table until its
//! owner revokes that. If Mainstay's roles have no members, they are not named in the databases.

mod database;
mod members;
mod revocations;

use crate::{
    cells::Cells,
    connect::{Session, connect_admin, connect_admin_to, sql},
    edition,
    extensions::faults,
    names::Name,
};
use database::RequiredPrivileges;
use mainstay_drivers::{Result, engine::Node};
pub(crate) use members::{
    LARGE_OBJECT_WRITER_ROLE, PG_READ_ALL_DATA, READ_DATA_ROLE, READ_ONLY_MARKER_ROLE,
    create_roles_sql,
};
pub(crate) use revocations::with_revocations;

const ACTION: &str = "updating the privileges of the users";

/// Grants what is missing, and does nothing on a replica. No role loses `pg_read_all_data` before
/// every database has its grants.
pub(crate) async fn ensure(node: &Node) -> Result<()> {
    const LOCK: &str = "SET synchronous_commit = local; SET lock_timeout = '60s'; SELECT pg_advisory_lock(hashtext('mainstay privileges'))";
    let session = connect_admin(node).await?;
    if session.query_one_scalar("SELECT pg_is_in_recovery()", &[]).await.map_err(sql(ACTION))? {
        return Ok(());
    }
    session.batch_execute(LOCK).await.map_err(sql(ACTION))?;
    session.batch_execute(&members::update_members_sql(node)).await.map_err(sql(ACTION))?;
    let row = session.query_one(&members::in_use_query(node), &[]).await.map_err(sql(ACTION))?;
    let wanted = RequiredPrivileges {
        has_readers: row.cell(0)?,
        has_read_only_users: row.cell(1)?,
        protection_sql: edition::for_node(node).and_then(|edition| edition.protection_sql),
        refuses_extensions: faults::has_refusals(node),
    };
    // Databases that were changed once are kept up to date, even if no such user is left.
    let was_updated_before = template_hash(&session).await?.is_some();
    let has_users = wanted.has_readers || wanted.has_read_only_users;
    let needs_triggers = wanted.protection_sql.is_some() || wanted.refuses_extensions;
    if has_users || needs_triggers || was_updated_before {
        update_all_databases(&session, node, wanted).await?;
    }
    session.batch_execute(&members::revoke_all_reads_sql()).await.map_err(sql(ACTION))
}

/// Like [`ensure`], but only logs a failure, for callers whose own work is done. The periodic
/// maintenance tries again.
pub(crate) async fn ensure_or_warn(node: &Node) {
    if let Err(e) = ensure(node).await {
        tracing::warn!("the privileges in {} are not up to date yet: {e}", node.plan.name);
    }
}

/// Updates every database, even if one fails. The templates come first, so that a database that is
/// created meanwhile lacks nothing.
async fn update_all_databases(
    session: &Session,
    node: &Node,
    wanted: RequiredPrivileges,
) -> Result<()> {
    // A connection limit of -2 marks a database whose `DROP` was interrupted.
    const DATABASES: &str = "
        SELECT textsend(datname::text)
        FROM pg_database
        WHERE datallowconn AND datconnlimit <> -2 AND (datname = 'template1') = $1
        ORDER BY datistemplate DESC, datname";
    let mut outcome = update_template0(session, node, wanted).await;
    // The other databases are listed only after `template1` is done, so that the list includes
    // those that were copied from it before its update.
    for is_template1 in [true, false] {
        for row in session.query(DATABASES, &[&is_template1]).await.map_err(sql(ACTION))? {
            let result = update_database(node, &Name::new(row.cell(0)?), wanted).await;
            outcome = outcome.and(result);
        }
    }
    outcome
}

async fn update_database(node: &Node, name: &Name, wanted: RequiredPrivileges) -> Result<()> {
    let Some(session) = connect_admin_to(node, name).await? else { return Ok(()) };
    let action = format!("{ACTION} in database {name}");
    for statement in database::statements(wanted) {
        session.batch_execute(&statement).await.map_err(sql(&action))?;
    }
    Ok(())
}

/// Returns the hash of the statements that `template0` last got. It is stored as a setting of that
/// database, which new databases do not copy, and which an upgrade discards.
async fn template_hash(session: &Session) -> Result<Option<String>> {
    const STORED_HASH: &str = "SELECT split_part(setting, '=', 2)
         FROM pg_db_role_setting s
         JOIN pg_database d ON d.oid = s.setdatabase, unnest(s.setconfig) setting
         WHERE d.datname = 'template0' AND setting LIKE 'mainstay.privileges=%'";
    session.query_opt_scalar(STORED_HASH, &[]).await.map_err(sql(ACTION))
}

/// Updates `template0`, which `pg_restore --create` copies. It accepts no connections, so it is
/// opened only for a change, and only to superusers.
async fn update_template0(
    session: &Session,
    node: &Node,
    wanted: RequiredPrivileges,
) -> Result<()> {
    const OPEN: &str = "ALTER DATABASE template0 ALLOW_CONNECTIONS true CONNECTION LIMIT 0; \
                        ALTER DATABASE template0 SET mainstay.privileges = 'unknown'";
    const CLOSE: &str = "ALTER DATABASE template0 ALLOW_CONNECTIONS false CONNECTION LIMIT -1";
    let statements = database::statements(wanted).concat();
    let hash: String = session
        .query_one_scalar("SELECT hashtext($1)::text", &[&statements])
        .await
        .map_err(sql(ACTION))?;
    if template_hash(session).await?.as_ref() == Some(&hash) {
        return Ok(());
    }
    session.batch_execute(OPEN).await.map_err(sql(ACTION))?;
    let changed = update_database(node, &Name::new(b"template0"), wanted).await;
    session.batch_execute(CLOSE).await.map_err(sql(ACTION))?;
    changed?;
    session
        .batch_execute(&format!("ALTER DATABASE template0 SET mainstay.privileges = '{hash}'"))
        .await
        .map_err(sql(ACTION))
}
