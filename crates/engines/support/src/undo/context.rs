//! What all attempts of one undo share.

use super::{
    difference::SavedTable,
    live::ForeignKey,
    rows::{Row, select},
    rule::Reason,
};
use mainstay_drivers::progress::Progress;
use std::{
    collections::HashSet,
    hash::{BuildHasher, RandomState},
    path::Path,
};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Mode {
    Count,
    Revert,
    /// It inserts missing rows. The live values may have other types, and are not read.
    Add,
}

pub(super) struct Context<'a> {
    pub tables: Vec<SavedTable>,
    /// The [`SavedTable::stamps`] and the [`SavedTable::content`] of each table.
    pub stamps: Vec<Vec<usize>>,
    content: Vec<Vec<usize>>,
    pub keys: Vec<ForeignKey>,
    pub mode: Mode,
    pub dir: &'a Path,
    pub progress: &'a Progress,
    hasher: RandomState,
}

impl<'a> Context<'a> {
    pub fn new(
        tables: Vec<SavedTable>,
        keys: Vec<ForeignKey>,
        mode: Mode,
        dir: &'a Path,
        progress: &'a Progress,
    ) -> Context<'a> {
        let stamps = tables.iter().map(SavedTable::stamps).collect();
        let content = tables.iter().map(SavedTable::content).collect();
        Context { tables, stamps, content, keys, mode, dir, progress, hasher: RandomState::new() }
    }

    pub fn content_hash(&self, table: usize, row: &Row) -> u64 {
        self.hasher.hash_one((table, select(row, &self.content[table])))
    }

    pub fn key_hash(&self, table: usize, row: &Row) -> u64 {
        self.hasher.hash_one((table, select(row, &self.tables[table].key)))
    }
}

/// The rows that earlier attempts keep from being reverted. It takes two bytes for each saved row.
#[derive(Default)]
pub(super) struct Excluded {
    reasons: Vec<Reason>,
    /// The index of each row's reason plus 1, by the row's number.
    rows: Vec<u16>,
    /// The content of the deleted rows that do not come back. Nothing tells the rows with the same
    /// content apart, so all of them keep their new keys.
    pub lost: HashSet<u64>,
}

impl Excluded {
    pub fn get(&self, number: usize) -> Option<&Reason> {
        self.reasons.get(usize::from(*self.rows.get(number)?).checked_sub(1)?)
    }

    pub fn add(&mut self, number: usize, reason: Reason) {
        let index = self.reasons.iter().position(|known| *known == reason).unwrap_or_else(|| {
            self.reasons.push(reason);
            self.reasons.len() - 1
        });
        self.rows.resize(self.rows.len().max(number + 1), 0);
        self.rows[number] = index as u16 + 1;
    }
}
