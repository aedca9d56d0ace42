//! Compares the saved keys with the running cluster, and writes those that come back under staged
//! names. A key that exists now always stays as it is.

use super::{
    primaries::Primaries,
    save::check_cancelled,
    saved_keys::{self, BATCH_BYTES, KeyReader, SavedKey, database_name},
};
use crate::{
    info::Info,
    values::{now_millis, shown_key},
};
use mainstay_checksums::crc64;
use mainstay_drivers::{
    Result,
    changes::{KEPT_FILE, UndoSpec},
    progress::Progress,
};
use mainstay_engine_support::undo::{RowList, cannot_undo, literal};
use mainstay_model::{
    Error, ErrorCode,
    change::{UndoCounts, UndoneRows, count},
};
use redis::{cmd, pipe};
use std::{
    collections::{BTreeMap, HashSet},
    path::Path,
};

/// What a staged key takes besides its own memory: its longer name, and its entries in tables.
const STAGING_BYTES: u64 = 128;
/// The settings that limit the size of a value that a client sends.
const SIZE_LIMITS: [&str; 2] = ["proto-max-bulk-len", "client-query-buffer-limit"];

#[derive(Debug, Clone, PartialEq)]
enum Verdict {
    Missing,
    /// The key has its old value and expiry time.
    Unchanged,
    /// The key was written again, and has this type.
    Kept(String),
}

/// The memory that some keys need while they are written.
#[derive(Debug, Default)]
struct Need {
    keys: u64,
    /// The size of all commands, which fill the replication backlog.
    sent: u64,
    /// The size of the largest batch of commands.
    largest_batch: u64,
}

impl Need {
    fn add(&mut self, batch: &[(&SavedKey, bool)]) {
        let sent = |saved: &SavedKey| (saved.key.len() + saved.dump.len()) as u64 + STAGING_BYTES;
        let sent: u64 = batch.iter().map(|(saved, _)| sent(saved)).sum();
        self.keys += batch.iter().map(|(saved, _)| saved.memory + STAGING_BYTES).sum::<u64>();
        self.sent += 2 * sent;
        self.largest_batch = self.largest_batch.max(sent);
    }

    /// Fails if writing the keys could make the server evict others, or refuse its clients' writes.
    fn require_room(&self, info: &Info) -> Result<()> {
        let number = |name| info.number::<u64>(name).unwrap_or(0);
        let limit = number("maxmemory");
        let used = number("used_memory").saturating_sub(number("mem_not_counted_for_evict"));
        let backlog = number("repl_backlog_active")
            * number("repl_backlog_size").saturating_sub(number("repl_backlog_histlen"));
        let needed = self.keys + self.keys / 10 + 3 * self.largest_batch + self.sent.min(backlog);
        if limit == 0 || self.keys == 0 || used + needed <= limit {
            return Ok(());
        }
        let message = format!(
            "the keys need {} MB of memory, but only {} MB are free; raise the cluster's setting maxmemory",
            needed.div_ceil(1 << 20),
            limit.saturating_sub(used) >> 20
        );
        Err(Error::conflict(ErrorCode::NoRoom, message))
    }
}

/// One pass over the saved keys.
struct Pass<'a> {
    primaries: &'a mut Primaries,
    spec: &'a UndoSpec,
    is_writing: bool,
    kept: RowList,
    /// What each of the primaries needs.
    needs: Vec<Need>,
    expired: u64,
    /// The lower of the [`SIZE_LIMITS`], with its name.
    size_limit: (u64, String),
}

/// Counts what an undo would do, and writes the list of kept keys. Fails if it cannot be done.
pub(super) async fn count_keys(
    primaries: &mut Primaries,
    spec: &UndoSpec,
    dir: &Path,
    progress: &Progress,
) -> Result<UndoCounts> {
    progress.start_phase("comparing the keys");
    let (counts, needs) = run_pass(primaries, spec, dir, progress, false).await?;
    for (session, need) in primaries.sessions.iter_mut().zip(needs) {
        need.require_room(&session.info().await?)?;
    }
    Ok(counts)
}

/// Like [`count_keys`], and then stages the keys.
pub(super) async fn stage_keys(
    primaries: &mut Primaries,
    spec: &UndoSpec,
    dir: &Path,
    progress: &Progress,
) -> Result<UndoCounts> {
    count_keys(primaries, spec, dir, progress).await?;
    progress.start_phase("copying the keys");
    let evicted_before = evicted_keys(primaries).await?;
    let (counts, _) = run_pass(primaries, spec, dir, progress, true).await?;
    if evicted_keys(primaries).await? != evicted_before {
        let message =
            "the server has evicted keys during the undo; raise the cluster's setting maxmemory";
        return Err(Error::conflict(ErrorCode::NoRoom, message));
    }
    Ok(counts)
}

