//! Copies what logical replication leaves out: large objects, and the tables that
//! [`super::logical_readiness`] finds. They are copied as a whole while writes pause.

use super::{
    content::{QualifiedName, quoted_name},
    login::{self, CLUSTER, Login, query_json, query_text},
    pipe::copy_rows,
    target::connect_target,
};
use crate::{connect::sql, monitoring, session_options};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::migrating::SOURCE;

const REPLICATION_ROLE: &str = "session_replication_role";

/// Copies the large objects and these tables, and replaces what an earlier call has copied.
pub(super) async fn copy(node: &Node, from: &Login, tables: &[QualifiedName]) -> Result<()> {
    const HAS_LARGE_OBJECTS: &str = "SELECT to_json(EXISTS (SELECT FROM pg_largeobject_metadata));";
    let (has_large_objects, ()) = tokio::try_join!(
        query_json::<bool>(node, from.clone(), SOURCE, HAS_LARGE_OBJECTS),
        drop_large_objects(node)
    )?;
    if !has_large_objects && tables.is_empty() {
        return Ok(());
    }
    let into = delete_rows(node, tables).await?;
    let mut selection: Vec<String> =
        tables.iter().map(|name| format!("--table={}", quoted_name(name))).collect();
    // Without a `--table`, `pg_dump` would copy all tables. `-b` adds the large objects.
    selection.extend(tables.is_empty().then(|| "--exclude-table=*.*".into()));
    selection.push("-b".into());
    copy_rows(node, from.clone(), selection, into).await
}

/// Empties the tables, and returns the login of [`replica_login`].
pub(super) async fn delete_rows(node: &Node, tables: &[QualifiedName]) -> Result<Login> {
    let statements: String =
        tables.iter().map(|name| format!("DELETE FROM ONLY {};\n", quoted_name(name))).collect();
    let login = replica_login(node).await?;
    query_text(node, login.clone(), CLUSTER, &statements).await?;
    Ok(login)
}

/// Returns a login of the cluster's user that, like replication, fires no triggers and checks no
/// foreign keys. The source has done that already.
pub(super) async fn replica_login(node: &Node) -> Result<Login> {
    monitoring::repair(node).await?;
    let options = format!(
        "{} -c {REPLICATION_ROLE}=replica",
        session_options::for_tools(&node.installed.version)
    );
    Ok(login::target(node).into_iter().chain([("PGOPTIONS", options)]).collect())
}

/// Deletes all large objects in batches. A transaction holds a lock on each, and the server has
/// room for only a few thousand locks.
pub(super) async fn drop_large_objects(node: &Node) -> Result<()> {
    const DELETE_BATCH: &str =
        "SELECT count(lo_unlink(oid)) FROM (SELECT oid FROM pg_largeobject_metadata LIMIT 1000) o";
    let admin = connect_target(node).await?;
    while admin
        .query_one_scalar::<i64, _>(DELETE_BATCH, &[])
        .await
        .map_err(sql("deleting large objects"))?
        > 0
    {}
    Ok(())
}
