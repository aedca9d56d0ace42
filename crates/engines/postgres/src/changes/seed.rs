//! Reads the catalogues from the running primary: all of them when reading begins, and later those
//! whose copies are stale.

use super::{
    catalog::{
        ATTTYPID, Catalog, ClassFlags, FIRST_USER_OID, INHPARENT, NAME, RELFILENODE, RELNAMESPACE,
        RELTABLESPACE, RELTUPLES, Row,
    },
    database::{Database, SHARED, Snapshot},
    tracker::Tracker,
    wal::heap::Place,
};
use crate::{
    cells::Cells,
    connect::{Session, connect_admin, connect_admin_to, sql},
    names::Name,
    tools::parse_lsn,
};
use futures::TryStreamExt;
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::Error;
use std::{collections::BTreeMap, pin::pin};

const ACTION: &str = "reading the names of the tables";

/// Reads all catalogues. Returns them with the size of a WAL segment.
pub async fn begin(node: &Node, major: u32) -> Result<(Tracker, u64)> {
    // The age of a transaction is its distance from the next one.
    const SERVER: &str = "SELECT age('3'::xid), bytes_per_wal_segment FROM pg_control_init()";
    let row = connect_admin(node).await?.query_one(SERVER, &[]).await.map_err(sql(ACTION))?;
    let mut tracker = Tracker::new(major);
    tracker.first_xid = Some(3u32.wrapping_add_signed(row.cell(0)?));
    tracker.databases.insert(SHARED, Database::unknown());
    refresh(node, &mut tracker).await?;
    Ok((tracker, row.cell::<i32>(1)?.unsigned_abs().into()))
}

/// Reads the stale catalogues, and with them those of unknown databases. A database that cannot be
/// read stays stale.
pub async fn refresh(node: &Node, tracker: &mut Tracker) -> Result<()> {
    const DATABASES: &str = "
        SELECT oid, textsend(datname::text) FROM pg_database WHERE datallowconn AND datconnlimit <> -2";
    let major = tracker.major;
    let databases = &mut tracker.databases;
    if !databases.values().any(|database| database.is_stale) {
        return Ok(());
    }
    let session = connect_admin(node).await?;
    if databases.get(&SHARED).is_none_or(|shared| shared.is_stale) {
        databases.insert(SHARED, read(&session, &[Catalog::Database], major).await?);
    }
    let mut names = BTreeMap::new();
    for row in session.query(DATABASES, &[]).await.map_err(sql(ACTION))? {
        names.insert(row.cell::<u32>(0)?, Name::new(row.cell(1)?));
    }
    databases.retain(|oid, database| !database.is_stale || names.contains_key(oid));
    for (oid, name) in names {
        let database = databases.entry(oid).or_insert_with(Database::unknown);
        if database.is_stale {
            match read_database(node, &name, major).await {
                Ok(fresh) => *database = fresh,
                Err(e) => tracing::warn!(node = node.plan.name, "database {oid}: {e}"),
            }
        }
    }
    Ok(())
}

async fn read_database(node: &Node, name: &Name, major: u32) -> Result<Database> {
    let session = connect_admin_to(node, name).await?;
    let session = session.ok_or_else(|| Error::not_found("database", &name.to_string()))?;
    read(&session, &Catalog::LOCAL, major).await
}

async fn read(session: &Session, catalogs: &[Catalog], major: u32) -> Result<Database> {
    const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ; SET LOCAL lock_timeout = '5s'";
    const SNAPSHOT: &str = "SELECT pg_current_snapshot()::text, pg_current_wal_insert_lsn()::text";
    const MAPPED_FILES: &str = "
        SELECT pg_relation_filenode(oid) FROM pg_class
        WHERE relfilenode = 0 AND relkind IN ('r', 't') AND NOT relisshared";
    session.batch_execute(BEGIN).await.map_err(sql(ACTION))?;
    let row = session.query_one(SNAPSHOT, &[]).await.map_err(sql(ACTION))?;
    let snapshot = parse_snapshot(row.cell(0)?, row.cell(1)?).ok_or_else(unexpected_reply)?;
    let mut database = Database::default();
    database.snapshot = Some(snapshot);
    if catalogs.contains(&Catalog::Class) {
        let files: Vec<u32> = session.query_scalar(MAPPED_FILES, &[]).await.map_err(sql(ACTION))?;
        database.catalog_files.extend(files.into_iter().map(|file| (file, None)));
    }
    for catalog in catalogs.iter().copied() {
        // Preparing locks the catalogue, so that it keeps its file.
        let statement = session.prepare(&rows_query(catalog)).await.map_err(sql(ACTION))?;
        let file: u32 = session
            .query_one_scalar("SELECT pg_relation_filenode($1::oid)", &[&catalog.oid()])
            .await
            .map_err(sql(ACTION))?;
        database.catalog_files.insert(file, Some(catalog));
        let rows = session.query_raw(&statement, [0u32; 0]).await.map_err(sql(ACTION))?;
        let mut rows = pin!(rows);
        while let Some(row) = rows.try_next().await.map_err(sql(ACTION))? {
            let place = parse_place(file, row.cell(0)?).ok_or_else(unexpected_reply)?;
            database.rows_mut(catalog).insert(place, stored_row(catalog, &row, major)?);
        }
    }
    session.batch_execute("COMMIT").await.map_err(sql(ACTION))?;
    Ok(database)
}

