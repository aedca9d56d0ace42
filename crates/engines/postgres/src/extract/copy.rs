//! Copies a table from the isolated instance into a staging schema in the cluster.
//!
//! The *isolated instance* is a temporary server that runs on the restored backup. Notes in
//! `left_out` tell the user what the copy lacks.

use super::{
    super::connect::{Session, connect_admin_by_name, ident, literal, sql},
    catalogue, database,
    delegate::{self, Task},
    execute_atomically,
    find::{Table, TableKind, find_table, list_tables, table_kind},
    links::{self, Parent},
    only_table, qualified, readers, rows, schema_comment,
    staging::{self, IS_STAGED, StagedSchema},
    table_oid,
    transfer::Transfer,
    unlink::unlink,
};
use crate::{cells::Cells, names::Name, privileges::with_revocations, reader::Reader};
use mainstay_drivers::{
    Result,
    engine::Node,
    extract::{CopiedItem, ExtractSpec},
    progress::Progress,
};
use mainstay_engine_support::tables::not_in_backup;
use mainstay_model::{Error, ErrorCode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The table as it was in the backup, before it was moved to the staging schema.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Origin {
    name: String,
    is_renamed: bool,
    parents: Vec<Parent>,
}

/// The administrator's sessions on the backup and on the cluster, and the table's OID on each.
struct TablePair<'a> {
    backup: &'a Session,
    cluster: &'a Session,
    original: u32,
    copy: u32,
    /// The final schema and name of the copy.
    final_name: (&'a str, &'a str),
    schemas: &'a [StagedSchema],
}

/// Copies a table into the cluster's staging schema, and verifies its rows and indexes.
/// `final_schema::publish` later moves it into place. The call can be repeated after an
/// interruption.
pub(super) async fn copy(
    source: &Node,
    target: &Node,
    spec: &ExtractSpec,
    table: &str,
    progress: &Progress,
) -> Result<CopiedItem> {
    let stage = spec.stage.as_str();
    let database = database(target, spec);
    let backup = connect_admin_by_name(source, database).await?;
    let cluster = connect_admin_by_name(target, database).await?;
    let origin = move_to_staging(&backup, spec, table).await?;
    detach_partition(source, &backup, database, stage).await?;
    let deleted = || Error::failed(ErrorCode::CopyGone, "the copy was deleted while it was made");
    let (original, name) = only_table(&backup, stage).await?.ok_or_else(deleted)?;
    let schema = schema_comment(&backup, stage).await?.unwrap_or_default();
    let schemas = staging::list(&backup, stage).await?;
    let mut notes = vec![];
    if origin.is_renamed {
        notes.extend(unlink(&backup, stage, original).await?);
    }
    let owners_query = format!(
        "SELECT DISTINCT pg_get_userbyid(c.relowner)::text
         FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
         WHERE {IS_STAGED}"
    );
    let owners: Vec<String> =
        backup.query_scalar(&owners_query, &[&stage]).await.map_err(sql("reading the owners"))?;
    let writer = delegate::create(target, database, stage, Task::Tables { roles: &owners }).await?;
    let mut leftovers = staging::drop_statements(&cluster, stage).await?;
    leftovers.push(format!("DROP SCHEMA IF EXISTS {}", ident(&links::attach_schema(spec))));
    execute_atomically(&cluster, "removing an interrupted copy", &leftovers).await?;
    let transfer = Transfer { source, target: &writer, database, schema: stage };
    progress.start_phase("copying the rows");
    transfer.copy_tables().await?;
    progress.start_phase("comparing the rows");
    let (rows, mut left_out) = rows::compare(source, &writer, database, Some(stage)).await?;
    progress.start_phase("creating indexes and constraints");
    let mut reasons = transfer.copy_post_data().await?;
    require_all_indexes(&backup, &cluster, stage, &reasons).await?;
    // The comments name the final schemas. They are set here, so that this does not depend on how
    // the tools treat comments.
    let mut statements = Vec::from_iter(
        schemas.iter().map(|schema| staging::comment_statement(&schema.name, &schema.home)),
    );
    let delegate_role = ident(&delegate::role_name(stage));
    let user = ident(&target.plan.accounts.user.user);
    statements.push(format!("REASSIGN OWNED BY {delegate_role} TO {user}"));
    execute_atomically(&cluster, "describing the copy", &statements).await?;
    reasons.extend(copy_privileges(&backup, &cluster, stage).await?);
    readers::limit_table(&cluster, stage, &origin.name, origin.is_renamed).await?;
    // The copy is complete. The rest links it to its parents and publications, and lists what it
    // lacks.
    let (copy_oid, _) = only_table(&cluster, stage).await?.ok_or_else(deleted)?;
    let pair = TablePair {
        backup: &backup,
        cluster: &cluster,
        original,
        copy: copy_oid,
        final_name: (&schema, &name),
        schemas: &schemas,
    };
    if origin.is_renamed {
        left_out.extend(origin.parents.iter().map(|parent| {
            parent.not_attached_note(&qualified(&schema, &name), "the copy has another name")
        }));
    } else if !origin.parents.is_empty() {
        let owner = rows::owner_session(writer, database).await?;
        left_out.extend(
            links::plan_attaching(&cluster, &owner, spec, pair.final_name, &origin.parents).await?,
        );
    }
    delegate::remove(target, database, stage).await?;
    left_out.extend(publish_and_compare(&pair, spec, origin.is_renamed).await?);
    let in_final_schema = |reason: String| {
        schemas.iter().fold(reason, |text, schema| text.replace(&schema.name, &schema.home))
    };
    let reasons = Vec::from_iter(BTreeSet::from_iter(reasons).into_iter().map(in_final_schema));
    left_out.extend((!reasons.is_empty()).then(|| {
        format!(
            "no row, but the definitions that the cluster refused for these reasons: {}",
            reasons.join("; ")
        )
    }));
    Ok(CopiedItem { name: origin.name, rows, left_out, notes })
}

