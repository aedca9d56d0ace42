//! Saves the rows that differ between the instances before and after a change.

use super::{
    definition::{Definition, TableName, is_same_column},
    foreign_keys::{self, Constraint},
    values::Field,
};
use crate::{
    connect::{Session, admin_session},
    extract::{
        backup_session,
        rows::{backup_read_error, column_value, select_query},
    },
};
use futures::TryStreamExt;
use mainstay_drivers::{Result, engine::Node, progress::Progress};
use mainstay_engine_support::undo::{RowFile, RowSaver, SavedTable, States};
use mainstay_model::{
    Error, ErrorCode,
    change::{Change, EffectKind},
    error::sanitize,
};
use std::{
    borrow::Cow,
    hash::{BuildHasher, RandomState},
    path::Path,
};

type Values<'a> = [Option<Cow<'a, [u8]>>];

/// Returns the tables whose rows the change has written or removed, according to the log.
pub(super) fn logged_writes(change: &Change) -> Vec<(TableName, EffectKind)> {
    use EffectKind::{Deleted, Emptied, Inserted, Updated};
    let writes = change.effects.iter().filter_map(|effect| {
        let kind = [Inserted, Updated, Deleted, Emptied].into_iter().find(|k| effect.kind == *k)?;
        Some((effect.database.clone().zip(effect.table.clone())?, kind))
    });
    writes.collect()
}

pub(super) async fn save_rows(
    before: &Node,
    after: &Node,
    change: &Change,
    dir: &Path,
    progress: &Progress,
) -> Result<()> {
    let (mut before, mut after) = tokio::try_join!(open_session(before), open_session(after))?;
    let constraints = foreign_keys::read_all(&mut before).await?;
    let writes = logged_writes(change);
    let mut saver = RowSaver::new(dir, States::AllRows);
    for name in foreign_keys::reached_tables(&constraints, writes.clone()) {
        progress.start_phase(&format!("comparing the rows of {}", sanitize(&name.1)));
        let table = Definition::read(&mut before, &name).await?;
        if Definition::read(&mut after, &name).await? != table {
            return Err(table.refusal("got another definition in the change"));
        }
        let source = Source { fields: saved_fields(&table, &constraints), table: &table, progress };
        let key = match table.require_key() {
            Ok(key) => key,
            Err(refusal) if writes.iter().any(|(written, _)| *written == name) => {
                return Err(refusal);
            }
            // It does not matter unless a cascade has really changed the table.
            Err(refusal) if source.differs(&mut before, &mut after).await? => return Err(refusal),
            Err(_) => continue,
        };
        let [mut old, mut new] = saver.begin_table()?;
        tokio::try_join!(source.save(&mut before, &mut old), source.save(&mut after, &mut new))?;
        let columns = Vec::from_iter(source.fields.iter().map(|field| field.column.name.clone()));
        let index = |name: &String| columns.iter().position(|column| is_same_column(column, name));
        let key = key.columns.iter().map(index).collect::<Option<_>>();
        let key = key.ok_or_else(|| table.refusal("has a key with a hidden column"))?;
        let types = source.fields.iter().map(|field| field.column.definition()).collect();
        let (database, name) = name;
        let saved = SavedTable { database, name, columns, types, key, ..SavedTable::default() };
        saver.end_table(saved, [old, new], &change.effects).await?;
    }
    saver.finish()
}

pub(super) async fn open_session(instance: &Node) -> Result<Session> {
    // The limit applies to the results of functions too, in the sessions that begin afterwards.
    let raise = "SET GLOBAL max_allowed_packet = 1073741824";
    admin_session(instance).await?.run("preparing the comparison", raise).await?;
    backup_session(instance).await
}

/// A generated column follows the others, so it is saved only if a key needs its values.
fn saved_fields(table: &Definition, constraints: &[Constraint]) -> Vec<Field> {
    let ends = constraints.iter().flat_map(|constraint| [&constraint.child, &constraint.parent]);
    let mut needed =
        Vec::from_iter(ends.filter(|e| e.table == table.name).flat_map(|e| &e.columns));
    needed.extend(table.require_key().into_iter().flat_map(|key| &key.columns));
    let saved = table.columns.iter().filter(|column| {
        !column.is_generated || needed.iter().any(|name| is_same_column(name, &column.name))
    });
    saved.map(Field::new).collect()
}

/// A table of both instances.
struct Source<'a> {
    table: &'a Definition,
    fields: Vec<Field>,
    progress: &'a Progress,
}

impl Source<'_> {
    async fn read(
        &self,
        session: &mut Session,
        mut visit: impl FnMut(&Values<'_>) -> Result<()>,
    ) -> Result<()> {
        let from = format!("{} l", self.table.quoted_name());
        let query = select_query(self.fields.iter().map(Field::select), &from);
        let mut rows = session.stream(query).map_err(backup_read_error)?;
        while let Some(row) = rows.try_next().await.map_err(backup_read_error)? {
            if self.progress.is_cancelled() {
                return Err(Error::conflict(ErrorCode::Cancelled, "the comparison was cancelled"));
            }
            let mut values = Vec::with_capacity(self.fields.len());
            for (index, field) in self.fields.iter().enumerate() {
                values.push(column_value(&row, index).map(|value| field.saved(value)).transpose()?);
            }
            visit(&values)?;
        }
        Ok(())
    }

    async fn save(&self, session: &mut Session, file: &mut RowFile) -> Result<()> {
        self.read(session, |values| file.push(values.iter().map(Option::as_deref))).await
    }

    /// Compares the sums of the rows' hashes, which needs no key.
    async fn differs(&self, before: &mut Session, after: &mut Session) -> Result<bool> {
        let hasher = RandomState::new();
        let (old, new) = tokio::try_join!(self.sum(before, &hasher), self.sum(after, &hasher))?;
        Ok(old != new)
    }

    async fn sum(&self, session: &mut Session, hasher: &RandomState) -> Result<u128> {
        let mut sum = 0;
        self.read(session, |values| {
            sum += u128::from(hasher.hash_one(values));
            Ok(())
        })
        .await?;
        Ok(sum)
    }
}
