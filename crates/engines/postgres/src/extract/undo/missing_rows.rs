//! Implements `RowRestorer`: it finds the named tables on both sides, and reads those of the backup.

use super::{
    super::{
        delegate,
        find::{Table, TableKind, find_table, list_tables, table_kind},
        links::large_object_notes,
        qualified,
    },
    columns::{Column, printed, read_columns},
    definition::{Definition, LOCK_TIMEOUT, admin_session},
    errors::ACTION,
    foreign_keys::{Reference, parents_query},
    live::Live,
    save::{open_reader, reader_settings},
    sequences::{SavedSequences, positions},
    statements::{rows_by_number, values},
    writer::Rights,
};
use crate::{
    Postgres,
    connect::{Session, cluster_database, connect_admin_by_name, ident, sql},
};
use async_trait::async_trait;
use futures::TryStreamExt;
use mainstay_drivers::{
    Result,
    engine::Node,
    extract::{MissingRowsSpec, OpenTransaction, RowRestorer},
    progress::Progress,
};
use mainstay_engine_support::{
    tables::not_in_backup,
    undo::{
        LiveTables, Purpose, Row, SavedTable, cannot_undo,
        errors::{not_in_cluster, unsuitable_table},
        missing_rows::{Backup, Restore, RowFinder},
        pairing::{self, Pairing},
        parents::ParentComparison,
    },
};
use mainstay_model::{backup_contents::MissingRows, error::sanitize};
use std::pin::pin;

const READING: &str = "reading the backup";

/// Selects the columns of each unique key of a table, and each column with a row's time of creation.
const IDENTITIES: &str = r"
SELECT ARRAY(
    SELECT attname::text FROM pg_attribute WHERE attrelid = $1 AND attnum = ANY ((indkey::int2[])[0:indnkeyatts - 1])
)
FROM pg_index
WHERE indrelid = $1 AND indisunique AND indisvalid AND indpred IS NULL AND indexprs IS NULL
UNION ALL
SELECT ARRAY[attname::text]
FROM pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
WHERE attrelid = $1
    AND atttypid IN ('timestamp'::regtype, 'timestamptz'::regtype)
    AND (attname ~* '^created' OR pg_get_expr(adbin, adrelid) ~* '^(now\(|current_timestamp|localtimestamp|clock_timestamp)')";

/// Lists the tables that refer to the table `$1`, except those with one of the roots `$2`.
const OTHER_CHILDREN: &str = "
SELECT conrelid::regclass::text
FROM pg_constraint
WHERE confrelid = $1
    AND conparentid = 0
    AND coalesce(pg_partition_root(conrelid)::oid, conrelid) <> ALL ($2::oid[])";

fn database<'a>(node: &'a Node, spec: &'a MissingRowsSpec) -> &'a str {
    spec.database.as_deref().unwrap_or(cluster_database(node))
}

#[async_trait]
impl RowRestorer for Postgres {
    async fn check_tables(&self, target: &Node, spec: &MissingRowsSpec) -> Result<()> {
        read_named_tables(target, spec).await.map(drop).map_err(unsuitable_table)
    }

    async fn count_rows(
        &self,
        source: &Node,
        target: &Node,
        spec: &MissingRowsSpec,
        progress: &Progress,
    ) -> Result<MissingRows> {
        Ok(restore(source, target, spec, false, progress).await.map_err(unsuitable_table)?.0)
    }

    async fn insert_rows(
        &self,
        source: &Node,
        target: &Node,
        spec: &MissingRowsSpec,
        progress: &Progress,
    ) -> Result<(MissingRows, Box<dyn OpenTransaction>)> {
        let (rows, live) =
            restore(source, target, spec, true, progress).await.map_err(unsuitable_table)?;
        Ok((rows, Box::new(live.writer)))
    }

    async fn clean_up(&self, target: &Node, spec: &MissingRowsSpec) -> Result<()> {
        delegate::remove(target, database(target, spec), &spec.stage).await
    }
}

