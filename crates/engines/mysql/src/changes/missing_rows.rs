//! Implements `RowRestorer`: it finds the named tables on both sides, and reads those of the backup.

use super::{
    columns::{Column, PRIMARY, read_columns, read_identities},
    definition::{Definition, Statement},
    live::Live,
    references::Reference,
    save::open_session,
    stage::Cluster,
    triggers,
    values::Field,
};
use crate::{
    MariaDb,
    connect::Session,
    extract::{
        cluster_session, find_table, list_tables, new_table,
        rows::{backup_read_error, column_value, select_query},
    },
    names::USER,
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
        Purpose, Row, SavedTable,
        errors::{not_in_cluster, unsuitable_table},
        missing_rows::{Backup, Restore, RowFinder},
        pairing::{self, Pairing},
        parents::ParentComparison,
        unique_key_note,
    },
};
use mainstay_model::{backup_contents::MissingRows, error::sanitize};

#[async_trait]
impl RowRestorer for MariaDb {
    async fn check_tables(&self, target: &Node, spec: &MissingRowsSpec) -> Result<()> {
        let mut session = cluster_session(target).await?;
        read_named_tables(&mut session, target, spec).await.map(drop).map_err(unsuitable_table)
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
        Ok((rows, Box::new(live)))
    }
}

/// Reads the named tables, each once.
async fn read_named_tables(
    session: &mut Session,
    target: &Node,
    spec: &MissingRowsSpec,
) -> Result<Vec<Definition>> {
    let own = target.plan.accounts.user.database.as_deref();
    let database = spec.database.as_deref().or(own).unwrap_or(USER);
    let all_tables = list_tables(session, spec.database.as_deref()).await?;
    let mut tables: Vec<Definition> = vec![];
    for typed in &spec.tables {
        let table = find_table(typed, &all_tables, database).map_err(not_in_cluster)?;
        let name = (table.schema.clone(), table.name.clone());
        if tables.iter().all(|other| other.name != name) {
            let definition = Definition::read(session, &name).await?;
            definition.key_for_inserts()?;
            tables.push(definition);
        }
    }
    Ok(tables)
}

async fn restore(
    source: &Node,
    target: &Node,
    spec: &MissingRowsSpec,
    inserts: bool,
    progress: &Progress,
) -> Result<(MissingRows, Live)> {
    let mut live = Live::connect(target, &spec.stage).await?;
    live.lock().await?;
    let definitions = read_named_tables(&mut live.cluster.session, target, spec).await?;
    let named = Vec::from_iter(definitions.iter().map(|table| table.name.clone()));
    let instance = Cluster::new(open_session(source).await?, source).await?;
    let mut backup = BackupTables { instance, tables: vec![], references: vec![] };
    let mut tables = vec![];
    for definition in definitions {
        let (pairing, fields) = backup.add_table(&definition).await?;
        live.add_table(definition, &pairing.saved, fields).await?;
        tables.push(pairing);
    }
    live.open_references(Purpose::MissingRows).await?;
    for (pairing, name) in tables.iter_mut().zip(&named) {
        let keys = live.constraints.iter().filter(|key| key.parent.table == *name);
        let children = keys.map(|key| &key.child.table).filter(|child| !named.contains(child));
        pairing.note_children(children.map(|(database, table)| format!("{database}.{table}")));
    }
    let mut parents = vec![];
    for (_, reference) in &live.references {
        parents.push(backup.add_parent(&mut live.cluster.session, reference, &spec.stage).await?);
    }
    let restore = Restore { source, spec, tables, parents, inserts, progress };
    Ok((restore.run(&mut live, &mut backup).await?, live))
}

struct BackupTables {
    instance: Cluster,
    /// The quoted name of each named table, and the source of each saved column.
    tables: Vec<(String, Vec<Option<Field>>)>,
    references: Vec<Reference>,
}

