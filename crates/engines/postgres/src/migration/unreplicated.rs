//! Copies what logical replication leaves out: large objects, and the tables that
//! [`super::logical_readiness`] finds. They are copied as a whole while writes pause.

use super::{
    content::is_among,
    jobs,
    login::{self, CLUSTER, Login, do_block, query_json, query_text},
    pipe::copy_rows,
    qualified_name::{QualifiedName, quoted_name},
    target::{connect_target, installed_extensions},
};
use crate::{connect::sql, extensions, monitoring, session_options};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::migrating::SOURCE;

const REPLICATION_ROLE: &str = "session_replication_role";

/// Copies the large objects and these tables, and replaces what an earlier call has copied.
/// Returns whether there are large objects, which then need their owners and privileges again.
pub(super) async fn copy(node: &Node, from: &Login, tables: &[QualifiedName]) -> Result<bool> {
    const HAS_LARGE_OBJECTS: &str = "SELECT to_json(EXISTS (SELECT FROM pg_largeobject_metadata));";
    let (has_large_objects, ()) = tokio::try_join!(
        query_json::<bool>(node, from.clone(), SOURCE, HAS_LARGE_OBJECTS),
        drop_large_objects(node)
    )?;
    if !has_large_objects && tables.is_empty() {
        return Ok(false);
    }
    let into = delete_rows(node, tables).await?;
    let mut selection: Vec<String> =
        tables.iter().map(|name| format!("--table={}", quoted_name(name))).collect();
    // Without a `--table`, `pg_dump` would copy all tables. `-b` adds the large objects.
    selection.extend(tables.is_empty().then(|| "--exclude-table=*.*".into()));
    selection.push("-b".into());
    copy_rows(node, from.clone(), selection, into).await?;
    Ok(has_large_objects)
}

/// Lists the source's tables in which extensions keep the rows of users, such as the configuration
/// of `pg_partman`, each with whether it is copied as rows.
pub(super) async fn extension_tables(
    node: &Node,
    from: &Login,
) -> Result<Vec<(QualifiedName, bool)>> {
    const TABLES: &str = "
        SELECT to_json(ARRAY(
            SELECT json_build_array(
                extname, json_build_array(n.nspname, c.relname),
                has_table_privilege(c.oid, 'SELECT') AND has_schema_privilege(n.oid, 'USAGE')
            )
            FROM pg_extension
            JOIN pg_class c ON c.oid = ANY (extconfig)
            JOIN pg_namespace n ON n.oid = c.relnamespace
        ));";
    const CREATED: &str = "SELECT extname::text FROM pg_extension";
    let tables: Vec<(String, QualifiedName, bool)> =
        query_json(node, from.clone(), SOURCE, TABLES).await?;
    let installed = installed_extensions(node).await?;
    let admin = connect_target(node).await?;
    let created: Vec<String> =
        admin.query_scalar(CREATED, &[]).await.map_err(sql("listing the extensions"))?;
    // The jobs of `pg_cron` are not copied as rows. The module `jobs` moves them.
    let gets_rows = |name: &String| {
        // `installed` has `true` for an extension that the database's owner creates.
        let is_writable = installed.get(name) == Some(&true) || extensions::is_offered(name);
        is_writable && created.contains(name) && name != jobs::EXTENSION
    };
    Ok(tables
        .into_iter()
        .map(|(name, table, is_readable)| (table, is_readable && gets_rows(&name)))
        .collect())
}

/// Copies the rows of users in the tables of extensions, and replaces what an earlier call has
/// copied.
pub(super) async fn copy_extension_rows(node: &Node, from: &Login) -> Result<()> {
    let all = extension_tables(node, from).await?;
    let tables: Vec<QualifiedName> =
        all.into_iter().filter(|(_, is_copied)| *is_copied).map(|(name, _)| name).collect();
    if tables.is_empty() {
        return Ok(());
    }
    let delete = do_block(&format!(
        "DECLARE statement text; BEGIN
    FOR statement IN SELECT format('DELETE FROM %s %s', c.oid::regclass, x.condition)
          FROM pg_extension e, unnest(e.extconfig, e.extcondition) x(id, condition)
          JOIN pg_class c ON c.oid = x.id JOIN pg_namespace n ON n.oid = c.relnamespace
         WHERE c.relkind = 'r' AND {}
    LOOP EXECUTE statement; END LOOP; END",
        is_among(&tables)
    ));
    let into = replica_login(node).await?;
    query_text(node, into.clone(), CLUSTER, &delete).await?;
    let selection = tables.iter().map(|name| format!("--table={}", quoted_name(name))).collect();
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
    // Among other rights, this grants the user the right to set `session_replication_role`.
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
