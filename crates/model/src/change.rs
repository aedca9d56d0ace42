//! A *change* is one committed transaction, or one destructive command of a key-value engine, as
//! the WAL archive shows it. It has names and counts, and never the values of rows.

use crate::{ClusterId, OperationId, Time, open_enum::OpenEnum, text::pluralize};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The start of a change's ID.
pub const ID_PREFIX: &str = "ch_";
/// A change that updates or deletes this many rows is notable.
const MANY_ROWS: u64 = 100;
/// So is one that updates or deletes at least this many rows, and one in so many of a table.
const LARGE_SHARES: [(u64, u64); 2] = [(10, 10), (3, 2)];

/// What a change did to a table or database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum EffectKind {
    Dropped,
    Emptied,
    Deleted,
    Updated,
    Inserted,
    Created,
    /// Any other change of a table's definition, such as a new name or column.
    Altered,
}

/// One thing that a change did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Effect {
    #[schema(value_type = EffectKind)]
    pub kind: OpenEnum<EffectKind>,
    /// Name or number of the database. `null` stands for all databases.
    pub database: Option<String>,
    /// Name of the table, with its schema if the engine has schemas. Absent if the effect is about
    /// a whole database, or about keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    /// Name of the column, if only a column was dropped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub column: Option<String>,
    /// Number of rows or keys that were inserted, updated or deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rows: Option<u64>,
    /// Estimate of the rows or keys that the table or database had before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub estimated_total: Option<u64>,
    /// Number of the shard, if the cluster has shards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard: Option<u32>,
}

impl Effect {
    pub fn new(kind: EffectKind, database: Option<String>, table: Option<String>) -> Effect {
        let kind = kind.into();
        Effect {
            kind,
            database,
            table,
            column: None,
            rows: None,
            estimated_total: None,
            shard: None,
        }
    }

    /// The rows whose earlier values are gone.
    fn overwritten_rows(&self) -> u64 {
        let overwrites = self.kind == EffectKind::Updated || self.kind == EffectKind::Deleted;
        self.rows.filter(|_| overwrites).unwrap_or(0)
    }

    fn removes_all(&self) -> bool {
        self.kind == EffectKind::Dropped || self.kind == EffectKind::Emptied
    }

    /// Whether a user who typed this name means the effect's table. The schema and the database
    /// may be left out.
    pub fn is_about(&self, typed: &str) -> bool {
        let Some((database, table)) = self.database.as_ref().zip(self.table.as_ref()) else {
            return false;
        };
        let full = format!(".{database}.{table}").to_lowercase();
        full.ends_with(&format!(".{}", typed.replace(['"', '`'], "").to_lowercase()))
    }

    /// Names what the effect is about, without the cluster's `own` database and the default schema.
    fn object(&self, own: Option<&str>) -> String {
        if let Some(shard) = self.shard {
            return format!("shard {shard}");
        }
        let (database, table) = match (&self.database, &self.table) {
            (Some(database), Some(table)) => (database, table),
            (Some(database), None) => return format!("database {database}"),
            (None, _) => return "all databases".into(),
        };
        let table = table.strip_prefix("public.").unwrap_or(table);
        if own == Some(database) { table.into() } else { format!("{table} in {database}") }
    }

    fn describe(&self, own: Option<&str>) -> String {
        let object = self.object(own);
        let noun = if self.table.is_some() { "row" } else { "key" };
        match (self.rows, &self.column, &self.table) {
            (_, Some(column), _) => format!("column {column} of {object}"),
            (Some(rows), ..) if !self.removes_all() => {
                format!("{} of {object}", count(rows, noun))
            }
            (.., Some(_)) => format!("table {object}"),
            (.., None) => object,
        }
    }
}

impl EffectKind {
    pub fn verb(self) -> &'static str {
        match self {
            EffectKind::Dropped => "dropped",
            EffectKind::Emptied => "emptied",
            EffectKind::Deleted => "deleted",
            EffectKind::Updated => "updated",
            EffectKind::Inserted => "inserted",
            EffectKind::Created => "created",
            EffectKind::Altered => "altered",
        }
    }
}