impl BackupTables {
    /// Also returns the saved columns, as the live table gets them.
    async fn add_table(&mut self, live: &Definition) -> Result<(Pairing, Vec<Field>)> {
        let (database, name) = live.name.clone();
        let table = new_table(&database, &name);
        let originals = list_tables(&mut self.instance.session, Some(&database)).await?;
        find_table(&table.full(), &originals, &database).map_err(not_in_backup)?;
        let former = read_columns(&mut self.instance.session, &table).await?;
        let describe = |columns: &[Column]| {
            Vec::from_iter(columns.iter().map(|column| pairing::Column {
                // The server ignores the case of a column's name.
                name: live.column(&column.name).unwrap_or(column).name.clone(),
                kind: column.kind.clone(),
                number: None,
                is_generated: column.is_generated,
                is_required: column.is_required,
            }))
        };
        let [new, old] = [describe(&live.columns), describe(&former)];
        let key = live.key_for_inserts()?;
        let saved = SavedTable { database, name, ..SavedTable::default() };
        let mut pairing = Pairing::new(table.full(), saved, &key.columns, &new, &old)?;
        let sources = Vec::from_iter(pairing.sources.iter().map(|at| at.map(|at| &former[at])));
        let fields = live.columns.iter().zip(&sources).map(|(new, old)| Field::restored(new, *old));
        let fields = Vec::from_iter(fields);
        let sources = sources.into_iter().map(|column| column.map(Field::new)).collect();
        self.tables.push((live.quoted_name(), sources));
        if key.name != PRIMARY {
            pairing.notes.push(unique_key_note(&table.full(), &key.name));
        }
        let fired = live.triggers(Statement::Insert);
        pairing.notes.extend((!fired.is_empty()).then(|| {
            format!(
                "the triggers of {} fire, and no row is added if one of them changes any data ({})",
                sanitize(&table.full()),
                triggers::names(fired)
            )
        }));
        Ok((pairing, fields))
    }

    async fn add_parent(
        &mut self,
        cluster: &mut Session,
        live: &Reference,
        stage: &str,
    ) -> Result<Option<ParentComparison>> {
        let constraint = &live.constraint;
        let name = format!("{stage}_key_{}", self.references.len());
        let stage = (constraint.child.table.0.as_str(), name.as_str());
        let fields = live.stage.fields.iter().map(|field| Field::new(&field.column)).collect();
        let former = Reference::open(&mut self.instance, constraint.clone(), stage, fields).await?;
        let key = Vec::from_iter(constraint.parent.columns.iter().map(|name| name.to_lowercase()));
        let [new, old] = [&live.parent_columns, &former.parent_columns]
            .map(|all| Vec::from_iter(all.iter().map(|column| column.name.to_lowercase())));
        self.references.push(former);
        // No new row gets the UUID of another.
        let is_uuid = |c: &Column| c.kind == "uuid" && key.contains(&c.name.to_lowercase());
        if live.parent_columns.iter().any(is_uuid) {
            return Ok(None);
        }
        let (database, table) = &constraint.parent.table;
        let identities = read_identities(cluster, &new_table(database, table)).await?;
        Ok(Some(ParentComparison::new(&key, &new, &old, &identities)))
    }
}

#[async_trait]
impl Backup for BackupTables {
    async fn read_rows(&mut self, table: usize, finder: &mut RowFinder<'_>) -> Result<()> {
        let (name, sources) = &self.tables[table];
        let selected =
            sources.iter().map(|field| field.as_ref().map_or("NULL".into(), Field::select));
        let query = select_query(selected, &format!("{name} l"));
        let mut rows = self.instance.session.stream(query).map_err(backup_read_error)?;
        while let Some(row) = rows.try_next().await.map_err(backup_read_error)? {
            let mut values = Vec::with_capacity(sources.len());
            for (index, field) in sources.iter().enumerate() {
                values.push(match (field, column_value(&row, index)) {
                    (Some(field), Some(value)) => Some(field.saved(value)?.into_owned()),
                    _ => None,
                });
            }
            finder.push(values).await?;
        }
        Ok(())
    }

    async fn read_parents(
        &mut self,
        key: usize,
        columns: &[String],
        values: &[&Row],
    ) -> Result<Vec<Option<Row>>> {
        self.references[key].read_parents(&mut self.instance, columns, values, false).await
    }
}
