//! A masking script replaces sensitive values in a copy of a cluster. This removes what such a
//! script does not reach, but would expose original data or allow the original logins: other
//! databases, prepared transactions, passwords, user mappings, and derived data such as
//! materialized views, statistics and old entries of indexes. Objects of users have OIDs from 16384
//! on.

use crate::{
    access::{ADMIN, REPLICATION},
    accounts::create_database_statement,
    cells::{Cells, first_column},
    collations::databases_and_templates,
    connect::{
        Session, cluster_database, connect_admin, connect_admin_by_name, connect_admin_to,
        connect_owner_to, literal, sql,
    },
    names::Name,
    renaming, views,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::remove_file;
use mainstay_model::{ActionKind, Error, ErrorCode, error::sanitize};

/// Prepares the copy, and returns notes for the user. This runs before the script, so that the
/// script can give a role a new password. `masked` are the databases in which the script has
/// statements. `unmasked` are those that the user keeps with their original data.
pub(super) async fn before_script(
    node: &Node,
    masked: &[String],
    unmasked: &[String],
) -> Result<Vec<String>> {
    roll_back_prepared(node).await?;
    let mut notes = drop_databases(node, masked, unmasked).await?;
    let own_name = cluster_database(node);
    if !masked.iter().chain(unmasked).any(|name| name == own_name) {
        // The credentials of the copy name this database, so it has to exist.
        let create = create_database_statement(own_name, &node.plan.accounts.user.user);
        connect_admin(node)
            .await?
            .batch_execute(&create)
            .await
            .map_err(sql("replacing the cluster's own database with an empty one"))?;
        notes.push(format!(
            "database {} is empty on the copy, as the script does not run there",
            sanitize(own_name)
        ));
    }
    notes.extend(disable_logins(node).await?);
    for database in databases_and_templates(node).await? {
        let Some(session) = connect_admin_to(node, &database).await? else { continue };
        notes.extend(drop_user_mappings(&session).await?);
        notes.extend(crate::extensions::restored::delete_jobs(&session).await?);
        clear_catalogues(&session).await?;
    }
    // This file has the texts of the source's queries.
    remove_file(&node.paths.data.join("pg_stat/pg_stat_statements.stat")).await?;
    Ok(notes)
}

/// Deletes the statistics of the catalogues, which have samples of passwords and of large objects.
/// Also deletes the large objects in `postgres` and `template1`, where any role can store them and
/// no script runs.
async fn clear_catalogues(session: &Session) -> Result<()> {
    const CLEAR: &str = "DELETE FROM pg_statistic WHERE starelid < 16384;
        SELECT lo_unlink(oid) FROM pg_largeobject_metadata WHERE current_database() IN ('postgres', 'template1')";
    session.batch_execute(CLEAR).await.map_err(sql("clearing the catalogues"))
}

/// Vacuums the original values away. `EXPLAIN ANALYZE` counts the index entries of replaced rows,
/// which could confirm a guess. The long values of a dropped column stay readable in the TOAST
/// table until the table is rewritten.
async fn remove_old_values(node: &Node, database: &str) -> Result<()> {
    const WITH_DROPPED: &str = "
        SELECT c.oid::regclass::text
        FROM pg_class c
        WHERE c.relkind = 'r'
            AND c.relpersistence <> 't'
            AND c.oid >= 16384
            AND pg_relation_size(nullif(c.reltoastrelid, 0)) > 0
            AND EXISTS (
                SELECT
                FROM pg_attribute a
                WHERE a.attrelid = c.oid AND a.attisdropped AND a.attlen = -1
            )";
    // The server runs the functions of an index as its owner, and they expect a client's path.
    let user = literal(&node.plan.accounts.user.user);
    let role = format!("SELECT oid FROM pg_roles WHERE rolname = {user}");
    let use_path = renaming::use_search_path_statement(&role, false);
    let as_client = format!("SET temp_file_limit = -1; {use_path}");
    let action = "removing old versions of rows";
    let session = connect_admin_by_name(node, database).await?;
    let tables: Vec<String> = session.query_scalar(WITH_DROPPED, &[]).await.map_err(sql(action))?;
    session.batch_execute(&as_client).await.map_err(sql(action))?;
    for table in tables {
        session.batch_execute(&format!("VACUUM FULL {table}")).await.map_err(sql(action))?;
    }
    session.batch_execute("VACUUM (INDEX_CLEANUP ON)").await.map_err(sql(action))
}

/// Recomputes everything that was derived from the original rows, and returns notes for the user.
pub(super) async fn after_script(node: &Node, database: &str) -> Result<Vec<String>> {
    let session = connect_admin_by_name(node, database).await?;
    let mut notes = refill_aggregates(node, database, &session).await?;
    let emptied = views::refill(&session).await?;
    notes.extend(emptied.iter().map(|(view, reason)| {
        format!("the materialized view {view} is empty, as it could not be refreshed: {reason}")
    }));
    remove_old_values(node, database).await?;
    // ANALYZE alone keeps the statistics of a table that is empty now.
    let delete_statistics = "DELETE FROM pg_statistic; DELETE FROM pg_statistic_ext_data";
    session.batch_execute(delete_statistics).await.map_err(sql("deleting the statistics"))?;
    if let Err(e) = session.batch_execute("ANALYZE").await.map_err(sql("updating the statistics")) {
        notes.push(format!("{}; queries may be slow until you run ANALYZE", e.message));
    }
    Ok(notes)
}

/// Joins the names in the first column, for a message.
fn join_names(rows: &[tokio_postgres::Row]) -> Result<String> {
    let raw_names: Vec<&[u8]> = first_column(rows)?;
    Ok(raw_names
        .into_iter()
        .map(|name| sanitize(&Name::new(name).to_string()))
        .collect::<Vec<_>>()
        .join(", "))
}

/// Rolls back all prepared transactions, whose rows would appear if somebody committed them.
async fn roll_back_prepared(node: &Node) -> Result<()> {
    let action = "rolling back prepared transactions";
    let query = "SELECT textsend(database::text), format('ROLLBACK PREPARED %L', gid) FROM pg_prepared_xacts";
    for row in connect_admin(node).await?.query(query, &[]).await.map_err(sql(action))? {
        if let Some(session) = connect_admin_to(node, &Name::new(row.cell(0)?)).await? {
            session.batch_execute(row.cell(1)?).await.map_err(sql(action))?;
        }
    }
    Ok(())
}

/// Drops every user database that is neither masked nor kept, and returns notes for the user. Fails
/// if the script selects a database that the backup lacks.
async fn drop_databases(
    node: &Node,
    masked: &[String],
    unmasked: &[String],
) -> Result<Vec<String>> {
    const OTHERS: &str = "SELECT textsend(datname::text), oid FROM pg_database WHERE datname NOT IN ('postgres', 'template0', 'template1') ORDER BY 1";
    let session = connect_admin(node).await?;
    let action = "deleting the other databases";
    let rows = session.query(OTHERS, &[]).await.map_err(sql(action))?;
    let has_name = |row: &tokio_postgres::Row, name: &str| {
        row.cell::<&[u8]>(0).is_ok_and(|found| found == name.as_bytes())
    };
    if let Some(name) = masked
        .iter()
        .find(|name| *name != cluster_database(node) && !rows.iter().any(|row| has_name(row, name)))
    {
        let message = format!(
            "the script selects database {}, but the databases that it can mask are: {}",
            sanitize(name),
            join_names(&rows)?
        );
        return Err(Error::failed(ErrorCode::ScriptFailed, message));
    }
    let mut notes: Vec<String> = unmasked
        .iter()
        .filter(|name| !masked.contains(name))
        .map(|name| match rows.iter().any(|row| has_name(row, name)) {
            true => format!(
                "database {} is kept with its original data: the script does not run there",
                sanitize(name)
            ),
            false => format!("the backup has no database {} to keep", sanitize(name)),
        })
        .collect();
    let others: Vec<_> = rows
        .into_iter()
        .filter(|row| !masked.iter().chain(unmasked).any(|name| has_name(row, name)))
        .collect();
    for row in &others {
        // The database is renamed first: its name need not be valid text, and DROP DATABASE cannot
        // run in a DO block.
        let oid = row.cell::<u32>(1)?;
        let temporary_name = format!("mainstay_dropped_{oid}");
        let rename = format!(
            "UPDATE pg_database SET datname = '{temporary_name}', datistemplate = false WHERE oid = {oid}"
        );
        for statement in [rename, format!("DROP DATABASE {temporary_name} WITH (FORCE)")] {
            session.batch_execute(&statement).await.map_err(sql(action))?;
        }
    }
    if !others.is_empty() {
        let option = ActionKind::OptionKeepDatabase.action().command;
        notes.push(format!(
            "the copy leaves out the databases in which the script does not run ({}); to copy one \
             unmasked, use {option}; to mask one, select it in the script with a line \\c NAME",
            join_names(&others)?
        ));
    }
    Ok(notes)
}

/// Removes the login and the password of every role but the cluster's user and Mainstay's own.
/// Returns a note that names them, if there are any.
async fn disable_logins(node: &Node) -> Result<Option<String>> {
    let user = literal(&node.plan.accounts.user.user);
    let others = format!(
        "FROM pg_authid WHERE (rolcanlogin OR rolpassword IS NOT NULL) AND rolname NOT IN ({user}, '{ADMIN}', '{REPLICATION}')"
    );
    let session = connect_admin(node).await?;
    let action = "disabling the other logins";
    let roles = session
        .query(&format!("SELECT textsend(rolname::text) {others} ORDER BY 1"), &[])
        .await
        .map_err(sql(action))?;
    let disable = format!(
        "DO $disable$ DECLARE role text; BEGIN FOR role IN SELECT rolname {others} LOOP
            EXECUTE format('ALTER ROLE %I NOLOGIN PASSWORD NULL', role); END LOOP; END $disable$"
    );
    session.batch_execute(&disable).await.map_err(sql(action))?;
    let enable = ActionKind::EnableDbUser.action();
    let hint = format!(
        "to enable one, add ALTER ROLE … LOGIN PASSWORD '…' to the script, or use {enable}"
    );
    let role_names = join_names(&roles)?;
    Ok((!roles.is_empty()).then(|| {
        format!("the passwords of the source do not work on the copy: role {role_names}; {hint}")
    }))
}

/// Drops all user mappings. They have the passwords of other servers, which have the original data.
async fn drop_user_mappings(session: &Session) -> Result<Option<String>> {
    const DROP: &str = "DO $$ DECLARE found record; BEGIN FOR found IN SELECT usename, srvname FROM pg_user_mappings LOOP
        EXECUTE format('DROP USER MAPPING FOR %I SERVER %I', found.usename, found.srvname); END LOOP; END $$";
    let action = "deleting the logins to other servers";
    let servers = session
        .query("SELECT DISTINCT textsend(srvname::text) FROM pg_user_mappings ORDER BY 1", &[])
        .await
        .map_err(sql(action))?;
    session.batch_execute(DROP).await.map_err(sql(action))?;
    let server_names = join_names(&servers)?;
    Ok((!servers.is_empty())
        .then(|| format!("left out: the user mappings of foreign server {server_names}")))
}

/// Refills TimescaleDB's continuous aggregates. This runs as the cluster's user, because their
/// queries and triggers are that user's code.
async fn refill_aggregates(node: &Node, database: &str, admin: &Session) -> Result<Vec<String>> {
    const HAS_TIMESCALEDB: &str =
        "SELECT EXISTS (SELECT FROM pg_extension WHERE extname = 'timescaledb')";
    const AGGREGATES: &str = "SELECT format('%I.%I', user_view_schema, user_view_name) FROM _timescaledb_catalog.continuous_agg ORDER BY mat_hypertable_id";
    let action = "refreshing the continuous aggregates";
    if !admin.query_one_scalar::<bool, _>(HAS_TIMESCALEDB, &[]).await.map_err(sql(action))? {
        return Ok(vec![]);
    }
    let views: Vec<String> = admin.query_scalar(AGGREGATES, &[]).await.map_err(sql(action))?;
    let owner = connect_owner_to(node, database).await?;
    let mut notes = vec![];
    for view in &views {
        owner.batch_execute(&format!("TRUNCATE {view}")).await.map_err(sql(action))?;
        let refresh = format!("CALL refresh_continuous_aggregate({}, NULL, NULL)", literal(view));
        if let Err(e) =
            owner.batch_execute(&refresh).await.map_err(sql("it could not be refreshed"))
        {
            notes.push(format!(
                "the continuous aggregate {} is empty: {}",
                sanitize(view),
                e.message
            ));
        }
    }
    Ok(notes)
}
