//! Maintains users' privileges in every database, including databases that are created later.
//!
//! `pg_read_all_data` can also read all password verifiers, so only replication users have it.
//! Other users are members of [`READS`], which is granted access to each table. If Mainstay's roles
//! have no members, nothing is added to the databases.

mod database;
mod members;

use crate::{
    cells::Cells,
    connect::{Session, connect_admin, connect_admin_to, sql},
    names::Name,
};
use database::RequiredPrivileges;
use mainstay_drivers::{Result, engine::Node};
pub(crate) use members::{ALL_READS, READ_ONLY, READS, WRITES_LARGE_OBJECTS, create_roles};

const DOING: &str = "updating the privileges of the users";

/// On a primary. Writes only what is missing. Nobody loses `pg_read_all_data` before every database
/// has its grants.
pub(crate) async fn keep(node: &Node) -> Result<()> {
    const LOCK: &str = "SET synchronous_commit = local; SET lock_timeout = '60s'; SELECT pg_advisory_lock(hashtext('mainstay privileges'))";
    let session = connect_admin(node).await?;
    if session.query_one_scalar("SELECT pg_is_in_recovery()", &[]).await.map_err(sql(DOING))? {
        return Ok(());
    }
    session.batch_execute(LOCK).await.map_err(sql(DOING))?;
    session.batch_execute(&members::admit(node)).await.map_err(sql(DOING))?;
    let row = session.query_one(&members::in_use(node), &[]).await.map_err(sql(DOING))?;
    let wanted =
        RequiredPrivileges { has_readers: row.cell(0)?, has_read_only_users: row.cell(1)? };
    let has_template_changed = template_mark(&session).await?.is_some();
    if wanted.has_readers || wanted.has_read_only_users || has_template_changed {
        in_all_databases(&session, node, wanted).await?;
    }
    session.batch_execute(&members::revoke_all_reads()).await.map_err(sql(DOING))
}

/// For callers whose own work is done. The upkeep tries again.
pub(crate) async fn keep_or_warn(node: &Node) {
    if let Err(e) = keep(node).await {
        tracing::warn!("the privileges in {} are not up to date yet: {e}", node.plan.name);
    }
}

/// The templates come first, so that a database that is created meanwhile lacks nothing. One that
/// fails does not stop the others.
async fn in_all_databases(
    session: &Session,
    node: &Node,
    wanted: RequiredPrivileges,
) -> Result<()> {
    const DATABASES: &str = "SELECT textsend(datname::text) FROM pg_database
        WHERE datallowconn AND datconnlimit <> -2 AND (datname = 'template1') = $1 ORDER BY datistemplate DESC, datname";
    let mut outcome = in_template0(session, node, wanted).await;
    for is_template1 in [true, false] {
        for row in session.query(DATABASES, &[&is_template1]).await.map_err(sql(DOING))? {
            let done = in_database(node, &Name::new(row.cell(0)?), wanted).await;
            outcome = outcome.and(done);
        }
    }
    outcome
}

async fn in_database(node: &Node, name: &Name, wanted: RequiredPrivileges) -> Result<()> {
    let Some(session) = connect_admin_to(node, name).await? else { return Ok(()) };
    let doing = format!("{DOING} in database {name}");
    for statement in database::statements(wanted) {
        session.batch_execute(&statement).await.map_err(sql(&doing))?;
    }
    Ok(())
}

/// What `template0` was last given. Its settings are not copied to new databases, and an upgrade
/// replaces it.
async fn template_mark(session: &Session) -> Result<Option<String>> {
    const MARK: &str =
        "SELECT split_part(setting, '=', 2) FROM pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase, unnest(s.setconfig) setting
          WHERE d.datname = 'template0' AND setting LIKE 'mainstay.privileges=%'";
    session.query_opt_scalar(MARK, &[]).await.map_err(sql(DOING))
}

/// `pg_restore --create` copies this template. It takes no connections, so it is opened only for a
/// change, and only to superusers.
async fn in_template0(session: &Session, node: &Node, wanted: RequiredPrivileges) -> Result<()> {
    const OPEN: &str = "ALTER DATABASE template0 ALLOW_CONNECTIONS true CONNECTION LIMIT 0; \
                        ALTER DATABASE template0 SET mainstay.privileges = 'unknown'";
    const CLOSE: &str = "ALTER DATABASE template0 ALLOW_CONNECTIONS false CONNECTION LIMIT -1";
    let statements = database::statements(wanted).concat();
    let mark: String = session
        .query_one_scalar("SELECT hashtext($1)::text", &[&statements])
        .await
        .map_err(sql(DOING))?;
    if template_mark(session).await?.as_ref() == Some(&mark) {
        return Ok(());
    }
    session.batch_execute(OPEN).await.map_err(sql(DOING))?;
    let changed = in_database(node, &Name::new(b"template0"), wanted).await;
    session.batch_execute(CLOSE).await.map_err(sql(DOING))?;
    changed?;
    session
        .batch_execute(&format!("ALTER DATABASE template0 SET mainstay.privileges = '{mark}'"))
        .await
        .map_err(sql(DOING))
}
