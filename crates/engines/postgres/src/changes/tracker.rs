//! Collects what each running transaction writes, and turns it into a change when it commits.

use super::{
    catalog::{Catalog, DATCONNLIMIT, FIRST_USER_OID, Row, is_user_column},
    commit_name::CommitName,
    database::{Database, SHARED},
    ddl::{Action, Ddl, Edit},
    effects::{self, FileCounts},
    wal::{
        bytes::u32_at,
        heap::{Counts, NewTuple, Place, tuple_writes},
        pages::damaged,
        record::{Block, Kind, Record, parse_file},
        xact::{TransactionEnd, oldest_running, precedes},
    },
};
use mainstay_drivers::Result;
use mainstay_engine_support::tables::is_internal_name;
use mainstay_model::{
    Error, ErrorCode, Time,
    change::{Change, Effect},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::{BTreeMap, BTreeSet};

/// The connection limit with which `DROP DATABASE` marks its database, before anything else.
const INVALID_DATABASE: i32 = -2;
/// Commits reach the WAL in another order than they read the clock. A time that is further behind
/// than this many microseconds shows that the clock was set back.
const MAX_DISORDER: i64 = 1_000_000;

/// The rows by transaction, database and file, each after the LSN of the first.
#[derive(Default)]
struct OpenCounts(BTreeMap<(u32, u32, u32), (u64, Counts)>);

impl Serialize for OpenCounts {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.collect_seq(&self.0)
    }
}

impl<'de> Deserialize<'de> for OpenCounts {
    fn deserialize<D: Deserializer<'de>>(from: D) -> std::result::Result<OpenCounts, D::Error> {
        Ok(OpenCounts(Vec::deserialize(from)?.into_iter().collect()))
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Tracker {
    pub major: u32,
    pub databases: BTreeMap<u32, Database>,
    /// Transactions before this one may have begun before reading did.
    pub first_xid: Option<u32>,
    counts: OpenCounts,
    /// The writes to catalogues, by transaction.
    edits: BTreeMap<u32, Vec<Edit>>,
    /// The LSN at which each database was marked as invalid, by its OID.
    marks: BTreeMap<u32, u64>,
    /// The time of the last change, in microseconds.
    last_time: i64,
}

/// What a transaction and its subtransactions wrote, by database.
type Work = BTreeMap<u32, (Vec<Edit>, FileCounts)>;

impl Tracker {
    pub fn new(major: u32) -> Tracker {
        Tracker { major, ..Tracker::default() }
    }

    /// Returns the change that the record commits, if it has any effect that is listed.
    pub fn read(&mut self, record: &Record) -> Result<Option<Change>> {
        // The state is saved in each round, so it must not grow with a loop of subtransactions.
        const MAX_OPEN_COUNTS: usize = 500_000;
        if self.counts.0.len() + self.edits.len() > MAX_OPEN_COUNTS {
            let reason = "open transactions have too many subtransactions to count their rows";
            return Err(Error::failed(ErrorCode::LogUnreadable, reason));
        }
        if !matches!(record.kind, Kind::Commit | Kind::Abort) {
            return self.note(record).map(|()| None).ok_or_else(|| damaged(record.lsn));
        }
        let end = TransactionEnd::parse(record, self.major).ok_or_else(|| damaged(record.lsn))?;
        let work = self.take_work(&end);
        let change = match record.kind {
            Kind::Commit => self.commit(record, &end, work),
            _ => {
                work.into_values().for_each(|(edits, _)| self.discard(&edits));
                None
            }
        };
        for (database, file) in end.deleted_files {
            self.databases.entry(database).and_modify(|database| database.delete_file(file));
        }
        Ok(change)
    }

    /// Returns `None` if the record is damaged.
    fn note(&mut self, record: &Record) -> Option<()> {
        match record.kind {
            Kind::Switch | Kind::Commit | Kind::Abort => {}
            Kind::RunningTransactions => self.forget_before(oldest_running(record)?),
            Kind::NewPages => {
                record.blocks.iter().try_for_each(|block| self.note_page(record, block))?
            }
            Kind::TruncateFile => {
                let (database, file) = parse_file(record.data.get(4..)?)?;
                if u32_at(record.data, 0)? == 0 && record.xid != 0 {
                    self.push(record, database, Action::Truncate(file));
                }
            }
            Kind::CreateDatabase | Kind::CopyDatabase => self.note_database(record)?,
            Kind::Insert | Kind::MultiInsert | Kind::Delete | Kind::Update | Kind::InPlace => {
                self.note_tuples(record)?
            }
        }
        Some(())
    }

