//! Restores a whole database from a backup, as an additional database of the cluster.
//!
//! It is loaded under a staging name by the cluster's user, while no other role can connect. Then it
//! gets its owners and privileges, and is renamed. Until the operation finishes, its comment holds
//! the staging name, so that a repeated call recognises it.

use super::{
    super::{
        connect::{Session, connect_admin, connect_admin_by_name, ident, literal, sql},
        edition, extensions,
    },
    catalogue, database, database_access, database_setup, links, readers, rows,
    transfer::Transfer,
};
use crate::{
    access::ADMIN,
    cells::{Cells, first_column},
    privileges::{LARGE_OBJECT_WRITER_ROLE, READ_DATA_ROLE},
};
use mainstay_drivers::{
    Result,
    engine::Node,
    extract::{CopiedItem, ExtractAction, ExtractSpec},
    progress::Progress,
};
use mainstay_engine_support::tables::{database_exists, database_replaced, not_in_backup};
use mainstay_model::{ActionKind, Error, ErrorCode};
use tokio_postgres::error::SqlState;

/// Lists what a copy lacks. The database's comment is lost, because the copy's comment holds its
/// staging name until the operation finishes.
const NOT_COPIED: &str = "
SELECT format('the rows of %s: it is unlogged, and backups do not contain them', oid::regclass)
FROM pg_class
WHERE relpersistence = 'u' AND relkind = 'r'
UNION
SELECT 'the comment on the database'
FROM pg_database
WHERE datname = current_database() AND shobj_description(oid, 'pg_database') IS NOT NULL
ORDER BY 1";

fn final_name<'a>(target: &'a Node, spec: &'a ExtractSpec) -> &'a str {
    spec.rename.as_deref().unwrap_or(database(target, spec))
}

/// Refuses to replace a database, to copy one of an edition such as TimescaleDB, or to use a name
/// that is taken.
pub(super) async fn check(target: &Node, spec: &ExtractSpec) -> Result<()> {
    if spec.replace {
        return Err(database_replaced());
    }
    if let Some(edition) = edition::for_node(target) {
        let reason = format!(
            "databases with {} cannot be copied alone; restore the backup to a new cluster",
            edition.title
        );
        return Err(Error::conflict(ErrorCode::NoExtract, reason));
    }
    let name = final_name(target, spec);
    const EXISTS: &str = "SELECT EXISTS (SELECT FROM pg_database WHERE datname = $1::text)";
    let exists: bool = connect_admin(target)
        .await?
        .query_one_scalar(EXISTS, &[&name])
        .await
        .map_err(sql("looking for the database"))?;
    if exists { Err(database_exists(name)) } else { Ok(()) }
}

/// Copies the database into the cluster under its staging name, compares the rows, and lists what
/// the copy lacks. It first renames the database in the backup, as `pg_restore` keeps the name.
pub(super) async fn copy(
    source: &Node,
    target: &Node,
    spec: &ExtractSpec,
    progress: &Progress,
) -> Result<CopiedItem> {
    let stage = spec.stage.as_str();
    let name = database(target, spec);
    let backup = connect_admin(source).await?;
    let cluster = connect_admin(target).await?;
    const UNDER_EITHER_NAME: &str =
        "SELECT datname::text FROM pg_database WHERE datname IN ($1::text, $2::text)";
    let row = backup
        .query_opt(UNDER_EITHER_NAME, &[&name, &stage])
        .await
        .map_err(sql("looking for the database"))?;
    let missing = || not_in_backup(Error::not_found("database", name).with_field("database"));
    let found: String = row.ok_or_else(missing)?.cell(0)?;
    // An interrupted call may have renamed it.
    if found != stage {
        let rename = format!("ALTER DATABASE {} RENAME TO {}", ident(name), ident(stage));
        backup.batch_execute(&rename).await.map_err(sql("preparing the database in the backup"))?;
    }
    require_policy_roles(&backup, &cluster, stage).await?;
    let original = connect_admin_by_name(source, stage).await?;
    // The copy gets none of the backup's scheduled jobs and foreign servers.
    let notes = Vec::from_iter(database_setup::disconnect(&backup, &original, stage).await?);
    let mut left_out = drop_uncreatable_extensions(&original, &cluster, target).await?;
    let user = &target.plan.accounts.user.user;
    left_out.extend(missing_roles_note(&backup, &cluster, stage, user).await?);
    cluster
        .batch_execute(&format!("DROP DATABASE IF EXISTS {} WITH (FORCE)", ident(stage)))
        .await
        .map_err(sql("removing an interrupted copy"))?;
    database_setup::create(&original, &cluster, target, stage).await?;
    progress.start_phase("copying the database");
    let copy = connect_admin_by_name(target, stage).await?;
    // The copy keeps its extensions, so the trigger that refuses faulty ones is off for the load.
    extensions::enforcement::set_enforced(&copy, false).await?;
    Transfer { source, target, database: stage, schema: stage }.copy_database().await?;
    extensions::enforcement::set_enforced(&copy, true).await?;
    progress.start_phase("comparing the rows");
    let (rows, differences) = rows::compare(source, target, stage, None).await?;
    rows::compare_large_objects(&original, &copy).await?;
    left_out.extend(differences);
    progress.start_phase("setting the owners and privileges");
    // Nobody may connect until the privileges are final. The settings bring the real limit.
    let close = format!("ALTER DATABASE {} CONNECTION LIMIT 0", ident(stage));
    cluster.batch_execute(&close).await.map_err(sql("closing the copy"))?;
    database_access::copy(&original, &copy, user).await?;
    // The backup may be older than a `REVOKE`, so only readers of the live database keep access.
    if accepts_connections(&cluster, name).await? {
        let live = connect_admin_by_name(target, name).await?;
        readers::limit_database(&live, &copy).await?;
    }
    left_out.extend(database_setup::copy_settings(&original, &copy, stage).await?);
    left_out.extend(query_texts(&original, "listing what a copy lacks", NOT_COPIED).await?);
    left_out.extend(unlogged_sequence_notes(&original, target, name).await?);
    left_out.extend(catalogue::missing_notes(
        &catalogue::describe_database(&original).await?,
        &catalogue::describe_database(&copy).await?,
        "",
    ));
    Ok(CopiedItem { name: name.into(), rows, left_out, notes })
}

