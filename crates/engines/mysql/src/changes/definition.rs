//! Reads what an undo has to know about a table, and says why it cannot revert its rows.

use super::{
    columns::{Column, Key, read_columns, read_row_key, read_rows},
    triggers::{self, Trigger},
};
use crate::{
    connect::Session,
    extract::{new_table, qualified_name},
};
use mainstay_drivers::Result;
use mainstay_engine_support::undo::{SavedTable, cannot_undo};
use mainstay_model::{Error, error::sanitize};

/// A database, and a table in it.
pub(super) type TableName = (String, String);

/// The statements that fire triggers.
#[derive(Clone, Copy)]
pub(super) enum Statement {
    Insert,
    Update,
    Delete,
}

#[derive(PartialEq)]
pub(super) struct Definition {
    pub name: TableName,
    pub columns: Vec<Column>,
    key: Option<Key>,
    /// The storage engine, if it has no transactions.
    unsafe_engine: Option<String>,
    is_versioned: bool,
    /// The triggers of each [`Statement`].
    triggers: [Vec<Trigger>; 3],
}

/// The names of columns are the same in any case.
pub(super) fn is_same_column(one: &str, other: &str) -> bool {
    one.to_lowercase() == other.to_lowercase()
}

impl Definition {
    pub async fn read(session: &mut Session, name: &TableName) -> Result<Definition> {
        const KIND: &str = "
            SELECT t.TABLE_TYPE, t.ENGINE, e.TRANSACTIONS
            FROM information_schema.TABLES t LEFT JOIN information_schema.ENGINES e ON e.ENGINE = t.ENGINE
            WHERE {scope} AND t.TABLE_TYPE IN ('BASE TABLE', 'SYSTEM VERSIONED')";
        let table = new_table(&name.0, &name.1);
        let Some([kind, engine, has_transactions]) = read_rows(session, &table, KIND).await?.pop()
        else {
            return Err(cannot_undo(format!(
                "there is no table {} any more",
                sanitize(&table.full())
            )));
        };
        Ok(Definition {
            name: name.clone(),
            columns: read_columns(session, &table).await?,
            key: read_row_key(session, &table).await?,
            unsafe_engine: (has_transactions != "YES").then_some(engine),
            is_versioned: kind == "SYSTEM VERSIONED",
            triggers: [
                triggers::read(session, &table, "INSERT").await?,
                triggers::read(session, &table, "UPDATE").await?,
                triggers::read(session, &table, "DELETE").await?,
            ],
        })
    }

    pub fn quoted_name(&self) -> String {
        qualified_name(&self.name.0, &self.name.1)
    }

    /// Returns the error for a `reason` that continues the table's name.
    pub fn refusal(&self, reason: &str) -> Error {
        cannot_undo(format!("table {} {reason}", sanitize(&self.name.1)))
    }

    /// Returns the key by which rows are compared, or fails if the rows cannot be reverted.
    pub fn require_key(&self) -> Result<&Key> {
        if self.is_versioned {
            return Err(self.refusal("is system-versioned, and its history cannot be reverted"));
        }
        self.key_for_inserts()
    }

    /// Returns that key, or fails if rows cannot even be added.
    pub fn key_for_inserts(&self) -> Result<&Key> {
        if let Some(engine) = &self.unsafe_engine {
            return Err(self.refusal(&format!(
                "has the storage engine {engine} without transactions, so a failure would leave some of the rows"
            )));
        }
        let no_key = || self.refusal("has no primary key, and no unique key of NOT NULL columns");
        self.key.as_ref().ok_or_else(no_key)
    }

    /// Returns the saved columns. Fails unless the table still has them, and its key.
    pub fn require_unchanged(&self, saved: &SavedTable) -> Result<Vec<&Column>> {
        let mut columns = vec![];
        for (name, kind) in saved.columns.iter().zip(&saved.types) {
            let shown = sanitize(name);
            let gone = || self.refusal(&format!("has no column {shown} any more"));
            let column = self.column(name).ok_or_else(gone)?;
            if column.definition() != *kind {
                return Err(self.refusal(&format!("has another type in column {shown} now")));
            }
            columns.push(column);
        }
        let key = self.require_key()?;
        let is_in_key =
            |i: &usize| key.columns.iter().any(|c| is_same_column(c, &saved.columns[*i]));
        if key.columns.len() != saved.key.len() || !saved.key.iter().all(is_in_key) {
            return Err(self.refusal("has another key now"));
        }
        Ok(columns)
    }

    pub fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| is_same_column(&column.name, name))
    }

    pub fn triggers(&self, statement: Statement) -> &[Trigger] {
        &self.triggers[statement as usize]
    }

    /// Fails if the text of a trigger shows that the statement would make it write.
    pub fn check_triggers(&self, statement: Statement) -> Result<()> {
        match self.triggers(statement).iter().find(|trigger| trigger.may_write()) {
            Some(trigger) => Err(self.trigger_refusal("write rows", std::slice::from_ref(trigger))),
            None => Ok(()),
        }
    }

    /// Returns the error for triggers of which one would do the `deed`.
    pub fn trigger_refusal(&self, deed: &str, triggers: &[Trigger]) -> Error {
        self.refusal(&format!("has a trigger that would {deed}, so {}", triggers::advice(triggers)))
    }
}
