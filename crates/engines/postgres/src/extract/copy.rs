//! Copies a table from the isolated instance into a staging schema in the cluster.

use super::{
    super::connect::{Session, connect_admin_by_name, ident, literal, sql},
    TREE, at_once, catalogue, database, existing,
    find::{Table, TableKind, find, kind, tables},
    links::{self, Parent},
    moves, note, only_table, qualified, rows,
    transfer::Transfer,
};
use crate::{
    cells::{Cells, first_column},
    names::Name,
    reader::Reader,
};
use mainstay_drivers::{
    Result,
    engine::Node,
    extract::{CopiedItem, ExtractSpec},
    progress::Progress,
};
use mainstay_model::{Error, ErrorCode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// What the table was in the backup, before it was set apart.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Origin {
    name: String,
    is_renamed: bool,
    parents: Vec<Parent>,
    /// Partitions in other schemas than their table.
    elsewhere: Vec<String>,
}

/// The administrator and the table on both sides.
struct TablePair<'a> {
    there: &'a Session,
    here: &'a Session,
    original: u32,
    copy: u32,
    /// The schema and the name that the copy is to have.
    place: (&'a str, &'a str),
}

pub(super) async fn copy(
    source: &Node,
    target: &Node,
    part: &ExtractSpec,
    table: &str,
    progress: &Progress,
) -> Result<CopiedItem> {
    let stage = part.stage.as_str();
    let database = database(target, part);
    let there = connect_admin_by_name(source, database).await?;
    let here = connect_admin_by_name(target, database).await?;
    let origin = set_apart(&there, part, table).await?;
    detach_partition(source, &there, database, stage).await?;
    let interrupted = format!(
        "DROP SCHEMA IF EXISTS {}, {} CASCADE",
        ident(stage),
        ident(&links::attaching(part))
    );
    here.batch_execute(&interrupted).await.map_err(sql("removing an interrupted copy"))?;
    let transfer = Transfer { source, target, database, schema: stage };
    progress.start_phase("copying the rows");
    transfer.data().await?;
    // Where the table belongs is not left to how the tools treat comments.
    let schema = note(&there, stage).await?.unwrap_or_default();
    here.batch_execute(&format!("COMMENT ON SCHEMA {} IS {}", ident(stage), literal(&schema)))
        .await
        .map_err(sql("describing the copy"))?;
    progress.start_phase("comparing the rows");
    let (rows, mut left_out) = rows::compare(source, target, database, Some(stage)).await?;
    progress.start_phase("creating indexes and constraints");
    let mut reasons = transfer.rest().await?;
    same_indexes(&there, &here, stage, &reasons).await?;
    reasons.extend(give(&there, &here, stage, &target.plan.accounts.user.user).await?);
    let gone = || Error::failed(ErrorCode::CopyGone, "the copy was deleted while it was made");
    let ((original, name), (copy, _)) =
        only_table(&there, stage).await?.zip(only_table(&here, stage).await?).ok_or_else(gone)?;
    let sides = TablePair { there: &there, here: &here, original, copy, place: (&schema, &name) };
    if origin.is_renamed {
        left_out.extend(origin.parents.iter().map(|parent| {
            parent.left_out(&qualified(&schema, &name), "the copy has another name")
        }));
    } else if !origin.parents.is_empty() {
        let owner = rows::session(target.clone(), database).await?;
        left_out.extend(
            links::plan_attaching(&here, &owner, part, sides.place, &origin.parents).await?,
        );
    }
    left_out.extend(
        origin
            .elsewhere
            .iter()
            .map(|partition| format!("the schema of partition {partition}: it is now in {schema}")),
    );
    left_out.extend(connect_and_compare(&sides, part, origin.is_renamed, &origin.elsewhere).await?);
    let reasons: Vec<String> = BTreeSet::from_iter(reasons)
        .into_iter()
        .map(|reason| reason.replace(stage, &schema))
        .collect();
    left_out
        .extend((!reasons.is_empty()).then(|| {
            format!("what the cluster refused for these reasons: {}", reasons.join("; "))
        }));
    Ok(CopiedItem { name: origin.name, rows, left_out })
}