    fn push(&mut self, record: &Record, database: u32, action: Action) {
        self.edits.entry(record.xid).or_default().push(Edit { lsn: record.lsn, database, action });
    }

    fn catalog_file(&self, block: &Block) -> Option<Option<Catalog>> {
        self.databases.get(&block.database)?.catalog_files.get(&block.file).copied()
    }

    fn note_database(&mut self, record: &Record) -> Option<()> {
        let oid = u32_at(record.data, 0)?;
        if self.databases.contains_key(&oid) {
            return Some(());
        }
        let template = u32_at(record.data, 8).filter(|_| record.kind == Kind::CopyDatabase);
        let copied = template.and_then(|template| self.databases.get(&template));
        self.databases.insert(oid, copied.cloned().unwrap_or_else(Database::new));
        self.push(record, oid, Action::CreateDatabase);
        Some(())
    }

    fn note_page(&mut self, record: &Record, block: &Block) -> Option<()> {
        let catalog = self.catalog_file(block).flatten().filter(|_| block.is_main_fork);
        let Some(catalog) = catalog else { return Some(()) };
        for (number, columns) in block.image.as_ref()?.restore()?.live_tuples() {
            if catalog != Catalog::Attribute || is_user_column(columns, self.major) {
                let bytes = columns.get(..catalog.row_bytes(self.major))?.into();
                let tuple = NewTuple { place: Place::new(block, number), offset: 0, bytes };
                self.push(record, block.database, Action::Copy(catalog, tuple));
            }
        }
        Some(())
    }

    fn note_tuples(&mut self, record: &Record) -> Option<()> {
        let block = record.blocks.first()?;
        let is_system = block.database == SHARED || block.file < FIRST_USER_OID;
        match self.catalog_file(block) {
            Some(Some(catalog)) => self.note_catalog(record, block.database, catalog)?,
            None if !is_system && record.kind != Kind::InPlace => {
                let entry = self.counts.0.entry((record.xid, block.database, block.file));
                let (_, counts) = entry.or_insert((record.lsn, Counts::default()));
                counts.add(Counts::from_record(record)?);
            }
            _ => {}
        }
        Some(())
    }

    fn note_catalog(&mut self, record: &Record, database: u32, catalog: Catalog) -> Option<()> {
        let row_bytes = catalog.row_bytes(self.major);
        for mut write in tuple_writes(record)? {
            if let Some(new) = write.new.as_ref().filter(|_| write.old.is_none()) {
                let row = Row::from_tuple(new, None, row_bytes)?;
                match (record.kind, catalog) {
                    (Kind::InPlace, Catalog::Class) => {
                        self.databases.get_mut(&database)?.update_estimate(&row);
                        continue;
                    }
                    (Kind::InPlace, Catalog::Database) => {
                        if u32_at(&new.bytes, DATCONNLIMIT)?.cast_signed() == INVALID_DATABASE {
                            self.marks.entry(row.oid()).or_insert(record.lsn);
                        }
                        continue;
                    }
                    (Kind::InPlace, _) => continue,
                    (_, Catalog::Attribute) if !is_user_column(&new.bytes, self.major) => continue,
                    (_, Catalog::Class) => self.note_class(database, &row),
                    _ => {}
                }
            }
            if let Some(new) = &mut write.new {
                new.bytes.truncate(row_bytes);
                new.bytes.shrink_to_fit();
            }
            self.push(record, database, Action::Write(catalog, write));
        }
        Some(())
    }

    /// Notes the file of a new relation that is going to be a catalogue's. If `pg_class` lacks its
    /// filenode, then that is its OID.
    fn note_class(&mut self, database: u32, class: &Row) {
        let flags = class.flags();
        let catalog = Catalog::from_oid(flags.rewrite);
        let is_mapped = class.file() == 0 && matches!(flags.kind, b'r' | b't');
        let home = if catalog == Some(Catalog::Database) { SHARED } else { database };
        if let Some(home) = self.databases.get_mut(&home).filter(|_| catalog.is_some() || is_mapped)
        {
            home.catalog_files.insert(if is_mapped { class.oid() } else { class.file() }, catalog);
        }
    }

    /// Forgets the transactions that a crash has ended without a record.
    fn forget_before(&mut self, oldest: u32) {
        self.first_xid = self.first_xid.filter(|first| precedes(oldest, *first));
        self.counts.0.retain(|(xid, ..), _| !precedes(*xid, oldest));
        let ended = Vec::from_iter(self.edits.extract_if(.., |xid, _| precedes(*xid, oldest)));
        ended.into_iter().for_each(|(_, edits)| self.discard(&edits));
    }

