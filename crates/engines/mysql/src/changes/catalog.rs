//! Knows which tables exist at one place of the log, and about how many rows each has. It is read
//! from the server once, and then follows the log.

use super::{
    ddl::{Action, Name},
    transaction::RowCount,
};
use crate::{
    connect::admin_session,
    databases::NOT_SYSTEM_DATABASE,
    dialect::{Vendor, dialect},
    extract::prepare_reading,
    gtid,
    mysql::gtid::count_transactions,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_engine_support::tables::is_internal_name;
use mainstay_model::{
    Time,
    change::{Effect, EffectKind},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const ACTION: &str = "listing its tables";
const SYSTEM_DATABASES: [&str; 4] = ["mysql", "sys", "information_schema", "performance_schema"];
/// The estimates drift, as the log lacks the rows of cascades. Reading them opens every table.
const REFRESH_SECONDS: i64 = 6 * 3600;
const RETRY_SECONDS: i64 = 600;

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Entry {
    /// A table with the estimate of its rows.
    Table(Option<u64>),
    /// A sequence of MariaDB, whose state is logged as rows.
    Sequence,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Catalog {
    databases: BTreeMap<String, BTreeMap<String, Entry>>,
    /// The names are exact for the transactions after this number. The server was read when it was
    /// ahead of the log.
    exact_after: Option<u64>,
    /// Whether the server stores names in lower case, however a statement spells them.
    is_lower_case: bool,
    next_refresh: Time,
}

/// Whether changes of a table are listed.
pub(super) fn is_listed(database: &str, table: Option<&str>) -> bool {
    !SYSTEM_DATABASES.contains(&database) && !table.is_some_and(is_internal_name)
}

impl Catalog {
    /// Reads the server's tables if that is due. Changes are listed without them too.
    pub async fn refresh(&mut self, node: &Node, now: Time) {
        if now < self.next_refresh {
            return;
        }
        self.next_refresh = now.plus_seconds(RETRY_SECONDS);
        match Catalog::read(node).await {
            Ok(read) if self.exact_after.is_none() => *self = read,
            Ok(read) => self.take_estimates(&read),
            Err(e) => return tracing::warn!("the sizes of the tables are unknown: {e}"),
        }
        self.next_refresh = now.plus_seconds(REFRESH_SECONDS);
    }

    async fn read(node: &Node) -> Result<Catalog> {
        let mut session = admin_session(node).await?;
        prepare_reading(&mut session).await?;
        let query = format!(
            "SELECT SCHEMA_NAME FROM information_schema.SCHEMATA WHERE SCHEMA_NAME {NOT_SYSTEM_DATABASE}"
        );
        let databases = session.rows(ACTION, &query).await?.into_iter().flatten().flatten();
        let databases = databases.map(|name| (name, BTreeMap::new())).collect();
        let mut catalog = Catalog { databases, ..Catalog::default() };
        let query = format!(
            "SELECT TABLE_SCHEMA, TABLE_NAME, TABLE_TYPE, TABLE_ROWS FROM information_schema.TABLES
             WHERE TABLE_SCHEMA {NOT_SYSTEM_DATABASE} AND TABLE_TYPE <> 'VIEW'"
        );
        for row in session.rows(ACTION, &query).await? {
            let Ok([Some(database), table, kind, rows]) = <[_; 4]>::try_from(row) else { continue };
            let entry = match kind.as_deref() {
                Some("SEQUENCE") => Entry::Sequence,
                _ => Entry::Table(rows.and_then(|rows| rows.parse().ok())),
            };
            catalog.insert(&Name { database, table }, entry);
        }
        let lower_case = session.scalar(ACTION, "SELECT @@lower_case_table_names").await?;
        catalog.is_lower_case = lower_case == "1";
        catalog.exact_after = match dialect(node).vendor {
            Vendor::MariaDb => {
                let executed = session.scalar(ACTION, gtid::SELECT_EXECUTED).await?;
                gtid::parse(&executed).iter().map(|gtid| gtid.number).max()
            }
            Vendor::MySql => {
                let executed = session.scalar(ACTION, "SELECT @@GLOBAL.gtid_executed").await?;
                Some(count_transactions(&executed))
            }
        };
        Ok(catalog)
    }

    fn take_estimates(&mut self, read: &Catalog) {
        for (database, tables) in &mut self.databases {
            for (table, entry) in tables {
                *entry = read.entry(database, table).unwrap_or(*entry);
            }
        }
    }

    /// Notes that a part of the log could not be read, which may have created tables.
    pub fn invalidate(&mut self, now: Time) {
        if self.exact_after.take().is_some() {
            self.next_refresh = self.next_refresh.min(now.plus_seconds(RETRY_SECONDS));
        }
    }

    fn entry(&self, database: &str, table: &str) -> Option<Entry> {
        self.databases.get(database)?.get(table).copied()
    }

    /// A database counts as a table of unknown size.
    fn get(&self, name: &Name) -> Option<Entry> {
        match &name.table {
            Some(table) => self.entry(&name.database, table),
            None => self.databases.get(&name.database).map(|_| Entry::Table(None)),
        }
    }

    fn insert(&mut self, name: &Name, entry: Entry) {
        let tables = self.databases.entry(name.database.clone()).or_default();
        tables.extend(name.table.clone().map(|table| (table, entry)));
    }

    fn remove(&mut self, name: &Name) {
        match (&name.table, self.databases.get_mut(&name.database)) {
            (Some(table), Some(tables)) => _ = tables.remove(table),
            (None, _) => _ = self.databases.remove(&name.database),
            _ => {}
        }
    }

    fn stored_name(&self, name: Name) -> Name {
        if !self.is_lower_case {
            return name;
        }
        let table = name.table.map(|table| table.to_lowercase());
        Name { database: name.database.to_lowercase(), table }
    }

    /// Follows one action of the transaction with this `number`, and returns its effects.
    pub fn apply(&mut self, number: u64, name: Name, action: Action) -> Vec<Effect> {
        let name = self.stored_name(name);
        let is_exact = self.exact_after.is_some_and(|last| number > last);
        let known = self.get(&name);
        let effect = |kind, name: &Name| {
            let Name { database, table } = name.clone();
            is_listed(&database, table.as_deref()).then(|| Effect::new(kind, Some(database), table))
        };
        let loss = |kind| {
            let estimated_total = if let Some(Entry::Table(rows)) = known { rows } else { None };
            effect(kind, &name).map(|effect| Effect { estimated_total, ..effect })
        };
        let is_sequence = is_exact && known == Some(Entry::Sequence);
        let mut effects = vec![];
        match action {
            Action::CreateIfAbsent if is_exact && known.is_some() => {}
            Action::DropIfPresent if is_exact && known.is_none() => {}
            Action::CreateSequence => self.insert(&name, Entry::Sequence),
            Action::Create | Action::CreateIfAbsent => {
                self.insert(&name, Entry::Table(Some(0)));
                effects.extend(effect(EffectKind::Created, &name));
            }
            Action::Drop | Action::DropIfPresent => {
                self.remove(&name);
                effects.extend(loss(EffectKind::Dropped).filter(|_| !is_sequence));
            }
            Action::Truncate => {
                self.insert(&name, Entry::Table(Some(0)));
                effects.extend(loss(EffectKind::Emptied));
            }
            Action::EmptyPartition => effects.extend(effect(EffectKind::Emptied, &name)),
            Action::DropColumn(column) => {
                let column = Some(column);
                effects.extend(loss(EffectKind::Dropped).map(|effect| Effect { column, ..effect }));
            }
            Action::Alter => effects.extend(effect(EffectKind::Altered, &name)),
            Action::Rename(new) => {
                let new = self.stored_name(new);
                self.remove(&name);
                self.insert(&new, known.unwrap_or(Entry::Table(None)));
                effects.extend(effect(EffectKind::Altered, &name));
                // A restored table gets its final name in this way.
                let kind =
                    if effects.is_empty() { EffectKind::Created } else { EffectKind::Altered };
                effects.extend(effect(kind, &new));
            }
        }
        effects
    }

    /// Follows the rows of one transaction, and returns their effects.
    pub fn count(&mut self, mut counts: Vec<RowCount>) -> Vec<Effect> {
        counts.retain(|count| {
            count.rows > 0 && self.entry(&count.database, &count.table) != Some(Entry::Sequence)
        });
        let mut effects = vec![];
        for RowCount { database, table, kind, rows } in &counts {
            let mut effect = Effect::new(*kind, Some(database.clone()), Some(table.clone()));
            effect.rows = Some(*rows);
            if let Some(Entry::Table(total)) = self.entry(database, table) {
                effect.estimated_total = total;
            }
            effects.extend(is_listed(database, Some(table)).then_some(effect));
        }
        // Rows are added first, so that no estimate is cut at 0.
        counts.sort_by_key(|count| count.kind != EffectKind::Inserted);
        for RowCount { database, table, kind, rows } in counts {
            let tables = self.databases.entry(database).or_default();
            match (tables.entry(table).or_insert(Entry::Table(None)), kind) {
                (Entry::Table(Some(total)), EffectKind::Inserted) => *total += rows,
                (Entry::Table(Some(total)), EffectKind::Deleted) => {
                    *total = total.saturating_sub(rows);
                }
                _ => {}
            }
        }
        effects
    }
}
