//! Temporary tables that hold one batch of saved rows. A join with one compares values as the live
//! columns do, and by their indexes. Temporary tables are not in the binary log.
//!
//! In queries, `m` is a staged row, and `m.n` its index in the batch.

use super::values::Field;
use crate::{
    connect::{LOCK_WAIT_TIMEOUT, Session, ident, server_error, sql_error},
    extract::qualified_name,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::undo::{Row, errors::busy};
use mainstay_model::{Error, ErrorCode};
use sqlx::Row as _;
use sqlx_mysql::MySqlRow;

pub(super) const ACTION: &str = "restoring the rows";
const STATEMENT_BYTES: usize = 1 << 20;

/// A session of the cluster's user on the primary, or one in the instance of a backup.
pub(super) struct Cluster {
    pub session: Session,
    node_name: String,
    max_packet_bytes: usize,
}

impl Cluster {
    pub async fn new(mut session: Session, node: &Node) -> Result<Cluster> {
        let max_packet_bytes = session.scalar(ACTION, "SELECT @@max_allowed_packet").await?;
        let max_packet_bytes = max_packet_bytes.parse().map_err(Error::internal)?;
        Ok(Cluster { session, node_name: node.plan.name.clone(), max_packet_bytes })
    }

    pub fn error(&self, e: &sqlx::Error) -> Error {
        const DEADLOCK: u16 = 1213;
        match server_error(e) {
            Some((LOCK_WAIT_TIMEOUT | DEADLOCK, _)) => busy("another transaction locks the rows"),
            _ => sql_error(&self.node_name, ACTION, e),
        }
    }

    pub async fn query(&mut self, statement: &str) -> Result<Vec<MySqlRow>> {
        let rows = self.session.try_rows(statement).await;
        rows.map_err(|e| self.error(&e))
    }
}

/// Returns the `m.n` with which a row of a query begins, for a batch of `count` rows.
pub(super) fn batch_index(row: &MySqlRow, count: usize) -> Result<usize> {
    let text = row.try_get_unchecked::<&str, _>(0).map_err(Error::internal)?;
    let index = text.parse().ok().filter(|index| *index < count);
    index.ok_or_else(|| Error::internal("a row is not of the current batch"))
}

pub(super) struct Stage {
    /// The quoted name.
    pub name: String,
    pub fields: Vec<Field>,
}

impl Stage {
    /// It must not be called in a transaction, which could then not be rolled back unlogged.
    pub async fn create(
        cluster: &mut Cluster,
        (database, name): (&str, &str),
        fields: Vec<Field>,
        is_wide: bool,
    ) -> Result<Stage> {
        let name = qualified_name(database, name);
        let mut columns = String::new();
        for (index, field) in fields.iter().enumerate() {
            columns += &format!(", c{index} {} NULL", field.stage_type(is_wide));
        }
        let create =
            format!("CREATE TEMPORARY TABLE {name} (n int PRIMARY KEY{columns}) ENGINE = InnoDB");
        cluster.query(&create).await?;
        Ok(Stage { name, fields })
    }

    /// Returns the condition that the row `l` has the values of `m`. Each pair is the index of a
    /// staged column, and the name of a live one.
    pub fn matches<'a>(&self, pairs: impl Iterator<Item = (usize, &'a String)>) -> String {
        let equal = |(index, name): (usize, &String)| {
            let staged = format!("m.c{index}");
            let live = self.fields[index].converted_to.as_ref();
            let value = live.map(|column| column.comparable(&staged));
            format!("l.{} = {}", ident(name), value.unwrap_or(staged))
        };
        Vec::from_iter(pairs.map(equal)).join(" AND ")
    }

    /// Replaces the staged rows. Only the `columns` with these indexes get values.
    pub async fn fill(
        &self,
        cluster: &mut Cluster,
        columns: &[usize],
        rows: &[&Row],
    ) -> Result<()> {
        // `TRUNCATE` would commit.
        cluster.query(&format!("DELETE FROM {}", self.name)).await?;
        let names = String::from_iter(columns.iter().map(|index| format!(", c{index}")));
        let prefix = format!("INSERT INTO {} (n{names}) VALUES ", self.name);
        let limit = STATEMENT_BYTES.min(cluster.max_packet_bytes / 2);
        let mut tuples = String::new();
        for (number, row) in rows.iter().enumerate() {
            let tuple = self.tuple(number, columns, row);
            if !tuples.is_empty() && tuples.len() + tuple.len() > limit {
                insert(cluster, &prefix, &std::mem::take(&mut tuples)).await?;
            }
            tuples += if tuples.is_empty() { "" } else { ", " };
            tuples += &tuple;
        }
        if tuples.is_empty() { Ok(()) } else { insert(cluster, &prefix, &tuples).await }
    }

    fn tuple(&self, number: usize, columns: &[usize], row: &Row) -> String {
        let mut tuple = format!("({number}");
        for &index in columns {
            tuple += ", ";
            match &row[index] {
                Some(value) => tuple += &self.fields[index].literal(value),
                None => tuple += "NULL",
            }
        }
        tuple + ")"
    }
}

async fn insert(cluster: &mut Cluster, prefix: &str, tuples: &str) -> Result<()> {
    let statement = format!("{prefix}{tuples}");
    // The server would close the connection without an explanation.
    if statement.len() >= cluster.max_packet_bytes {
        let message = format!(
            "a row needs a statement of {} MB, and {} takes {} MB; increase max_allowed_packet until the rows are back",
            (statement.len() >> 20) + 1,
            cluster.node_name,
            cluster.max_packet_bytes >> 20
        );
        return Err(Error::conflict(ErrorCode::RowTooLarge, message));
    }
    cluster.query(&statement).await.map(drop)
}