async fn evicted_keys(primaries: &mut Primaries) -> Result<u64> {
    let mut total = 0;
    for session in &mut primaries.sessions {
        total += session.info().await?.number::<u64>("evicted_keys").unwrap_or(0);
    }
    Ok(total)
}

async fn run_pass(
    primaries: &mut Primaries,
    spec: &UndoSpec,
    dir: &Path,
    progress: &Progress,
    is_writing: bool,
) -> Result<(UndoCounts, Vec<Need>)> {
    let session = &mut primaries.sessions[0];
    let limits: BTreeMap<String, u64> =
        session.query("reading its limits", cmd("CONFIG").arg("GET").arg(&SIZE_LIMITS)).await?;
    let size_limit = limits.into_iter().map(|(name, bytes)| (bytes, name)).min();
    let size_limit = size_limit.unwrap_or((u64::MAX, String::new()));
    let kept = RowList::create(&dir.join(KEPT_FILE))?;
    let needs = primaries.sessions.iter().map(|_| Need::default()).collect();
    let mut pass = Pass { primaries, spec, is_writing, kept, needs, expired: 0, size_limit };
    let mut counts = UndoCounts::default();
    for database in saved_keys::databases(dir)? {
        if database != 0 && pass.primaries.is_sharded() {
            return Err(cannot_undo(format!(
                "it deleted keys of database {database}, and shards have only database 0"
            )));
        }
        pass.primaries.select(database).await?;
        let prefixed = prefixed_keys(spec, dir, database).await?;
        let mut rows = UndoneRows { name: database_name(database), ..UndoneRows::default() };
        let mut file = KeyReader::open(dir, database)?;
        while let Some(batch) = file.next_batch().await? {
            check_cancelled(progress)?;
            progress.add(batch.iter().map(|saved| saved.dump.len() as u64).sum());
            pass.handle_batch(database, batch, &prefixed, &mut rows).await?;
        }
        counts.tables.push(rows);
    }
    counts.tables.retain(|rows| rows.restored + rows.unchanged + rows.kept > 0);
    if pass.expired > 0 {
        counts.notes.push(format!("{} expired since the change", count(pass.expired, "key")));
    }
    let kept = counts.tables.iter().map(|rows| rows.kept).sum();
    if let Some(prefix) = spec.old_prefix.as_ref().filter(|_| kept > 0) {
        let kept = count(kept, "kept key");
        let note = format!("the old values of {kept} count as restored, with the prefix {prefix}");
        counts.notes.push(note);
    }
    pass.kept.close().map(|()| (counts, pass.needs))
}

/// Returns checksums of the saved keys that begin with the prefix for old values.
async fn prefixed_keys(spec: &UndoSpec, dir: &Path, database: u32) -> Result<HashSet<u64>> {
    let mut checksums = HashSet::new();
    let Some(prefix) = &spec.old_prefix else { return Ok(checksums) };
    let mut file = KeyReader::open(dir, database)?;
    while let Some(batch) = file.next_batch().await? {
        let prefixed = batch.iter().filter(|saved| saved.key.starts_with(prefix.as_bytes()));
        checksums.extend(prefixed.map(|saved| crc64(0, &saved.key)));
    }
    Ok(checksums)
}