/// Formats a number with separators, and with its noun: `48,210 rows`.
pub fn count(number: u64, noun: &str) -> String {
    let digits = number.to_string();
    let mut grouped = digits.clone();
    for index in (1..digits.len()).rev().skip(2).step_by(3) {
        grouped.insert(index, ',');
    }
    pluralize(number, noun).replacen(&digits, &grouped, 1)
}

/// A change as an engine reads it from its WAL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The time of the commit. No two changes of a WAL chain have the same one: an engine with a
    /// coarse clock adds microseconds.
    pub at: Time,
    /// The WAL position at which the change ends, as `WalPosition::bytes`.
    pub position: u64,
    /// The engine's own name of the change, such as a GTID, by which a replay stops at it.
    pub transaction: String,
    pub effects: Vec<Effect>,
    /// Whether the change may have further effects that could not be read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_incomplete: bool,
}

impl Change {
    /// Whether the change is listed without a search.
    pub fn is_notable(&self) -> bool {
        let is_large_share = |effect: &Effect| {
            let rows = effect.overwritten_rows();
            let Some(total) = effect.estimated_total else { return false };
            LARGE_SHARES
                .iter()
                .any(|(least, one_in)| rows >= *least && rows >= total.div_ceil(*one_in))
        };
        self.weight() >= MANY_ROWS || self.effects.iter().any(is_large_share)
    }

    /// How much the change has overwritten. What drops or empties something weighs most.
    pub fn weight(&self) -> u64 {
        let weight = |e: &Effect| if e.removes_all() { u64::MAX } else { e.overwritten_rows() };
        self.effects.iter().map(weight).fold(0, u64::saturating_add)
    }

    /// The shard in which the change was made.
    pub fn shard(&self) -> Option<u32> {
        self.effects.first()?.shard
    }

    /// The last moment before the change. A restore to it stops exactly before the change.
    pub fn moment_before(&self) -> Time {
        Time(self.at.micros() - 1)
    }

    /// Says what the change did, such as `deleted 12 rows of customers, 340 rows of orders`. `own`
    /// is the cluster's own database.
    pub fn describe(&self, own: Option<&str>) -> String {
        const MAX_EFFECTS: usize = 4;
        let mut effects = Vec::from_iter(&self.effects);
        effects.sort_by_key(|effect| effect.kind);
        let shown = &effects[..effects.len().min(MAX_EFFECTS)];
        let groups = shown.chunk_by(|one, other| one.kind == other.kind).map(|group| {
            let objects = Vec::from_iter(group.iter().map(|effect| effect.describe(own)));
            format!("{} {}", group[0].kind.text(EffectKind::verb), objects.join(", "))
        });
        let mut text = Vec::from_iter(groups).join("; ");
        if effects.len() > shown.len() {
            text += &format!(", and {} more", effects.len() - shown.len());
        }
        match (self.is_incomplete, text.is_empty()) {
            (true, true) => "made changes that could not be read".into(),
            (true, false) => text + "; it may have done more",
            (false, _) => text,
        }
    }
}

/// Selects changes in a search.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeFilter {
    /// A table, as the user typed it.
    pub table: Option<String>,
    /// Both ends belong to the period.
    pub since: Time,
    pub until: Time,
    pub is_notable: bool,
}

impl Default for ChangeFilter {
    fn default() -> ChangeFilter {
        const FAR_FUTURE: Time = Time(1 << 56);
        ChangeFilter { table: None, since: Time(0), until: FAR_FUTURE, is_notable: false }
    }
}

impl ChangeFilter {
    pub fn matches(&self, change: &Change) -> bool {
        let has_table = |typed: &String| change.effects.iter().any(|effect| effect.is_about(typed));
        (self.since..=self.until).contains(&change.at)
            && self.table.as_ref().is_none_or(has_table)
            && (!self.is_notable || change.is_notable())
    }
}

/// A change of a cluster, as the control plane stores it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StoredChange {
    pub id: String,
    pub cluster: ClusterId,
    /// The ID of the WAL chain that has the change.
    pub chain: String,
    pub change: Change,
    /// The operation that has undone it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undone_by: Option<OperationId>,
}