/// Refuses a table whose rows are not its own, in the cluster or in the backup.
async fn require_own_rows(admin: &Session, table: &Table) -> Result<()> {
    let reason = match table_kind(admin, table).await? {
        TableKind::Plain => return Ok(()),
        TableKind::Hypertable => "is a hypertable",
        TableKind::Inherited => "has other tables that inherit from it",
    };
    Err(cannot_undo(format!("table {} {reason}", sanitize(&table.full()))))
}

/// Reads the named tables, each once. Also returns the administrator's session in the cluster.
async fn read_named_tables(
    target: &Node,
    spec: &MissingRowsSpec,
) -> Result<(Session, Vec<Definition>)> {
    let cluster = connect_admin_by_name(target, database(target, spec)).await?;
    cluster.batch_execute(LOCK_TIMEOUT).await.map_err(sql(ACTION))?;
    let all_tables = list_tables(&cluster).await?;
    let mut tables: Vec<Definition> = vec![];
    for typed in &spec.tables {
        let table = find_table(typed, &all_tables).map_err(not_in_cluster)?;
        if tables.iter().all(|other| other.table.id != table.id) {
            require_own_rows(&cluster, table).await?;
            let definition = Definition::read(&cluster, table, Purpose::MissingRows).await?;
            definition.key_columns()?;
            definition.require_writable()?;
            Rights::read(&cluster, table.id).await?;
            tables.push(definition);
        }
    }
    Ok((cluster, tables))
}

async fn restore(
    source: &Node,
    target: &Node,
    spec: &MissingRowsSpec,
    inserts: bool,
    progress: &Progress,
) -> Result<(MissingRows, Live)> {
    let database = database(target, spec);
    let (cluster, definitions) = read_named_tables(target, spec).await?;
    let admin = admin_session(source, database).await?;
    let reader = open_reader(source, database).await?;
    reader.batch_execute(&reader_settings(&definitions)).await.map_err(sql(READING))?;
    let mut backup = BackupTables {
        originals: list_tables(&admin).await?,
        admin,
        reader,
        queries: vec![],
        parents: vec![],
        sequences: SavedSequences::new(),
    };
    let roots = Vec::from_iter(definitions.iter().map(|table| table.root));
    let mut tables = vec![];
    for definition in &definitions {
        let mut pairing = backup.add_table(database, definition).await?;
        let children = cluster.query_scalar(OTHER_CHILDREN, &[&definition.table.id, &roots]).await;
        let children: Vec<String> = children.map_err(sql(ACTION))?;
        pairing.note_children(children.into_iter());
        tables.push(pairing);
    }
    let saved = tables.iter().map(|pairing| pairing.saved.clone()).collect();
    let sequences = std::mem::take(&mut backup.sequences);
    let place = (database, spec.stage.as_str());
    let mut live = Live::connect(target, place, Purpose::MissingRows, saved, sequences).await?;
    let mut parents = vec![];
    for key in 0..live.foreign_keys().len() {
        parents.push(backup.add_parent(&cluster, live.reference(key)).await?);
    }
    let restore = Restore { source, spec, tables, parents, inserts, progress };
    Ok((restore.run(&mut live, &mut backup).await?, live))
}

/// The backup's parent table for a statement, and the condition that its row `l` has the values `m`.
struct Parent {
    rows: String,
    conditions: Vec<String>,
}

struct BackupTables {
    /// The administrator reads only catalogues.
    admin: Session,
    reader: Session,
    originals: Vec<Table>,
    /// The query for the rows of each named table.
    queries: Vec<String>,
    /// The parent of each foreign key, if the backup has it.
    parents: Vec<Option<Parent>>,
    sequences: SavedSequences,
}

