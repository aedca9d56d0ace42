//! Restores a whole database from a backup, as an additional database of the cluster.
//!
//! It is created under a staging name by the cluster's user, who owns everything in it, and is then
//! renamed. Until the operation finishes, its comment holds the staging name, so that a repeated
//! call recognises it.

use super::{
    super::{
        connect::{Session, connect_admin, connect_admin_by_name, ident, literal, sql},
        edition,
    },
    catalogue, database, rows,
    transfer::Transfer,
};
use crate::{
    access::ADMIN,
    cells::{Cells, first_column},
    privileges::{READS, WRITES_LARGE_OBJECTS},
};
use mainstay_drivers::{
    Result,
    engine::Node,
    extract::{CopiedItem, ExtractAction, ExtractSpec},
    progress::Progress,
};
use mainstay_engine_support::tables::{database_exists, database_replaced};
use mainstay_model::{Error, ErrorCode};
use tokio_postgres::error::SqlState;

/// The comment of the copy is in use while it gets its name.
const LOST: &str = "SELECT format('the rows of %s: it is unlogged, and backups do not contain them', oid::regclass)
    FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r'
    UNION SELECT 'the comment on the database' FROM pg_database
           WHERE datname = current_database() AND shobj_description(oid, 'pg_database') IS NOT NULL ORDER BY 1";

fn final_name<'a>(target: &'a Node, part: &'a ExtractSpec) -> &'a str {
    part.rename.as_deref().unwrap_or(database(target, part))
}

pub(super) async fn check(target: &Node, part: &ExtractSpec) -> Result<()> {
    if part.replace {
        return Err(database_replaced());
    }
    if let Some(edition) = edition::for_node(target) {
        let why = format!(
            "databases with {} cannot be copied alone; restore the backup to a new cluster",
            edition.title
        );
        return Err(Error::conflict(ErrorCode::NoExtract, why));
    }
    let name = final_name(target, part);
    const THERE: &str = "SELECT EXISTS (SELECT FROM pg_database WHERE datname = $1::text)";
    let is_there: bool = connect_admin(target)
        .await?
        .query_one_scalar(THERE, &[&name])
        .await
        .map_err(sql("looking for the database"))?;
    if is_there { Err(database_exists(name)) } else { Ok(()) }
}

pub(super) async fn copy(
    source: &Node,
    target: &Node,
    part: &ExtractSpec,
    progress: &Progress,
) -> Result<CopiedItem> {
    let stage = part.stage.as_str();
    let name = database(target, part);
    let there = connect_admin(source).await?;
    let here = connect_admin(target).await?;
    const BOTH: &str =
        "SELECT datname::text FROM pg_database WHERE datname IN ($1::text, $2::text)";
    let row =
        there.query_opt(BOTH, &[&name, &stage]).await.map_err(sql("looking for the database"))?;
    let found: String =
        row.ok_or_else(|| Error::not_found("database", name).with_field("database"))?.cell(0)?;
    // An interrupted call may have renamed it.
    if found != stage {
        let rename = format!("ALTER DATABASE {} RENAME TO {}", ident(name), ident(stage));
        there.batch_execute(&rename).await.map_err(sql("preparing the database in the backup"))?;
    }
    refuse_without_roles(&there, &here, stage).await?;
    let mut left_out =
        leave_extensions(&connect_admin_by_name(source, stage).await?, &here).await?;
    left_out.extend(other_owners(&there, stage, &target.plan.accounts.user.user).await?);
    here.batch_execute(&format!("DROP DATABASE IF EXISTS {} WITH (FORCE)", ident(stage)))
        .await
        .map_err(sql("removing an interrupted copy"))?;
    progress.start_phase("copying the database");
    Transfer { source, target, database: stage, schema: stage }.whole().await?;
    progress.start_phase("comparing the rows");
    let (rows, notes) = rows::compare(source, target, stage, None).await?;
    let there = connect_admin_by_name(source, stage).await?;
    let here = connect_admin_by_name(target, stage).await?;
    rows::compare_large_objects(&there, &here).await?;
    left_out.extend(notes);
    left_out.extend(listed(&there, "listing what a copy lacks", LOST).await?);
    left_out.extend(catalogue::missing(
        &catalogue::of_database(&there).await?,
        &catalogue::of_database(&here).await?,
        "",
    ));
    Ok(CopiedItem { name: name.into(), rows, left_out })
}