/// Adds the copy to its publications; if it replaces a table, to those of that table. Returns
/// everything that the copy lacks of the original or of the replaced table.
async fn publish_and_compare(
    pair: &TablePair<'_>,
    spec: &ExtractSpec,
    is_renamed: bool,
) -> Result<Vec<String>> {
    let TablePair { backup, cluster, original, copy, final_name: (schema, name), schemas } = *pair;
    // `current` is the cluster's table that the copy replaces, if there is one.
    let current =
        if spec.replace { table_oid(cluster, &qualified(schema, name)).await? } else { None };
    let mut left_out = match current {
        Some(current) => {
            links::copy_publication_memberships(cluster, current, cluster, &spec.stage).await?
        }
        None if is_renamed => vec![],
        None => links::copy_publication_memberships(backup, original, cluster, &spec.stage).await?,
    };
    let homes: Vec<&str> = schemas.iter().map(|schema| schema.home.as_str()).collect();
    let quoted: Vec<String> = cluster
        .query_scalar("SELECT quote_ident(unnest($1::text[]))", &[&homes])
        .await
        .map_err(sql("naming the schemas"))?;
    let with_final_schema = |text: &str| match schemas.iter().find(|schema| schema.name == text) {
        Some(schema) => schema.home.clone(),
        None => schemas
            .iter()
            .zip(&quoted)
            .fold(text.to_string(), |text, (schema, quoted)| text.replace(&schema.name, quoted)),
    };
    let all_with_final_schema = |objects: BTreeSet<String>| {
        objects.iter().map(|text| with_final_schema(text)).collect::<BTreeSet<_>>()
    };
    let actual = all_with_final_schema(catalogue::describe_table(cluster, copy).await?);
    let wanted = all_with_final_schema(catalogue::describe_table(backup, original).await?);
    left_out.extend(catalogue::missing_notes(&wanted, &actual, ""));
    if let Some(current) = current {
        let known = actual.union(&wanted).cloned().collect();
        let replaced = catalogue::describe_table(cluster, current).await?;
        left_out.extend(catalogue::missing_notes(
            &replaced,
            &known,
            ", which only the replaced table had",
        ));
    }
    left_out.extend(links::shared_sequence_notes(backup, cluster, original).await?);
    if current.is_none() {
        left_out.extend(links::unlogged_sequence_notes(backup, original).await?);
    }
    left_out.extend(links::large_object_notes(backup, original).await?);
    if !is_renamed {
        left_out.extend(
            catalogue::missing_dependants(backup, cluster, original, with_final_schema).await?,
        );
    }
    Ok(left_out)
}