impl BackupTables {
    async fn add_table(&mut self, database: &str, live: &Definition) -> Result<Pairing> {
        let name = live.table.full();
        let original = find_table(&name, &self.originals).map_err(not_in_backup)?;
        require_own_rows(&self.admin, original).await?;
        let former = read_columns(&self.admin, original.id).await?;
        let describe = |columns: &[Column]| {
            Vec::from_iter(columns.iter().map(|column| pairing::Column {
                name: column.name.clone(),
                kind: column.kind.clone(),
                // In a table that was created again, the numbers do not show a new name.
                number: (original.id == live.table.id).then_some(column.number),
                is_generated: column.is_generated,
                is_required: column.is_required,
            }))
        };
        let [new, old] = [describe(&live.columns), describe(&former)];
        let saved =
            SavedTable { database: database.into(), name: name.clone(), ..Default::default() };
        let mut pairing = Pairing::new(name.clone(), saved, live.key_columns()?, &new, &old)?;
        let value = |source: &Option<usize>| match source {
            Some(index) => printed(&ident(&former[*index].name)),
            None => "NULL::text".into(),
        };
        self.queries.push(format!(
            "SELECT {} FROM {}",
            Vec::from_iter(pairing.sources.iter().map(value)).join(", "),
            qualified(&original.schema, &original.name)
        ));
        for objects in large_object_notes(&self.admin, original.id).await? {
            pairing.notes.push(format!("{}: {objects} are not restored", sanitize(&name)));
        }
        for mut position in positions(&self.admin, original.id, &original.name).await? {
            let source = former.iter().position(|column| column.name == position.column);
            let index =
                pairing.sources.iter().position(|other| source.is_some() && *other == source);
            if let Some(index) = index {
                position.column.clone_from(&pairing.saved.columns[index]);
                self.sequences.entry(name.clone()).or_default().push(position);
            }
        }
        Ok(pairing)
    }

    async fn add_parent(
        &mut self,
        cluster: &Session,
        reference: &Reference,
    ) -> Result<Option<ParentComparison>> {
        let end = &reference.parent;
        // A table that was renamed has kept its OID.
        let original = find_table(&end.name, &self.originals)
            .ok()
            .or_else(|| self.originals.iter().find(|original| original.id == end.id));
        let former = match original {
            Some(original) => read_columns(&self.admin, original.id).await?,
            None => vec![],
        };
        let condition = |(index, name): (usize, &String)| {
            let kind = &former.iter().find(|column| column.name == *name)?.kind;
            Some(format!("l.{} = m.v{index}::{kind}", ident(name)))
        };
        let conditions: Option<Vec<String>> =
            end.columns.iter().enumerate().map(condition).collect();
        self.parents.push(original.zip(conditions).map(|(table, conditions)| Parent {
            rows: format!("{} {}", end.only(), qualified(&table.schema, &table.name)),
            conditions,
        }));
        let live = read_columns(cluster, end.id).await?;
        // No new row gets the UUID of another.
        if live.iter().any(|column| column.kind == "uuid" && end.columns.contains(&column.name)) {
            return Ok(None);
        }
        let identities: Vec<Vec<String>> =
            cluster.query_scalar(IDENTITIES, &[&end.id]).await.map_err(sql(ACTION))?;
        let [live, former] =
            [live, former].map(|all| Vec::from_iter(all.into_iter().map(|column| column.name)));
        Ok(Some(ParentComparison::new(&end.columns, &live, &former, &identities)))
    }
}

#[async_trait]
impl Backup for BackupTables {
    async fn read_rows(&mut self, table: usize, finder: &mut RowFinder<'_>) -> Result<()> {
        let rows = self.reader.query_raw(&self.queries[table], Vec::<String>::new()).await;
        let mut rows = pin!(rows.map_err(sql(READING))?);
        while let Some(row) = rows.try_next().await.map_err(sql(READING))? {
            finder.push(values(&row, 0)?).await?;
        }
        Ok(())
    }

    async fn read_parents(
        &mut self,
        key: usize,
        columns: &[String],
        values: &[&Row],
    ) -> Result<Vec<Option<Row>>> {
        let Some(Parent { rows, conditions }) = &self.parents[key] else {
            return Ok(vec![None; values.len()]);
        };
        let statement = parents_query(rows, conditions, columns, "");
        let found = statement.run(&self.reader, &[values]).await?;
        rows_by_number(&found.map_err(sql(READING))?, values.len())
    }
}