/// What an undo does, or would do, to the rows of one table or the keys of one database.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UndoneRows {
    /// Name of the table, or `database 0` for keys.
    pub name: String,
    /// Number of deleted rows or keys that come back.
    pub restored: u64,
    /// Number of updated rows that get back their values.
    pub reverted: u64,
    /// Names of the columns that get back their values.
    pub columns: Vec<String>,
    /// Number of inserted rows that are deleted.
    pub removed: u64,
    /// Number of rows or keys that are as before the change already.
    pub unchanged: u64,
    /// Number of rows or keys that stay as they are now, mostly because they were changed again.
    pub kept: u64,
}

/// What an undo does, or would do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoCounts {
    pub tables: Vec<UndoneRows>,
    /// What else to know, one sentence each.
    pub notes: Vec<String>,
}

impl UndoCounts {
    /// The number of rows or keys that the undo writes.
    pub fn written(&self) -> u64 {
        self.tables.iter().map(|table| table.restored + table.reverted + table.removed).sum()
    }
}

/// A row or key that a change has touched.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangedRow {
    /// Name of the table, or `database 0` for a key.
    pub table: String,
    /// The row's primary key, such as `id 1042`, or the name of the key.
    pub key: String,
    /// `inserted`, `updated` or `deleted`.
    #[schema(value_type = EffectKind)]
    pub kind: OpenEnum<EffectKind>,
    /// The columns that the change set. All columns, if it inserted or deleted the row.
    pub values: Vec<ChangedValue>,
    /// Why an undo leaves the row as it is now. Only in the list of kept rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// The values of one column. Each is an SQL literal such as `'paid'` or `NULL`, and is cut after
/// 1000 characters. It is `null` if the row did not exist at that time, or was not read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangedValue {
    /// Name of the column.
    pub column: String,
    /// Value just before the change.
    pub before: Option<String>,
    /// Value just after the change.
    pub after: Option<String>,
    /// Value when the undo was counted or ran. Only in the list of kept rows.
    pub now: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::{EffectKind::*, *};

    fn effect(kind: EffectKind, table: &str, rows: Option<u64>, total: Option<u64>) -> Effect {
        let new = Effect::new(kind, Some("shop".into()), Some(format!("public.{table}")));
        Effect { rows, estimated_total: total, ..new }
    }

    fn change(effects: Vec<Effect>) -> Change {
        Change { at: Time(1), position: 1, transaction: "1".into(), effects, is_incomplete: false }
    }

    #[test]
    fn losses_and_bulk_changes_are_notable() {
        for (kind, rows, total, is_notable) in [
            (Dropped, None, None, true),
            (Emptied, None, None, true),
            (Updated, Some(100), Some(1_000_000), true),
            (Deleted, Some(99), Some(1_000_000), false),
            (Deleted, Some(10), Some(100), true),
            (Deleted, Some(10), Some(101), false),
            (Updated, Some(3), Some(6), true),
            (Updated, Some(3), Some(7), false),
            (Updated, Some(2), Some(2), false),
            (Deleted, Some(50), None, false),
            (Inserted, Some(1_000_000), Some(0), false),
            (Altered, None, None, false),
        ] {
            let change = change(vec![effect(kind, "orders", rows, total)]);
            assert_eq!(change.is_notable(), is_notable, "{change:?}");
        }
    }

    #[test]
    fn the_description_begins_with_the_worst_effect() {
        let change = change(vec![
            effect(Updated, "totals", Some(1), None),
            effect(Deleted, "customers", Some(12), None),
            effect(Deleted, "orders", Some(1_048_210), None),
        ]);
        assert_eq!(
            change.describe(Some("shop")),
            "deleted 12 rows of customers, 1,048,210 rows of orders; updated 1 row of totals"
        );
        assert!(change.describe(Some("blog")).ends_with("1 row of totals in shop"));
    }

    #[test]
    fn a_table_is_found_with_or_without_its_schema() {
        let orders = effect(Updated, "Orders", Some(1), None);
        for typed in ["orders", "public.orders", "\"Orders\"", "shop.public.orders"] {
            assert!(orders.is_about(typed), "{typed}");
        }
        assert!(!orders.is_about("ders") && !orders.is_about("other.orders"));
    }
}
