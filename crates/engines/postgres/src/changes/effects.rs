//! Names what a committed transaction did to the tables of one database, and to whole databases.

use super::{
    catalog::{Catalog, INHPARENT, RELNAMESPACE, Row},
    database::Database,
    ddl::Ddl,
    wal::heap::Counts,
};
use mainstay_engine_support::tables::is_internal_name;
use mainstay_model::change::{Effect, EffectKind};
use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
};

/// The schema and the names of the tables with which `pg_repack` rewrites others.
const REPACK_SCHEMA: &str = "repack";
const REPACK_PREFIXES: [&str; 2] = ["log_", "table_"];
/// TimescaleDB has its own tables in schemas with this prefix, and the chunks of hypertables too.
const TIMESCALE_PREFIX: &[u8] = b"_timescaledb_";
const COMPRESSED_CHUNK_PREFIX: &[u8] = b"compress_hyper_";
/// No table has more levels of partitions.
const MAX_DEPTH: usize = 64;

/// The rows that a transaction wrote in one file, and the LSN of the first.
pub type FileCounts = BTreeMap<u32, (u64, Counts)>;

#[derive(Clone, Copy)]
enum When {
    Before,
    After,
}

/// The catalogues before and after the transaction.
struct View<'a> {
    database: &'a Database,
    ddl: &'a Ddl,
    /// Whether a file or a schema was missing from them.
    has_gaps: Cell<bool>,
}

impl<'a> View<'a> {
    fn row(&self, when: When, catalog: Catalog, oid: u32) -> Option<&'a Row> {
        match (when, self.ddl.former.get(&(catalog, oid))) {
            (When::Before, Some(former)) => former.as_ref(),
            _ => self.database.rows(catalog).by_oid(oid),
        }
    }

    fn table(&self, when: When, oid: u32) -> Option<&'a Row> {
        self.row(when, Catalog::Class, oid).filter(|class| class.is_table())
    }

    fn schema(&self, when: When, table: &Row) -> Option<&'a Row> {
        let schema = self.row(when, Catalog::Namespace, table.number(RELNAMESPACE));
        self.has_gaps.set(self.has_gaps.get() || schema.is_none());
        schema
    }

    fn is_timescale(&self, when: When, oid: u32) -> bool {
        let schema = self.table(when, oid).and_then(|table| self.schema(when, table));
        schema.is_some_and(|schema| schema.raw_name().starts_with(TIMESCALE_PREFIX))
    }

    /// The table that this one is a partition or a chunk of.
    fn parent(&self, when: When, oid: u32) -> Option<u32> {
        let parent = self.row(when, Catalog::Inherits, oid)?.number(INHPARENT);
        let is_partition = self.table(when, oid)?.flags().is_partition;
        (is_partition || self.is_timescale(when, oid)).then_some(parent)
    }

    /// The table itself, its parent, and so on.
    fn lineage(&self, when: When, oid: u32) -> impl Iterator<Item = u32> {
        std::iter::successors(Some(oid), move |oid| self.parent(when, *oid)).take(MAX_DEPTH)
    }

    fn root(&self, when: When, oid: u32) -> u32 {
        self.lineage(when, oid).last().unwrap_or(oid)
    }

    /// The partitions of a root that have files.
    fn leaves(&self, root: u32) -> impl Iterator<Item = &'a Row> {
        let children = self.database.rows(Catalog::Inherits).all();
        let tables = children.filter_map(move |child| self.table(When::After, child.oid()));
        tables.filter(move |table| {
            table.file() != 0 && table.oid() != root && self.root(When::After, table.oid()) == root
        })
    }

    /// Returns `schema.table`, or `None` if the relation is no user's table.
    fn name(&self, when: When, oid: u32) -> Option<String> {
        let table = self.table(when, oid)?;
        let schema = self.schema(when, table)?.name();
        let name = table.name();
        let is_hidden = is_internal_name(&schema)
            || schema == REPACK_SCHEMA && REPACK_PREFIXES.iter().any(|p| name.starts_with(p))
            || self.is_timescale(when, self.root(when, oid));
        (!is_hidden).then(|| format!("{schema}.{name}"))
    }

    fn estimate_before(&self, oid: u32) -> u64 {
        let table = self.table(When::Before, oid).filter(|table| table.file() != 0);
        table.map_or(0, |table| self.database.estimate(table))
    }

    fn changed_classes(&self) -> impl Iterator<Item = u32> {
        let keys = self.ddl.former.keys();
        keys.filter(|(catalog, _)| *catalog == Catalog::Class).map(|(_, oid)| *oid)
    }
}

/// The effects of a transaction, without the name of their database.
#[derive(Default)]
pub struct Effects {
    pub list: Vec<Effect>,
    /// Whether something could not be named, as the copies of the catalogues lack it.
    pub has_gaps: bool,
    /// Whether it changed compressed rows, which cannot be counted.
    pub has_uncounted_rows: bool,
}

