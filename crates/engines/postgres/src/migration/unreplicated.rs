//! What logical replication leaves out: large objects, and the tables that [`super::able`] finds.
//! They are copied as a whole while writes pause.

use super::{
    content::{Name, quoted},
    login::{self, CLUSTER, Login, ask, read},
    pipe::copy_rows,
    target::target,
};
use crate::{connect::sql, monitoring, session_options};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::migrating::SOURCE;

const AS_REPLICA: &str = "session_replication_role";

/// In place of what an earlier call copied.
pub(super) async fn copy(node: &Node, from: &Login, tables: &[Name]) -> Result<()> {
    const HAS_LARGE_OBJECTS: &str = "SELECT to_json(EXISTS (SELECT FROM pg_largeobject_metadata));";
    let (has_large_objects, ()) = tokio::try_join!(
        read::<bool>(node, from.clone(), SOURCE, HAS_LARGE_OBJECTS),
        drop_large_objects(node)
    )?;
    if !has_large_objects && tables.is_empty() {
        return Ok(());
    }
    let into = delete_rows(node, tables).await?;
    let mut which: Vec<String> =
        tables.iter().map(|name| format!("--table={}", quoted(name))).collect();
    which.extend(tables.is_empty().then(|| "--exclude-table=*.*".into()));
    which.push("-b".into());
    copy_rows(node, from.clone(), which, into).await
}

/// Returns the login of [`as_replica`].
pub(super) async fn delete_rows(node: &Node, tables: &[Name]) -> Result<Login> {
    let statements: String =
        tables.iter().map(|name| format!("DELETE FROM ONLY {};\n", quoted(name))).collect();
    let login = as_replica(node).await?;
    ask(node, login.clone(), CLUSTER, &statements).await?;
    Ok(login)
}

/// The cluster's user, who like replication fires no triggers and checks no foreign keys: the
/// source has done that.
pub(super) async fn as_replica(node: &Node) -> Result<Login> {
    monitoring::repair(node).await?;
    let options =
        format!("{} -c {AS_REPLICA}=replica", session_options::for_tools(&node.installed.version));
    Ok(login::target(node).into_iter().chain([("PGOPTIONS", options)]).collect())
}

/// Some at a time: a transaction holds a lock on each, and the server has room for a few thousand.
pub(super) async fn drop_large_objects(node: &Node) -> Result<()> {
    const SOME: &str =
        "SELECT count(lo_unlink(oid)) FROM (SELECT oid FROM pg_largeobject_metadata LIMIT 1000) o";
    let admin = target(node).await?;
    while admin
        .query_one_scalar::<i64, _>(SOME, &[])
        .await
        .map_err(sql("deleting large objects"))?
        > 0
    {}
    Ok(())
}