async fn accepts_connections(cluster: &Session, database: &str) -> Result<bool> {
    // The connection limit -2 marks a database whose `DROP` was interrupted.
    const ACCEPTS: &str = "SELECT EXISTS (
        SELECT FROM pg_database WHERE datname = $1::text AND datallowconn AND datconnlimit <> -2)";
    cluster.query_one_scalar(ACCEPTS, &[&database]).await.map_err(sql("looking for the database"))
}

/// Lists the unlogged sequences, which start again in a restored backup. One that the live database
/// has never used has lost nothing.
async fn unlogged_sequence_notes(
    original: &Session,
    target: &Node,
    database: &str,
) -> Result<Vec<String>> {
    const ACTION: &str = "listing the unlogged sequences";
    const UNLOGGED: &str =
        "SELECT oid::regclass::text FROM pg_class WHERE relkind = 'S' AND relpersistence = 'u'";
    let mut names = query_texts(original, ACTION, UNLOGGED).await?;
    if !names.is_empty()
        && let Ok(live) = connect_admin_by_name(target, database).await
    {
        let query = format!(
            "{UNLOGGED} AND CASE WHEN relkind = 'S' AND relpersistence = 'u' THEN pg_sequence_last_value(oid) IS NULL END"
        );
        let unused = query_texts(&live, ACTION, &query).await?;
        names.retain(|name| !unused.contains(name));
    }
    Ok(names.iter().map(|name| links::restarted_sequence_note(name)).collect())
}

async fn query_texts(session: &Session, action: &str, query: &str) -> Result<Vec<String>> {
    first_column(&session.query(query, &[]).await.map_err(sql(action))?)
}

/// Lists the roles that a database depends on in one of these ways, from `pg_shdepend`: `o` owns an
/// object, `a` has a privilege, `r` is named in a policy.
async fn referenced_roles(
    backup: &Session,
    database: &str,
    dependency_types: &[&str],
) -> Result<Vec<String>> {
    const NEEDED: &str = "
        SELECT DISTINCT r.rolname::text
        FROM pg_shdepend s
        JOIN pg_roles r ON r.oid = s.refobjid
        JOIN pg_database d ON d.datname = $1::text
        WHERE s.refclassid = 'pg_authid'::regclass
            AND s.deptype::text = ANY ($2::text[])
            AND (s.dbid = d.oid OR s.classid = 'pg_database'::regclass AND s.objid = d.oid)
        ORDER BY 1";
    let rows = backup
        .query(NEEDED, &[&database, &dependency_types])
        .await
        .map_err(sql("listing the roles of the database"))?;
    first_column(&rows)
}