async fn listed(session: &Session, doing: &str, query: &str) -> Result<Vec<String>> {
    first_column(&session.query(query, &[]).await.map_err(sql(doing))?)
}

/// Roles that a database needs in one of these ways, by PostgreSQL's own list: `o` owns something,
/// `a` has a privilege, `r` is named in a policy.
async fn roles(there: &Session, database: &str, ways: &[&str]) -> Result<Vec<String>> {
    const NEEDED: &str = "SELECT DISTINCT r.rolname::text FROM pg_shdepend s JOIN pg_roles r ON r.oid = s.refobjid JOIN pg_database d ON d.datname = $1::text
        WHERE s.refclassid = 'pg_authid'::regclass AND s.deptype::text = ANY ($2::text[])
          AND (s.dbid = d.oid OR s.classid = 'pg_database'::regclass AND s.objid = d.oid) ORDER BY 1";
    let rows = there
        .query(NEEDED, &[&database, &ways])
        .await
        .map_err(sql("listing the roles of the database"))?;
    first_column(&rows)
}

async fn refuse_without_roles(there: &Session, here: &Session, database: &str) -> Result<()> {
    let known = listed(here, "listing the roles", "SELECT rolname::text FROM pg_roles").await?;
    let mut missing = roles(there, database, &["r"]).await?;
    missing.retain(|role| !known.contains(role));
    if missing.is_empty() {
        return Ok(());
    }
    let why = format!(
        "policies in the database name roles that the cluster lacks: {}; create them first with CREATE ROLE",
        missing.join(", ")
    );
    Err(Error::conflict(ErrorCode::RolesMissing, why))
}

async fn other_owners(there: &Session, database: &str, user: &str) -> Result<Option<String>> {
    let mut others = roles(there, database, &["o", "a"]).await?;
    others.retain(|role| ![user, ADMIN, READS, WRITES_LARGE_OBJECTS].contains(&role.as_str()));
    Ok((!others.is_empty()).then(|| {
        format!("owners and privileges of {}: everything belongs to {user}", others.join(", "))
    }))
}

/// The cluster's user cannot create every extension. Those that nothing in the database needs are
/// left out.
async fn leave_extensions(there: &Session, here: &Session) -> Result<Vec<String>> {
    // The user can create PostGIS, but cannot load the rows that a dump has of its tables.
    const CREATABLE: &str = "SELECT DISTINCT name::text FROM pg_available_extension_versions
        WHERE (trusted OR NOT superuser) AND name NOT IN ('postgis', 'postgis_topology', 'pgrouting')";
    const USED: &str =
        "SELECT extname::text FROM pg_extension WHERE extname <> 'plpgsql' ORDER BY 1";
    let creatable = listed(here, "listing the available extensions", CREATABLE).await?;
    let mut left_out = vec![];
    for name in listed(there, "listing the extensions", USED).await? {
        if creatable.contains(&name) {
            continue;
        }
        if there.batch_execute(&format!("DROP EXTENSION {}", ident(&name))).await.is_err() {
            let why = format!(
                "the database needs the extension {name}, which its user cannot create; restore the backup to a new cluster"
            );
            return Err(Error::conflict(ErrorCode::NoExtract, why));
        }
        left_out.push(format!("extension {name}: create it with `mainstay cluster extensions`"));
    }
    Ok(left_out)
}

pub(super) async fn place(target: &Node, part: &ExtractSpec, placing: ExtractAction) -> Result<()> {
    const MARKED: &str = "SELECT datname::text FROM pg_database WHERE shobj_description(oid, 'pg_database') = $1::text AND datname <> $1::text";
    let session = connect_admin(target).await?;
    let stage = part.stage.as_str();
    let row = session
        .query_opt(MARKED, &[&stage])
        .await
        .map_err(sql("looking for the copied database"))?;
    let published: Option<String> = row.map(|row| row.cell(0)).transpose()?;
    let statements = match (placing, published) {
        (ExtractAction::Publish, Some(_)) | (ExtractAction::Finish, None) => return Ok(()),
        (ExtractAction::Publish, None) => {
            let name = final_name(target, part);
            let all = format!(
                "BEGIN; COMMENT ON DATABASE {} IS {}; ALTER DATABASE {} RENAME TO {}; COMMIT",
                ident(stage),
                literal(stage),
                ident(stage),
                ident(name)
            );
            return session.batch_execute(&all).await.map_err(|e| match e.code() {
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
