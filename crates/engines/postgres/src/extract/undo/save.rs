//! Saves the rows that differ between the instances just before and just after a change.
//!
//! Both have replayed the same pages, and differ only in whether one transaction has committed. So
//! a tuple that both see at the same place of the same file is the same row, and only the places
//! are compared. Just the other rows are printed.

use super::{
    columns::printed_as,
    definition::{Definition, LOCK_TIMEOUT, admin_session, changed_tables, read_all},
    sequences::{SavedSequences, positions},
};
use crate::{
    cells::Cells,
    connect::{Session, ident, sql},
    migration::checksum::SETTINGS,
    names::Name,
    reader::Reader,
};
use bytes::BytesMut;
use futures::TryStreamExt;
use mainstay_drivers::{Result, engine::Node, files::unblocked, progress::Progress};
use mainstay_engine_support::undo::{Purpose, RowFile, RowSaver, States};
use mainstay_model::{Error, change::Change, error::sanitize};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    pin::pin,
};
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};

const ACTION: &str = "reading the restored rows";
const SEQUENCES_FILE: &str = "sequences.json";
/// The places of this many pages are compared at a time.
const PAGES_PER_QUERY: usize = 2048;

pub(super) async fn saved_sequences(dir: &Path) -> Result<SavedSequences> {
    let json = unblocked::read(dir.join(SEQUENCES_FILE)).await?;
    serde_json::from_slice(&json).map_err(Error::internal)
}

/// A tuple's page and its number there, in the order of their significance.
type Place = [u8; 6];

#[derive(Debug)]
struct Tid<'a>(&'a Place);

impl ToSql for Tid<'_> {
    fn to_sql(
        &self,
        _: &Type,
        out: &mut BytesMut,
    ) -> std::result::Result<IsNull, Box<dyn std::error::Error + Sync + Send>> {
        out.extend_from_slice(self.0);
        Ok(IsNull::No)
    }

    fn accepts(kind: &Type) -> bool {
        *kind == Type::TID
    }

    to_sql_checked!();
}

/// A table or partition that has a file.
struct Leaf {
    quoted_name: String,
    /// The filenode, unless the table has another access method than `heap`.
    file: Option<u32>,
    pages: i64,
}

struct Instance {
    admin: Session,
    reader: Session,
    tables: Vec<Definition>,
}

pub(crate) async fn save(
    before: &Node,
    after: &Node,
    change: &Change,
    dir: &Path,
    progress: &Progress,
) -> Result<()> {
    let mut saver = RowSaver::new(dir, States::WrittenRows);
    let mut sequences = SavedSequences::new();
    if let Some((database, names)) = changed_tables(change) {
        let names = Vec::from_iter(names);
        let open = |node| Instance::open(node, database, &names);
        let (before, after) = tokio::try_join!(open(before), open(after))?;
        for (old, new) in before.tables.iter().zip(&after.tables) {
            if before.tables.iter().any(|other| old.ancestors.contains(&other.table.id)) {
                continue;
            }
            let table = old.to_saved(database)?;
            if old.table.id != new.table.id || table != new.to_saved(database)? {
                return Err(old.refusal("got another definition in the same transaction"));
            }
            progress.start_phase(&format!("reading the rows of {}", sanitize(&table.name)));
            let columns = table.columns.iter().zip(&table.types);
            let values = Vec::from_iter(columns.map(|(name, kind)| printed_as(&ident(name), kind)));
            let mut files = saver.begin_table()?;
            let (mut old_leaves, leaves) = tokio::try_join!(before.leaves(old), after.leaves(new))?;
            for (oid, leaf) in leaves {
                let old_leaf = old_leaves.remove(&oid);
                let old_leaf = old_leaf.ok_or_else(|| old.refusal("got a partition as well"))?;
                let sides = [(&before, &old_leaf), (&after, &leaf)];
                save_leaf(sides, &values.join(", "), &mut files).await?;
            }
            let found = positions(&before.admin, old.root, &old.root_name).await?;
            sequences.insert(table.name.clone(), found);
            saver.end_table(table, files, &change.effects).await?;
        }
    }
    let json = serde_json::to_vec(&sequences).map_err(Error::internal)?;
    mainstay_drivers::files::write(dir.join(SEQUENCES_FILE), json)?;
    saver.finish()
}

async fn save_leaf(
    [(before, old), (after, new)]: [(&Instance, &Leaf); 2],
    values: &str,
    [old_rows, new_rows]: &mut [RowFile; 2],
) -> Result<()> {
    let select = |leaf: &Leaf| format!("SELECT {values} FROM ONLY {}", leaf.quoted_name);
    let [old_query, new_query] = [old, new].map(select);
    if old.file.is_none() || old.file != new.file {
        let reading_old = before.print(&old_query, &[], old_rows);
        return tokio::try_join!(reading_old, after.print(&new_query, &[], new_rows)).map(drop);
    }
    for page in (0..=old.pages.max(new.pages)).step_by(PAGES_PER_QUERY) {
        let (old_places, new_places) =
            tokio::try_join!(before.places(old, page), after.places(new, page))?;
        if old_places != new_places {
            let [gone, added] = differences(old_places, new_places);
            tokio::try_join!(
                before.print_places(&old_query, &gone, old_rows),
                after.print_places(&new_query, &added, new_rows)
            )?;
        }
    }
    Ok(())
}