/// Returns the effects on tables, and updates the estimates of their rows.
pub fn on_tables(database: &mut Database, ddl: &Ddl, files: &FileCounts) -> Effects {
    if ddl.changes_tables {
        database.totals.clear();
    }
    let view = View { database, ddl, has_gaps: Cell::new(ddl.has_unknown_rows) };
    let mut tables = Tables::new(&view, files);
    tables.list_definitions();
    tables.list_emptied();
    let totals = tables.list_rows();
    let estimates = tables.new_estimates();
    let effects = Effects { has_gaps: view.has_gaps.get(), ..tables.effects };
    database.totals.extend(totals);
    for (oid, estimate) in estimates {
        match estimate {
            Some(rows) => database.estimates.insert(oid, rows),
            None => database.estimates.remove(&oid),
        };
    }
    effects
}

struct Tables<'a> {
    view: &'a View<'a>,
    /// The written rows of each table that still exists.
    counts: BTreeMap<u32, Counts>,
    /// The tables whose rows `ALTER TABLE` has inserted into a new file.
    converted: BTreeSet<u32>,
    /// Whether TimescaleDB has moved rows from chunks to their compressed form.
    compresses: bool,
    effects: Effects,
}

impl<'a> Tables<'a> {
    fn new(view: &'a View<'a>, files: &FileCounts) -> Tables<'a> {
        let mut tables = Tables {
            view,
            counts: BTreeMap::new(),
            converted: BTreeSet::new(),
            compresses: false,
            effects: Effects::default(),
        };
        for (file, (first_lsn, counts)) in files {
            let current = || view.database.rows(Catalog::Class).by_file(*file).map(Row::oid);
            let Some(oid) = view.ddl.owners.get(file).copied().or_else(current) else {
                view.has_gaps.set(true);
                continue;
            };
            let Some(table) = view.table(When::After, oid) else { continue };
            if table.raw_name().starts_with(COMPRESSED_CHUNK_PREFIX)
                && view.is_timescale(When::After, oid)
            {
                tables.compresses |= counts.inserted > 0;
                tables.effects.has_uncounted_rows |= counts.inserted == 0;
            }
            // `VACUUM FULL` and `CLUSTER` fill their files with whole pages instead.
            let is_converted = view.ddl.swaps.get(file).is_some_and(|swap| first_lsn < swap);
            tables.converted.extend(is_converted.then_some(oid));
            let inserted = if is_converted { 0 } else { counts.inserted };
            tables.counts.entry(oid).or_default().add(Counts { inserted, ..*counts });
        }
        tables
    }

    fn push(&mut self, kind: EffectKind, when: When, oid: u32) -> Option<&mut Effect> {
        self.effects.list.push(Effect::new(kind, None, Some(self.view.name(when, oid)?)));
        self.effects.list.last_mut()
    }

    /// Lists the tables that were dropped, created or altered. A partition is left out if its
    /// parent has the same effect.
    fn list_definitions(&mut self) {
        let view = self.view;
        let ddl = view.ddl;
        let mut kinds = BTreeMap::new();
        let with_columns = ddl.altered.iter().chain(&ddl.touched).copied();
        for oid in view.changed_classes().chain(with_columns) {
            kinds.extend(self.definition_effect(oid).map(|kind| (oid, kind)));
        }
        let mut listed: BTreeMap<(EffectKind, u32), u64> = BTreeMap::new();
        for (oid, kind) in &kinds {
            let when = if *kind == EffectKind::Created { When::After } else { When::Before };
            let alike = view.lineage(when, *oid).take_while(|oid| kinds.get(oid) == Some(kind));
            let top = alike.last().unwrap_or(*oid);
            *listed.entry((*kind, top)).or_default() += view.estimate_before(*oid);
        }
        for ((kind, oid), rows) in listed {
            let when = if kind == EffectKind::Created { When::After } else { When::Before };
            if let Some(effect) = self.push(kind, when, oid) {
                effect.estimated_total = (kind == EffectKind::Dropped).then_some(rows);
            }
        }
        for (oid, column) in &ddl.dropped_columns {
            let is_own = view.parent(When::Before, *oid).is_none();
            if is_own
                && view.table(When::After, *oid).is_some()
                && let Some(effect) = self.push(EffectKind::Dropped, When::Before, *oid)
            {
                effect.column = Some(column.clone());
            }
        }
    }

    fn definition_effect(&self, oid: u32) -> Option<EffectKind> {
        let view = self.view;
        let ddl = view.ddl;
        let name = view.name(When::After, oid);
        // A restore fills a table under one of Mainstay's names, and then renames it.
        let Some(former_name) = view.name(When::Before, oid) else {
            let is_created = name.is_some() && !view.is_timescale(When::After, oid);
            return is_created.then_some(EffectKind::Created);
        };
        let Some(table) = view.table(When::After, oid) else { return Some(EffectKind::Dropped) };
        // Any rewrite clears the defaults of added columns, and a dropped column loses its own.
        let is_touched = ddl.touched.contains(&oid)
            && !ddl.swaps.contains_key(&table.file())
            && ddl.dropped_columns.iter().all(|(table, _)| *table != oid);
        let is_altered = name != Some(former_name)
            || view.table(When::Before, oid)?.flags() != table.flags()
            || ddl.altered.contains(&oid)
            || self.converted.contains(&oid)
            || is_touched;
        is_altered.then_some(EffectKind::Altered)
    }

    fn is_compressed(&self, oid: u32) -> bool {
        self.compresses && self.view.is_timescale(When::After, oid)
    }

    /// Lists a partitioned table in place of its partitions, if all of them were emptied.
    fn list_emptied(&mut self) {
        let view = self.view;
        let emptied = &view.ddl.emptied;
        let mut is_whole = BTreeMap::new();
        let mut listed: BTreeMap<u32, u64> = BTreeMap::new();
        for oid in emptied.iter().copied() {
            if view.table(When::Before, oid).is_none() || self.is_compressed(oid) {
                continue;
            }
            let root = view.root(When::After, oid);
            let all_emptied = || view.leaves(root).all(|leaf| emptied.contains(&leaf.oid()));
            let is_root = root == oid || *is_whole.entry(root).or_insert_with(all_emptied);
            *listed.entry(if is_root { root } else { oid }).or_default() +=
                view.estimate_before(oid);
        }
        for (oid, rows) in listed {
            if let Some(effect) = self.push(EffectKind::Emptied, When::After, oid) {
                effect.estimated_total = Some(rows);
            }
        }
    }

    /// Lists the written rows under their root tables. Returns the new totals of those that have
    /// partitions.
    fn list_rows(&mut self) -> Vec<(u32, u64)> {
        let view = self.view;
        let mut roots: BTreeMap<u32, Counts> = BTreeMap::new();
        for (oid, counts) in self.counts.iter().filter(|(oid, _)| !self.is_compressed(**oid)) {
            roots.entry(view.root(When::After, *oid)).or_default().add(*counts);
        }
        let mut totals = vec![];
        for (root, counts) in roots {
            let mut total = view.estimate_before(root);
            if !self.counts.contains_key(&root) {
                let sum = || view.leaves(root).map(|leaf| view.estimate_before(leaf.oid())).sum();
                total = view.database.totals.get(&root).copied().unwrap_or_else(sum);
                if !view.ddl.changes_tables {
                    totals.push((root, total.saturating_add_signed(counts.growth())));
                }
            }
            // A trigger may have kept a row from arriving in its new partition.
            let arrived = counts.moved.min(counts.inserted);
            for (kind, rows) in [
                (EffectKind::Deleted, counts.deleted + counts.moved - arrived),
                (EffectKind::Updated, counts.updated + arrived),
                (EffectKind::Inserted, counts.inserted - arrived),
            ] {
                if rows > 0
                    && let Some(effect) = self.push(kind, When::After, root)
                {
                    effect.rows = Some(rows.unsigned_abs());
                    effect.estimated_total = Some(total);
                }
            }
        }
        totals
    }

    /// Returns the number of rows that each changed table has now, or `None` if it is gone.
    fn new_estimates(&self) -> Vec<(u32, Option<u64>)> {
        let view = self.view;
        let estimate = |oid: u32| {
            view.table(When::After, oid)?;
            let kept = if view.ddl.emptied.contains(&oid) { 0 } else { view.estimate_before(oid) };
            Some(kept.saturating_add_signed(self.counts.get(&oid).map_or(0, Counts::growth)))
        };
        let changed = view.changed_classes().chain(self.counts.keys().copied());
        changed.map(|oid| (oid, estimate(oid))).collect()
    }
}

/// Returns an effect for each database that was created, renamed or dropped.
/// `listed_name` returns the name of a database that is not one of Mainstay's.
pub fn on_databases(
    shared: &Database,
    ddl: &Ddl,
    listed_name: impl Fn(&Row) -> Option<String>,
) -> Vec<Effect> {
    let effect = |((_, oid), former): (&(Catalog, u32), &Option<Row>)| {
        let row = shared.rows(Catalog::Database).by_oid(*oid);
        let (kind, name) = match (former.as_ref().and_then(&listed_name), row) {
            (None, row) => (EffectKind::Created, listed_name(row?)?),
            (Some(name), None) => (EffectKind::Dropped, name),
            (Some(name), Some(row)) if name != row.name() => (EffectKind::Altered, name),
            (Some(_), Some(_)) => return None,
        };
        Some(Effect::new(kind, Some(name), None))
    };
    ddl.former.iter().filter_map(effect).collect()
}