impl Pass<'_> {
    async fn handle_batch(
        &mut self,
        database: u32,
        mut batch: Vec<SavedKey>,
        prefixed: &HashSet<u64>,
        rows: &mut UndoneRows,
    ) -> Result<()> {
        let all = batch.len();
        let now = now_millis();
        batch.retain(|saved| saved.expires.is_none_or(|expires| expires > now));
        self.expired += (all - batch.len()) as u64;
        // Each key to write, and whether it is missing.
        let mut writes = vec![];
        for (saved, verdict) in batch.iter().zip(judge(self.primaries, &batch).await?) {
            match verdict {
                Verdict::Missing => {
                    writes.push((saved, true));
                }
                Verdict::Unchanged => rows.unchanged += 1,
                Verdict::Kept(kind) => {
                    rows.kept += 1;
                    self.list_kept(database, saved, &kind)?;
                    writes.extend(self.spec.old_prefix.is_some().then_some((saved, false)));
                }
            }
        }
        rows.restored += writes.len() as u64;
        self.require_writable(&writes, prefixed).await?;
        let mut by_owner = vec![vec![]; self.needs.len()];
        for (saved, is_missing) in writes {
            let name = self.primaries.staged_name(self.spec, &saved.key, is_missing);
            by_owner[self.primaries.owner(&name)].push((saved, is_missing));
        }
        for (owner, writes) in by_owner.iter().enumerate() {
            self.needs[owner].add(writes);
            if self.is_writing && !writes.is_empty() {
                self.write(owner, writes).await?;
            }
        }
        Ok(())
    }

    fn list_kept(&mut self, database: u32, saved: &SavedKey, kind_now: &str) -> Result<()> {
        let mut row = saved.show(database);
        if let Some(kind) = row.values.first_mut() {
            kind.now = Some(literal(Some(kind_now.as_bytes())));
        }
        row.reason = Some(match &self.spec.old_prefix {
            Some(prefix) => format!("it was written again; its old value gets the prefix {prefix}"),
            None => "it was written again".into(),
        });
        self.kept.push(&row)
    }

    /// Fails if a value is too large to be sent, or the name for an old value is taken.
    async fn require_writable(
        &mut self,
        writes: &[(&SavedKey, bool)],
        prefixed: &HashSet<u64>,
    ) -> Result<()> {
        let (limit, setting) = &self.size_limit;
        if let Some((large, _)) = writes.iter().find(|(saved, _)| saved.dump.len() as u64 >= *limit)
        {
            let message = format!(
                "the key {} has {} bytes; raise the cluster's setting {setting}",
                shown_key(&large.key),
                large.dump.len()
            );
            return Err(Error::conflict(ErrorCode::NoRoom, message));
        }
        let prefix = self.spec.old_prefix.as_deref().unwrap_or("").as_bytes();
        let kept = writes.iter().filter(|(_, is_missing)| !is_missing);
        let names = Vec::from_iter(kept.map(|(saved, _)| [prefix, &saved.key].concat()));
        let exist: Vec<bool> =
            self.primaries.for_each_key(&names, |key| cmd("EXISTS").arg(key).to_owned()).await?;
        let mut names = names.iter().zip(exist);
        let taken = names.find(|(name, exists)| *exists || prefixed.contains(&crc64(0, name)));
        let Some((name, _)) = taken else { return Ok(()) };
        let message = format!("the name {} is taken; choose another prefix", shown_key(name));
        Err(Error::conflict(ErrorCode::KeyExists, message).with_field("old_prefix"))
    }

    async fn write(&mut self, owner: usize, writes: &[(&SavedKey, bool)]) -> Result<()> {
        // Clients may have used up the memory since the keys were counted.
        let mut need = Need::default();
        need.add(writes);
        need.require_room(&self.primaries.sessions[owner].info().await?)?;
        let mut pipeline = pipe();
        for (saved, is_missing) in writes {
            pipeline.cmd("RESTORE").arg(self.primaries.staged_name(
                self.spec,
                &saved.key,
                *is_missing,
            ));
            // For `RESTORE`, 0 means no expiry.
            pipeline.arg(saved.expires.unwrap_or(0)).arg(&saved.dump).arg("REPLACE").arg("ABSTTL");
        }
        self.primaries.sessions[owner].query_pipeline("copying the keys", &pipeline).await
    }
}

/// Compares each key with the live one. Equal values may be serialized differently, and large ones
/// are not read, as that would block the server. Such keys count as kept.
async fn judge(primaries: &mut Primaries, batch: &[SavedKey]) -> Result<Vec<Verdict>> {
    let keys = Vec::from_iter(batch.iter().map(|saved| saved.key.clone()));
    let kinds: Vec<String> =
        primaries.for_each_key(&keys, |key| cmd("TYPE").arg(key).to_owned()).await?;
    let verdict =
        |kind: String| if kind == "none" { Verdict::Missing } else { Verdict::Kept(kind) };
    let mut verdicts = Vec::from_iter(kinds.into_iter().map(verdict));
    let mut alike = Vec::from_iter(batch.iter().zip(&mut verdicts));
    alike.retain(|(saved, verdict)| matches!(verdict, Verdict::Kept(kind) if *kind == saved.kind));
    let keys = Vec::from_iter(alike.iter().map(|(saved, _)| saved.key.clone()));
    let usage = |key: &[u8]| cmd("MEMORY").arg("USAGE").arg(key).to_owned();
    let mut sizes = primaries.for_each_key::<Option<u64>>(&keys, usage).await?.into_iter();
    alike.retain(|(saved, _)| {
        let most = (2 * saved.memory + STAGING_BYTES).min(BATCH_BYTES);
        sizes.next().flatten().is_some_and(|size| size <= most)
    });
    let keys = Vec::from_iter(alike.iter().map(|(saved, _)| saved.key.clone()));
    let times: Vec<i64> =
        primaries.for_each_key(&keys, |key| cmd("PEXPIRETIME").arg(key).to_owned()).await?;
    let dumps: Vec<Option<Vec<u8>>> =
        primaries.for_each_key(&keys, |key| cmd("DUMP").arg(key).to_owned()).await?;
    for (((saved, verdict), expires), dump) in alike.into_iter().zip(times).zip(dumps) {
        if saved.expires.unwrap_or(-1) == expires && dump.as_ref() == Some(&saved.dump) {
            *verdict = Verdict::Unchanged;
        }
    }
    Ok(verdicts)
}