/// Returns the places that only the first list has, and those that only the second has.
fn differences(mut first: Vec<Place>, mut second: Vec<Place>) -> [Vec<Place>; 2] {
    first.sort_unstable();
    second.sort_unstable();
    let mut only_first = vec![];
    let mut only_second = vec![];
    let mut others = second.into_iter().peekable();
    for place in first {
        only_second.extend(std::iter::from_fn(|| others.next_if(|other| *other < place)));
        if others.next_if_eq(&place).is_none() {
            only_first.push(place);
        }
    }
    only_second.extend(others);
    [only_first, only_second]
}

pub(super) async fn open_reader(node: &Node, database: &str) -> Result<Session> {
    Ok(Reader::open(node, &Name::new(database.as_bytes())).await?.session)
}

/// Returns the statements with which a reader prints the rows of these tables. The functions of
/// their indexes often name objects without their schemas.
pub(super) fn reader_settings(tables: &[Definition]) -> String {
    let schemas = BTreeSet::from_iter(tables.iter().map(|table| table.table.quoted.0.as_str()));
    let path = Vec::from_iter(["pg_catalog", "public"].into_iter().chain(schemas)).join(", ");
    format!(
        "{SETTINGS} SET search_path = {path}; {LOCK_TIMEOUT}; SET jit = off;
         SET max_parallel_workers_per_gather = 0"
    )
}

impl Instance {
    async fn open(node: &Node, database: &str, names: &[&str]) -> Result<Instance> {
        let admin = admin_session(node, database).await?;
        let (tables, reader) =
            tokio::try_join!(read_all(&admin, names, Purpose::Undo), open_reader(node, database))?;
        let settings =
            reader_settings(&tables) + "; SET enable_seqscan = off; SET enable_tidscan = on";
        reader.batch_execute(&settings).await.map_err(sql(ACTION))?;
        Ok(Instance { admin, reader, tables })
    }

    async fn leaves(&self, table: &Definition) -> Result<BTreeMap<u32, Leaf>> {
        const LEAVES: &str = "
            SELECT
                c.oid, c.oid::regclass::text,
                CASE WHEN a.amname = 'heap' THEN c.relfilenode END,
                pg_relation_size(c.oid) / current_setting('block_size')::int
            FROM pg_class c JOIN pg_am a ON a.oid = c.relam
            WHERE c.oid = ANY ($1) AND c.relkind = 'r'";
        let leaf = |row: &tokio_postgres::Row| {
            let leaf = Leaf { quoted_name: row.cell(1)?, file: row.cell(2)?, pages: row.cell(3)? };
            Ok((row.cell(0)?, leaf))
        };
        let rows = self.admin.query(LEAVES, &[&table.tree]).await.map_err(sql(ACTION))?;
        rows.iter().map(leaf).collect()
    }

    /// Returns the places of the visible tuples in the pages from this one on.
    async fn places(&self, leaf: &Leaf, page: i64) -> Result<Vec<Place>> {
        let query = format!(
            "SELECT pg_catalog.string_agg(pg_catalog.tidsend(ctid), ''::bytea)
             FROM ONLY {}
             WHERE ctid >= '({page},0)'::tid AND ctid < '({},0)'::tid",
            leaf.quoted_name,
            page + PAGES_PER_QUERY as i64
        );
        let row = self.reader.query_one(&query, &[]).await.map_err(sql(ACTION))?;
        Ok(row.cell::<Option<&[u8]>>(0)?.unwrap_or_default().as_chunks().0.into())
    }

    async fn print_places(&self, query: &str, places: &[Place], file: &mut RowFile) -> Result<()> {
        if places.is_empty() {
            return Ok(());
        }
        // The subquery keeps the planner from looking at each place.
        let query = format!("{query} WHERE ctid = ANY ((SELECT $1::tid[])::tid[])");
        self.print(&query, &[&Vec::from_iter(places.iter().map(Tid))], file).await
    }

    async fn print(
        &self,
        query: &str,
        parameters: &[&(dyn ToSql + Sync)],
        file: &mut RowFile,
    ) -> Result<()> {
        let parameters = parameters.iter().copied();
        let rows = self.reader.query_raw(query, parameters).await.map_err(sql(ACTION))?;
        let mut rows = pin!(rows);
        while let Some(row) = rows.try_next().await.map_err(sql(ACTION))? {
            let values = (0..row.len()).map(|index| row.cell::<Option<&str>>(index));
            let values = values.collect::<Result<Vec<_>>>()?;
            file.push(values.into_iter().map(|value| value.map(str::as_bytes)))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_places_that_one_side_lacks_differ() {
        let places = |numbers: &[u8]| Vec::from_iter(numbers.iter().map(|n| [0, 0, 0, 1, 0, *n]));
        assert_eq!(
            differences(places(&[7, 2, 3, 5]), places(&[1, 3, 4, 5, 9, 8])),
            [places(&[2, 7]), places(&[1, 4, 8, 9])]
        );
    }
}
