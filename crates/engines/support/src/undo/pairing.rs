//! Pairs the columns of a live table with those that it has in a backup.

use super::{
    difference::SavedTable,
    errors::{BY_HAND, cannot_undo},
};
use mainstay_drivers::Result;
use mainstay_model::error::sanitize;

pub struct Column {
    pub name: String,
    pub kind: String,
    /// A number that the column keeps when it is renamed, if both tables have such numbers in common.
    pub number: Option<i16>,
    pub is_generated: bool,
    /// Whether an insert must give it a value.
    pub is_required: bool,
}

pub struct Pairing {
    /// The name for messages.
    pub(super) name: String,
    /// It has all live columns, with the types that their values have in the backup.
    pub saved: SavedTable,
    /// For each of them, the index of the backup's column with its values. Otherwise NULL is saved.
    pub sources: Vec<Option<usize>>,
    /// Both have one sentence each, and matter only if rows are missing.
    pub notes: Vec<String>,
    pub(super) problems: Vec<String>,
}

impl Pairing {
    /// `saved` has only the table's names, and `key` has those of the columns of the live key.
    pub fn new(
        name: String,
        mut saved: SavedTable,
        key: &[String],
        live: &[Column],
        former: &[Column],
    ) -> Result<Pairing> {
        let table = sanitize(&name);
        let mut dropped = Vec::from_iter(former.iter().enumerate());
        let mut added = vec![];
        let mut sources = vec![];
        let mut notes = vec![];
        let mut problems = vec![];
        for (index, column) in live.iter().enumerate() {
            let is_renamed = |old: &Column| {
                old.number.is_some()
                    && old.number == column.number
                    && live.iter().all(|other| other.name != old.name)
            };
            let by_name = dropped.iter().position(|(_, old)| old.name == column.name);
            let found = by_name.or_else(|| dropped.iter().position(|(_, old)| is_renamed(old)));
            let source = found.map(|at| dropped.remove(at));
            let source = source.filter(|(_, old)| !column.is_generated || old.kind == column.kind);
            let shown = format!("column {} of {table}", sanitize(&column.name));
            match source {
                None if key.contains(&column.name) => {
                    return Err(cannot_undo(format!(
                        "the backup has no values for the key {shown}"
                    )));
                }
                _ if column.is_generated => saved.computed.push(index),
                None => {
                    saved.computed.push(index);
                    added.push(column);
                    let absent = format!("{shown} is not in the backup");
                    notes.push(format!("{absent}, and gets its default"));
                    let required = || format!("{absent} and is NOT NULL, so give it a default");
                    problems.extend(column.is_required.then(required));
                }
                Some((_, old)) if old.kind != column.kind => {
                    let [old, new] = [&old.kind, &column.kind].map(|kind| sanitize(kind));
                    notes.push(format!("{shown} is converted from {old} to {new}"));
                }
                Some(_) => {}
            }
            saved.key.extend(key.contains(&column.name).then_some(index));
            saved.columns.push(column.name.clone());
            saved.types.push(source.map_or(column, |(_, old)| old).kind.clone());
            sources.push(source.map(|(at, _)| at));
        }
        for (_, old) in dropped.into_iter().filter(|(_, old)| !old.is_generated) {
            let column = sanitize(&old.name);
            notes.push(format!(
                "{table} has no column {column} any more, so the values of that column are not restored"
            ));
            let successor = added.iter().find(|new| old.number.is_none() && new.kind == old.kind);
            problems.extend(successor.map(|new| format!(
                "column {column} of {table} may have been renamed to {}, and would lose its values, so rename it back until the rows are restored, or {BY_HAND}",
                sanitize(&new.name)
            )));
        }
        Ok(Pairing { name, saved, sources, notes, problems })
    }

    /// Notes the tables that refer to this one, and were not named.
    pub fn note_children(&mut self, children: impl Iterator<Item = String>) {
        let children = std::collections::BTreeSet::from_iter(children.map(|name| sanitize(&name)));
        self.notes.extend((!children.is_empty()).then(|| {
            format!(
                "these tables refer to {} and may have lost rows too, but were not named: {}",
                sanitize(&self.name),
                Vec::from_iter(children.iter().map(String::as_str)).join(", ")
            )
        }));
    }
}