    fn discard(&mut self, edits: &[Edit]) {
        for edit in edits.iter().filter(|edit| matches!(edit.action, Action::CreateDatabase)) {
            self.databases.remove(&edit.database);
        }
    }

    fn take_work(&mut self, end: &TransactionEnd) -> Work {
        let mut work = Work::new();
        for xid in end.xids() {
            for edit in self.edits.remove(&xid).unwrap_or_default() {
                work.entry(edit.database).or_default().0.push(edit);
            }
            let own = (xid, 0, 0)..=(xid, u32::MAX, u32::MAX);
            for ((_, database, file), (lsn, counts)) in self.counts.0.extract_if(own, |_, _| true) {
                let (_, files) = work.entry(database).or_default();
                let (first_lsn, sum) = files.entry(file).or_insert((lsn, Counts::default()));
                *first_lsn = lsn.min(*first_lsn);
                sum.add(counts);
            }
        }
        work.values_mut().for_each(|(edits, _)| edits.sort_by_key(|edit| edit.lsn));
        work
    }

    fn commit(&mut self, record: &Record, end: &TransactionEnd, work: Work) -> Option<Change> {
        let began_earlier = self.first_xid.is_some_and(|first| precedes(end.xid, first));
        let mut name = CommitName { xid: end.xid, lsn: record.lsn, first_lsn: record.lsn };
        let mut change = Change {
            at: end.time,
            position: record.end,
            transaction: String::new(),
            effects: vec![],
            is_incomplete: began_earlier,
        };
        for (oid, (edits, files)) in work {
            self.commit_in(oid, &edits, &files, &mut name, &mut change);
        }
        if let Some(oid) = end.changed_catalogs.filter(|_| began_earlier) {
            for oid in [SHARED, oid] {
                let Some(database) = self.databases.get_mut(&oid) else { continue };
                database.is_stale |= !database.has_commit(end.xid, record.lsn);
            }
        }
        if change.effects.is_empty() && !change.is_incomplete {
            return None;
        }
        let behind = self.last_time.saturating_sub(end.time.micros());
        if (0..MAX_DISORDER).contains(&behind) {
            change.at = Time(self.last_time.saturating_add(1));
        }
        self.last_time = change.at.micros();
        Some(Change { transaction: name.to_string(), ..change })
    }

    /// Applies a transaction's work in one database, and adds its effects to the change.
    fn commit_in(
        &mut self,
        oid: u32,
        edits: &[Edit],
        files: &FileCounts,
        name: &mut CommitName,
        change: &mut Change,
    ) {
        let listed_name = |row: &Row| Some(row.name()).filter(|n| !is_internal_name(n));
        let shared = self.databases.entry(SHARED).or_default();
        let database_name = shared.rows(Catalog::Database).by_oid(oid).map(listed_name);
        shared.is_stale |=
            oid != SHARED && database_name.is_none() && !shared.is_ahead_of(name.lsn);
        let database = self.databases.entry(oid).or_insert_with(Database::unknown);
        let mut ddl = Ddl::default();
        if database.has_commit(name.xid, name.lsn) {
            ddl.has_unknown_rows = !edits.is_empty();
        } else {
            edits.iter().for_each(|edit| ddl.apply(database, edit, self.major));
        }
        if edits.iter().any(|edit| matches!(edit.action, Action::CreateDatabase)) {
            database.is_stale |= !database.has_catalogs();
        }
        let found = effects::on_tables(database, &ddl, files);
        database.is_stale |= found.has_gaps && !database.is_ahead_of(name.lsn);
        let is_incomplete = found.has_gaps || found.has_uncounted_rows;
        match database_name {
            Some(Some(database)) => {
                let place = |effect| Effect { database: Some(database.clone()), ..effect };
                change.effects.extend(found.list.into_iter().map(place));
                change.is_incomplete |= is_incomplete;
            }
            Some(None) => {}
            None => change.is_incomplete |= is_incomplete || !found.list.is_empty(),
        }
        if oid != SHARED {
            return;
        }
        change.effects.extend(effects::on_databases(database, &ddl, listed_name));
        let is_gone = |oid: &u32| database.rows(Catalog::Database).by_oid(*oid).is_none();
        let dropped = BTreeSet::from_iter(ddl.former.keys().map(|(_, oid)| *oid).filter(is_gone));
        for oid in dropped {
            self.databases.remove(&oid);
            let first_edit = edits.first().map(|edit| edit.lsn);
            name.first_lsn = self.marks.remove(&oid).or(first_edit).unwrap_or(name.lsn);
        }
    }
}

#[cfg(test)]
mod tests;