/// Moves the table in the backup to the staging schema, under its final name. Its parent tables
/// stay where they are. The [`Origin`] is stored as the comment of a second schema, from which a
/// repeated call reads it.
async fn move_to_staging(
    session: &Session,
    spec: &ExtractSpec,
    table_name: &str,
) -> Result<Origin> {
    let origin_schema = format!("{}_from", spec.stage);
    if let Some(stored) = schema_comment(session, &origin_schema).await? {
        // Earlier releases stored only the name.
        return Ok(serde_json::from_str(&stored)
            .unwrap_or_else(|_| Origin { name: stored.clone(), ..Origin::default() }));
    }
    let all_tables = list_tables(session).await?;
    let table = find_table(table_name, &all_tables).map_err(not_in_backup)?;
    require_plain_table(session, table).await?;
    let rename = spec.rename.as_ref().filter(|name| **name != table.name);
    let origin = Origin {
        name: table.full(),
        is_renamed: rename.is_some(),
        parents: Parent::list_for(session, table.id).await?,
    };
    let stage = ident(&spec.stage);
    let quoted_origin_schema = ident(&origin_schema);
    let mut statements = vec![
        format!("CREATE SCHEMA {stage}"),
        format!("COMMENT ON SCHEMA {stage} IS {}", literal(&table.schema)),
        format!("CREATE SCHEMA {quoted_origin_schema}"),
        format!(
            "COMMENT ON SCHEMA {quoted_origin_schema} IS {}",
            literal(&serde_json::to_string(&origin).map_err(Error::internal)?)
        ),
    ];
    statements.extend(
        origin
            .parents
            .iter()
            .filter(|parent| !parent.is_partitioned())
            .map(|parent| parent.detach(&qualified(&table.schema, &table.name))),
    );
    statements.extend(staging::stage_statements(session, table.id, &spec.stage).await?);
    statements.extend(rename.map(|name| {
        format!("ALTER TABLE {} RENAME TO {}", qualified(&spec.stage, &table.name), ident(name))
    }));
    execute_atomically(session, "preparing the table in the backup", &statements).await?;
    Ok(origin)
}

/// Detaches a staged partition from its parent. That runs the functions of the partition key, so an
/// unprivileged role becomes the parent's owner and does it.
async fn detach_partition(
    source: &Node,
    admin: &Session,
    database: &str,
    stage: &str,
) -> Result<()> {
    const ACTION: &str = "detaching the partition in the backup";
    const ATTACHED: &str = "
        SELECT p.oid::regclass::text, c.oid::regclass::text
        FROM pg_inherits i
        JOIN pg_class c ON c.oid = i.inhrelid
        JOIN pg_class p ON p.oid = i.inhparent
        WHERE p.relkind = 'p'
            AND c.relnamespace = $1::text::regnamespace
            AND NOT starts_with(p.relnamespace::regnamespace::text, $1::text)";
    let Some(row) = admin.query_opt(ATTACHED, &[&stage]).await.map_err(sql(ACTION))? else {
        return Ok(());
    };
    let parent: &str = row.cell(0)?;
    let partition: &str = row.cell(1)?;
    let reader = Reader::open(source, &Name::new(database.as_bytes())).await?;
    admin
        .batch_execute(&format!("ALTER TABLE {parent} OWNER TO {}", reader.role))
        .await
        .map_err(sql(ACTION))?;
    reader
        .session
        .batch_execute(&format!("ALTER TABLE {parent} DETACH PARTITION {partition}"))
        .await
        .map_err(sql(ACTION))
}

/// Refuses a table whose rows are in tables that inherit from it, which is also how TimescaleDB
/// stores them.
async fn require_plain_table(session: &Session, table: &Table) -> Result<()> {
    let reason = match table_kind(session, table).await? {
        TableKind::Plain => return Ok(()),
        TableKind::Hypertable => {
            "it is a hypertable; write it to a file with --file, or restore the backup to a new cluster"
        }
        TableKind::Inherited => {
            "its rows are in other tables that inherit from it; restore the backup to a new cluster instead"
        }
    };
    Err(Error::conflict(
        ErrorCode::NoRows,
        format!("table {} cannot be copied: {reason}", table.full()),
    ))
}

/// Fails if the copy has fewer indexes than the original, as the missing one may be its primary
/// key.
async fn require_all_indexes(
    backup: &Session,
    cluster: &Session,
    stage: &str,
    server_errors: &[String],
) -> Result<()> {
    let indexes = format!(
        "SELECT count(*)
         FROM pg_index i
         JOIN pg_class c ON c.oid = i.indexrelid
         JOIN pg_namespace n ON n.oid = c.relnamespace
         WHERE {IS_STAGED} AND i.indisvalid"
    );
    let action = "counting the indexes";
    let in_backup: i64 = backup.query_one_scalar(&indexes, &[&stage]).await.map_err(sql(action))?;
    let copied: i64 = cluster.query_one_scalar(&indexes, &[&stage]).await.map_err(sql(action))?;
    if copied >= in_backup {
        return Ok(());
    }
    let reason = format!(
        "{} of {} indexes could not be created: {}",
        in_backup - copied,
        in_backup,
        server_errors.join("; ")
    );
    Err(Error::failed(ErrorCode::DoesNotFit, reason))
}