/// A table that takes the place of another gets the publications of that one. The reply is all that
/// the copy lacks of either.
async fn connect_and_compare(
    sides: &TablePair<'_>,
    part: &ExtractSpec,
    is_renamed: bool,
    moved: &[String],
) -> Result<Vec<String>> {
    let TablePair { there, here, original, copy, place: (schema, name) } = *sides;
    let current = if part.replace { existing(here, &qualified(schema, name)).await? } else { None };
    let mut left_out = match current {
        Some(current) => links::publish_like(here, current, here, &part.stage).await?,
        None if is_renamed => vec![],
        None => links::publish_like(there, original, here, &part.stage).await?,
    };
    let quoted: String = here
        .query_one_scalar("SELECT quote_ident($1)", &[&schema])
        .await
        .map_err(sql("naming the schema"))?;
    let placed = |text: &str| {
        if text == part.stage { schema.to_string() } else { text.replace(&part.stage, &quoted) }
    };
    let all_placed =
        |all: BTreeSet<String>| all.iter().map(|text| placed(text)).collect::<BTreeSet<_>>();
    let got = all_placed(catalogue::of_table(here, copy).await?);
    let wanted = all_placed(catalogue::of_table(there, original).await?);
    left_out.extend(catalogue::missing(&wanted, &got, ""));
    if let Some(current) = current {
        let known = got.union(&wanted).cloned().collect();
        let mut replaced = catalogue::of_table(here, current).await?;
        // Partitions that have moved to the table's schema are listed already, and not lost.
        replaced.retain(|object| {
            !object.split(' ').any(|word| moved.iter().any(|partition| word == partition))
        });
        left_out.extend(catalogue::missing(
            &replaced,
            &known,
            ", which only the replaced table had",
        ));
    }
    left_out.extend(links::shared_sequences(there, here, original).await?);
    left_out.extend(links::large_objects(there, original).await?);
    if !is_renamed {
        left_out.extend(catalogue::dependants(there, here, original, placed).await?);
    }
    Ok(left_out)
}