async fn require_policy_roles(backup: &Session, cluster: &Session, database: &str) -> Result<()> {
    let known =
        query_texts(cluster, "listing the roles", "SELECT rolname::text FROM pg_roles").await?;
    let mut missing = referenced_roles(backup, database, &["r"]).await?;
    missing.retain(|role| !known.contains(role));
    if missing.is_empty() {
        return Ok(());
    }
    let reason = format!(
        "policies in the database name roles that the cluster lacks: {}; create them first with CREATE ROLE",
        missing.join(", ")
    );
    Err(Error::conflict(ErrorCode::RolesMissing, reason))
}

async fn missing_roles_note(
    backup: &Session,
    cluster: &Session,
    database: &str,
    user: &str,
) -> Result<Option<String>> {
    let known = database_access::usable_roles(cluster).await?;
    let mut missing = referenced_roles(backup, database, &["o", "a"]).await?;
    missing.retain(|role| {
        !known.contains(role)
            && ![ADMIN, READ_DATA_ROLE, LARGE_OBJECT_WRITER_ROLE].contains(&role.as_str())
    });
    Ok((!missing.is_empty()).then(|| {
        format!(
            "owners and privileges of {}, as the cluster lacks these roles: their objects belong to {user}, \
             and no other role may use their views and SECURITY DEFINER functions",
            missing.join(", ")
        )
    }))
}

/// Drops the extensions that the cluster's user cannot create from the backup, and returns a note
/// for each. Fails if the database needs one of them.
async fn drop_uncreatable_extensions(
    backup: &Session,
    cluster: &Session,
    target: &Node,
) -> Result<Vec<String>> {
    // The user can create PostGIS, but cannot load the rows that a dump has of its tables.
    const CREATABLE: &str = "SELECT DISTINCT name::text FROM pg_available_extension_versions
        WHERE (trusted OR NOT superuser) AND name NOT IN ('postgis', 'postgis_topology', 'pgrouting')";
    const NEED_PERMISSION: [&str; 2] = ["postgres_fdw", "dblink"];
    const USED: &str =
        "SELECT extname::text FROM pg_extension WHERE extname <> 'plpgsql' ORDER BY 1";
    let creatable = query_texts(cluster, "listing the available extensions", CREATABLE).await?;
    let mut left_out = vec![];
    for name in query_texts(backup, "listing the extensions", USED).await? {
        let is_forbidden = NEED_PERMISSION.contains(&name.as_str())
            && extensions::obstacle(target, &name).is_some();
        if creatable.contains(&name) && !is_forbidden {
            continue;
        }
        if backup.batch_execute(&format!("DROP EXTENSION {}", ident(&name))).await.is_err() {
            let reason = format!(
                "the database needs the extension {name}, which its user cannot create; restore the backup to a new cluster"
            );
            return Err(Error::conflict(ErrorCode::NoExtract, reason));
        }
        let extensions = ActionKind::ShowExtensions.action();
        left_out.push(format!("extension {name}: create it with {extensions}"));
    }
    Ok(left_out)
}

/// Renames the copy to its final name, removes its marker, or drops it.
pub(super) async fn apply_action(
    target: &Node,
    spec: &ExtractSpec,
    action: ExtractAction,
) -> Result<()> {
    const MARKED: &str = "SELECT datname::text FROM pg_database WHERE shobj_description(oid, 'pg_database') = $1::text AND datname <> $1::text";
    let session = connect_admin(target).await?;
    let stage = spec.stage.as_str();
    let row = session
        .query_opt(MARKED, &[&stage])
        .await
        .map_err(sql("looking for the copied database"))?;
    // This is the final name of the copy, if it was renamed already and still has its marker.
    let published: Option<String> = row.map(|row| row.cell(0)).transpose()?;
    let statements = match (action, published) {
        (ExtractAction::Publish, Some(_)) | (ExtractAction::Finish, None) => return Ok(()),
        (ExtractAction::Publish, None) => {
            let name = final_name(target, spec);
            let rename = format!(
                "BEGIN; COMMENT ON DATABASE {} IS {}; ALTER DATABASE {} RENAME TO {}; COMMIT",
                ident(stage),
                literal(stage),
                ident(stage),
                ident(name)
            );
            return session.batch_execute(&rename).await.map_err(|e| match e.code() {
                Some(&SqlState::DUPLICATE_DATABASE) => database_exists(name),
                _ => sql("publishing the database")(e),
            });
        }
        (ExtractAction::Finish, Some(name)) => {
            format!("COMMENT ON DATABASE {} IS NULL", ident(&name))
        }
        (ExtractAction::Withdraw, name) => format!(
            "DROP DATABASE IF EXISTS {} WITH (FORCE)",
            ident(name.as_deref().unwrap_or(stage))
        ),
    };
    session.batch_execute(&statements).await.map_err(sql("finishing the copy of the database"))
}