/// Copies the owner and the grants, as far as the cluster has their roles. Otherwise the table
/// belongs to the cluster's user. Returns the errors of the statements that were refused.
async fn copy_privileges(backup: &Session, cluster: &Session, stage: &str) -> Result<Vec<String>> {
    // The queries read the staged relations from `staged`.
    const OWNERS: &str = "
        SELECT format('ALTER TABLE %s OWNER TO %s', oid::regclass, relowner::regrole)
        FROM staged
        WHERE relkind IN ('r', 'p')
        UNION ALL
        SELECT format(
            'ALTER STATISTICS %s.%I OWNER TO %s', stxnamespace::regnamespace, stxname, stxowner::regrole
        )
        FROM pg_statistic_ext
        WHERE stxrelid IN (SELECT oid FROM staged)";
    // The cluster's default privileges are for new tables, and are revoked. The grant to Mainstay's
    // role for read access stays, unless `REVOKED` finds it revoked in the backup.
    const DEFAULTS: &str = "SELECT DISTINCT format(
             'REVOKE ALL ON %s FROM %s',
             c.oid::regclass,
             coalesce(nullif(a.grantee, 0)::regrole::text, 'PUBLIC')
         )
         FROM staged c, aclexplode(c.relacl) a
         WHERE a.grantee <> c.relowner
             AND pg_get_userbyid(a.grantee) <> 'mainstay_read_all_data'";
    // `{reads}` is Mainstay's role for read access, and a grant to `{mark}` records a revocation
    // from it. Their grants on whole tables are left to `REVOKED`; see `with_revocations`.
    const GRANTS: &str = "
         SELECT format(
             'GRANT %s %s ON %s TO %s%s',
             a.privilege_type, o.columns, c.oid::regclass,
             coalesce(nullif(a.grantee, 0)::regrole::text, 'PUBLIC'),
             CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END
         )
         FROM staged c,
             LATERAL (
                 SELECT '', c.relacl
                 UNION ALL
                 SELECT format('(%I)', attname), attacl
                 FROM pg_attribute
                 WHERE attrelid = c.oid AND NOT attisdropped
             ) o (columns, acl),
             aclexplode(o.acl) a
         WHERE o.columns <> ''
             OR a.grantee <> c.relowner AND pg_get_userbyid(a.grantee) NOT IN ('{reads}', '{mark}')";
    // A table is also revoked if its schema was: a schema that is created again lacks that
    // revocation, and would be granted.
    const REVOKED: &str = "
        SELECT format({revoke}, c.oid::regclass)
        FROM staged c
        LEFT JOIN pg_namespace n ON n.nspname = obj_description(c.relnamespace, 'pg_namespace')
        WHERE {is_revoked}
            OR {is_schema_revoked} AND NOT has_schema_privilege('public', n.oid, 'USAGE')";
    // An owner may have revoked privileges from itself.
    const OWNER_REVOKES: &str = "
        SELECT format(
            'REVOKE %s ON %s FROM %s', a.privilege_type, c.oid::regclass, c.relowner::regrole
        )
        FROM staged c, aclexplode(acldefault('r', c.relowner)) a
        WHERE c.relkind IN ('r', 'p')
            AND c.relacl IS NOT NULL
            AND NOT EXISTS (
                SELECT
                FROM aclexplode(c.relacl) h
                WHERE (h.grantee, h.privilege_type) = (c.relowner, a.privilege_type)
            )";
    let mut statements: Vec<String> = vec![];
    for (session, query) in [
        (backup, OWNERS),
        (cluster, DEFAULTS),
        (backup, OWNER_REVOKES),
        (backup, REVOKED),
        (backup, GRANTS),
    ] {
        let query = with_revocations(query);
        let query = format!(
            "WITH staged AS (
                 SELECT c.*
                 FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
                 WHERE {IS_STAGED} AND c.relkind IN ('r', 'p', 'S')
             ) {query}"
        );
        statements.extend(
            session
                .query_scalar::<String, _>(&query, &[&stage])
                .await
                .map_err(sql("reading the grants"))?,
        );
    }
    let mut reasons = vec![];
    for statement in statements {
        if let Err(e) = cluster.batch_execute(&statement).await {
            reasons.push(
                e.as_db_error()
                    .map(|db| db.message().to_string())
                    .ok_or_else(|| sql("giving the grants")(e))?,
            );
        }
    }
    Ok(reasons)
}