/// Moves the table into the schema of the copy, under its final name. What it was a part of stays.
async fn set_apart(session: &Session, part: &ExtractSpec, typed: &str) -> Result<Origin> {
    let before = format!("{}_from", part.stage);
    if let Some(kept) = note(session, &before).await? {
        // Earlier releases kept only the name.
        return Ok(serde_json::from_str(&kept)
            .unwrap_or_else(|_| Origin { name: kept.clone(), ..Origin::default() }));
    }
    let all = tables(session).await?;
    let table = find(typed, &all)?;
    refuse_without_rows(session, table).await?;
    let elsewhere = format!(
        "SELECT oid::regclass::text FROM pg_class WHERE oid IN ({TREE}) AND relnamespace <> $2::text::regnamespace"
    );
    let elsewhere = session
        .query(&elsewhere, &[&table.id, &table.quoted.0])
        .await
        .map_err(sql("listing the partitions"))?;
    let rename = part.rename.as_ref().filter(|name| **name != table.name);
    let origin = Origin {
        name: table.full(),
        is_renamed: rename.is_some(),
        parents: Parent::all_of(session, table.id).await?,
        elsewhere: first_column(&elsewhere)?,
    };
    let stage = ident(&part.stage);
    let mark = ident(&before);
    let mut statements = vec![
        format!("CREATE SCHEMA {stage}"),
        format!("COMMENT ON SCHEMA {stage} IS {}", literal(&table.schema)),
        format!("CREATE SCHEMA {mark}"),
        format!(
            "COMMENT ON SCHEMA {mark} IS {}",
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
    statements.extend(moves(session, table.id, &part.stage).await?);
    statements.extend(rename.map(|name| {
        format!("ALTER TABLE {} RENAME TO {}", qualified(&part.stage, &table.name), ident(name))
    }));
    at_once(session, "preparing the table in the backup", &statements).await?;
    Ok(origin)
}

/// Detaching runs the functions of the partition key, so a role without other rights gets the
/// parent for it.
async fn detach_partition(
    source: &Node,
    admin: &Session,
    database: &str,
    stage: &str,
) -> Result<()> {
    const DOING: &str = "detaching the partition in the backup";
    const ATTACHED: &str = "SELECT p.oid::regclass::text, c.oid::regclass::text
        FROM pg_inherits i JOIN pg_class c ON c.oid = i.inhrelid JOIN pg_class p ON p.oid = i.inhparent
       WHERE p.relkind = 'p' AND c.relnamespace = $1::text::regnamespace AND p.relnamespace <> c.relnamespace";
    let Some(row) = admin.query_opt(ATTACHED, &[&stage]).await.map_err(sql(DOING))? else {
        return Ok(());
    };
    let parent: &str = row.cell(0)?;
    let partition: &str = row.cell(1)?;
    let reader = Reader::open(source, &Name::new(database.as_bytes())).await?;
    admin
        .batch_execute(&format!("ALTER TABLE {parent} OWNER TO {}", reader.role))
        .await
        .map_err(sql(DOING))?;
    reader
        .session
        .batch_execute(&format!("ALTER TABLE {parent} DETACH PARTITION {partition}"))
        .await
        .map_err(sql(DOING))
}

/// Rows of tables that inherit are not in the table itself. That is also how TimescaleDB keeps
/// them.
async fn refuse_without_rows(session: &Session, table: &Table) -> Result<()> {
    let why = match kind(session, table).await? {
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
        format!("table {} cannot be copied: {why}", table.full()),
    ))
}

/// A missing index may be a missing primary key, and then the copy is none.
async fn same_indexes(
    there: &Session,
    here: &Session,
    stage: &str,
    left_out: &[String],
) -> Result<()> {
    const INDEXES: &str =
        "SELECT count(*) FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid JOIN pg_namespace n ON n.oid = c.relnamespace
                            WHERE n.nspname = $1::text AND i.indisvalid";
    let mut counts = vec![];
    for session in [there, here] {
        counts.push(
            session
                .query_one_scalar::<i64, _>(INDEXES, &[&stage])
                .await
                .map_err(sql("counting the indexes"))?,
        );
    }
    if counts[1] >= counts[0] {
        return Ok(());
    }
    let why = format!(
        "{} of {} indexes could not be created: {}",
        counts[0] - counts[1],
        counts[0],
        left_out.join("; ")
    );
    Err(Error::failed(ErrorCode::DoesNotFit, why))
}

/// Owner and grants, where the cluster has these roles; else the table belongs to the cluster's
/// user. The reply is why some were refused.
async fn give(there: &Session, here: &Session, stage: &str, user: &str) -> Result<Vec<String>> {
    const TABLES: &str = "SELECT c.oid::regclass::text, format('ALTER TABLE %s OWNER TO %I', c.oid::regclass, pg_get_userbyid(c.relowner))
        FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE n.nspname = $1::text AND c.relkind IN ('r', 'p')";
    // Default privileges of the cluster are for new tables. What Mainstay grants by itself follows
    // the cluster, not the backup.
    const DEFAULTS: &str =
        "SELECT DISTINCT format('REVOKE ALL ON %s FROM %s', c.oid::regclass, coalesce(nullif(a.grantee, 0)::regrole::text, 'PUBLIC'))
        FROM pg_class c, aclexplode(c.relacl) a WHERE c.relnamespace = $1::text::regnamespace AND a.grantee <> c.relowner
         AND pg_get_userbyid(a.grantee) <> 'mainstay_read_all_data'";
    const GRANTS: &str =
        "WITH tables AS (SELECT * FROM pg_class WHERE relnamespace = $1::text::regnamespace AND relkind IN ('r', 'p', 'S'))
        SELECT format('GRANT %s %s ON %s TO %s%s', a.privilege_type, o.columns, c.oid::regclass,
               coalesce(nullif(a.grantee, 0)::regrole::text, 'PUBLIC'), CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END)
          FROM tables c, LATERAL (SELECT '', c.relacl UNION ALL SELECT format('(%I)', attname), attacl FROM pg_attribute
                                   WHERE attrelid = c.oid AND NOT attisdropped) o (columns, acl), aclexplode(o.acl) a
         WHERE (a.grantee <> c.relowner OR o.columns <> '') AND pg_get_userbyid(a.grantee) <> 'mainstay_read_all_data'";
    // An owner may have given up privileges of its own.
    const GIVEN_UP: &str = "SELECT format('REVOKE %s ON %s FROM %s', a.privilege_type, c.oid::regclass, c.relowner::regrole)
        FROM pg_class c, aclexplode(acldefault('r', c.relowner)) a
       WHERE c.relnamespace = $1::text::regnamespace AND c.relkind IN ('r', 'p') AND c.relacl IS NOT NULL
         AND NOT EXISTS (SELECT FROM aclexplode(c.relacl) h WHERE (h.grantee, h.privilege_type) = (c.relowner, a.privilege_type))";
    let mut wanted: Vec<String> = vec![];
    for row in there.query(TABLES, &[&stage]).await.map_err(sql("reading the owners"))? {
        let table: String = row.cell(0)?;
        here.batch_execute(&format!("ALTER TABLE {table} OWNER TO {}", ident(user)))
            .await
            .map_err(sql("setting the owner"))?;
        wanted.push(row.cell(1)?);
    }
    for (session, query) in [(here, DEFAULTS), (there, GIVEN_UP), (there, GRANTS)] {
        wanted.extend(
            session
                .query_scalar::<String, _>(query, &[&stage])
                .await
                .map_err(sql("reading the grants"))?,
        );
    }
    let mut reasons = vec![];
    for statement in wanted {
        if let Err(e) = here.batch_execute(&statement).await {
            reasons.push(
                e.as_db_error()
                    .map(|db| db.message().to_string())
                    .ok_or_else(|| sql("giving the grants")(e))?,
            );
        }
    }
    Ok(reasons)
}