/// Selects each row's place and OID, and then the other columns that [`stored_row`] reads.
fn rows_query(catalog: Catalog) -> String {
    let rest = match catalog {
        Catalog::Class => {
            "oid, textsend(relname::text), relnamespace, relfilenode, reltablespace,
             CASE WHEN reltuples < 0 THEN pg_stat_get_live_tuples(oid) ELSE reltuples END::float4,
             relpersistence, relkind, relnatts, relchecks, relispartition, relrewrite
             FROM pg_class"
        }
        Catalog::Namespace => "oid, textsend(nspname::text) FROM pg_namespace",
        Catalog::Database => "oid, textsend(datname::text) FROM pg_database",
        Catalog::Inherits => "inhrelid, inhparent FROM pg_inherits",
        Catalog::Attribute => &format!(
            "attrelid, textsend(attname::text), atttypid
             FROM pg_attribute
             WHERE attnum > 0 AND attrelid IN (
                 SELECT oid FROM pg_class
                 WHERE oid >= {FIRST_USER_OID} AND relkind IN ('r', 'p') AND relpersistence <> 't'
             )"
        ),
    };
    format!("SELECT tidsend(ctid), {rest}")
}

/// Puts the selected columns where the server stores them. The others stay zero.
fn stored_row(catalog: Catalog, selected: &tokio_postgres::Row, major: u32) -> Result<Row> {
    let oid = |index: usize| selected.cell(index).map(u32::to_ne_bytes);
    let mut row = Row(vec![0; catalog.row_bytes(major)]);
    row.put(0, &oid(1)?);
    match catalog {
        Catalog::Inherits => row.put(INHPARENT, &oid(2)?),
        _ => row.put(NAME, selected.cell(2)?),
    }
    if catalog == Catalog::Attribute {
        row.put(ATTTYPID, &oid(3)?);
    }
    if catalog == Catalog::Class {
        row.put(RELNAMESPACE, &oid(3)?);
        row.put(RELFILENODE, &oid(4)?);
        row.put(RELTABLESPACE, &oid(5)?);
        row.put(RELTUPLES, &selected.cell::<f32>(6)?.to_ne_bytes());
        row.put_flags(&ClassFlags {
            persistence: selected.cell::<i8>(7)?.cast_unsigned(),
            kind: selected.cell::<i8>(8)?.cast_unsigned(),
            columns: selected.cell::<i16>(9)?.cast_unsigned(),
            checks: selected.cell::<i16>(10)?.cast_unsigned(),
            is_partition: selected.cell(11)?,
            rewrite: selected.cell(12)?,
        });
    }
    Ok(row)
}

fn unexpected_reply() -> Error {
    Error::internal(format!("{ACTION}: PostgreSQL sent an unexpected reply"))
}

fn parse_place(file: u32, tid: &[u8]) -> Option<Place> {
    let (page, number) = tid.split_first_chunk()?;
    Some(Place(file, u32::from_be_bytes(*page), u16::from_be_bytes(*number.first_chunk()?)))
}

/// Parses `xmin:xmax:running,running`. The WAL has only the lower half of each of these numbers.
fn parse_snapshot(text: &str, lsn: &str) -> Option<Snapshot> {
    let xid = |text: &str| text.parse::<u64>().ok().map(|xid| xid as u32);
    let (xmax, running) = text.split_once(':')?.1.split_once(':')?;
    let running = running.split_terminator(',').map(xid).collect::<Option<_>>()?;
    Some(Snapshot { lsn: parse_lsn(lsn)?, xmax: xid(xmax)?, running })
}
