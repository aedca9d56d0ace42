//! The definitions on which the statements about the live tables rely.

use super::{
    definition::read_all,
    errors::ACTION,
    foreign_keys::{self, Reference},
    statements::LiveTable,
    writer::Rights,
};
use crate::{
    cells::Cells,
    connect::{Session, sql},
};
use mainstay_drivers::Result;
use mainstay_engine_support::undo::{Purpose, SavedTable};
use std::collections::{BTreeMap, btree_map::Entry};

#[derive(PartialEq)]
pub(super) struct Schema {
    pub tables: Vec<LiveTable>,
    pub references: Vec<Reference>,
    /// The rights for each of the tables and for those that foreign keys link, by their OIDs.
    pub rights: BTreeMap<u32, Rights>,
}

impl Schema {
    pub async fn read(admin: &Session, saved: &[SavedTable], purpose: Purpose) -> Result<Schema> {
        const INITIAL_VALUES: &str = "
            SELECT DISTINCT attname::text, array_to_string(attmissingval, '')
            FROM pg_attribute
            WHERE attrelid = ANY ($1) AND atthasmissing
            ORDER BY 1, 2";
        const KNOWN_TYPES: &str =
            "SELECT name FROM unnest($1::text[]) name WHERE to_regtype(name) IS NOT NULL";
        let names = Vec::from_iter(saved.iter().map(|table| table.name.as_str()));
        let definitions = read_all(admin, &names, purpose).await?;
        let mut tables = vec![];
        for (definition, saved) in definitions.into_iter().zip(saved) {
            let mut table = LiveTable::new(definition, saved, purpose)?;
            if purpose == Purpose::MissingRows {
                let known = admin.query_scalar(KNOWN_TYPES, &[&saved.types]).await;
                table.known_types = known.map_err(sql(ACTION))?;
            } else if table.added_columns().next().is_some() {
                let rows = admin.query(INITIAL_VALUES, &[&table.definition.tree]).await;
                for row in rows.map_err(sql(ACTION))? {
                    table.initial_values.insert(row.cell(0)?, row.cell(1)?);
                }
            }
            tables.push(table);
        }
        let mut references = foreign_keys::read(admin, &tables).await?;
        // An insert breaks no foreign key of another table.
        let is_child = |key: &Reference| tables.iter().any(|t| t.definition.overlaps(key.child.id));
        references.retain(|key| purpose == Purpose::Undo || is_child(key));
        let mut oids = Vec::from_iter(tables.iter().map(|table| table.definition.table.id));
        oids.extend(references.iter().flat_map(|key| [key.child.id, key.parent.id]));
        let mut rights = BTreeMap::new();
        for oid in oids {
            if let Entry::Vacant(entry) = rights.entry(oid) {
                entry.insert(Rights::read(admin, oid).await?);
            }
        }
        Ok(Schema { tables, references, rights })
    }
}
