//! The index of a spool's changes. Each round of archiving reads the new WAL once, and writes its
//! changes to files in the spool, which are named after the WAL positions that they cover.
//!
//! A part of the archive gets all changes of its WAL as one file, and the notable ones in its
//! metadata too. WAL that cannot be read for changes is archived all the same, and its part is
//! marked.

use crate::host::files::blocking;
use mainstay_drivers::{changes::ChangeLog, engine::Node, files};
use mainstay_model::{Error, Result, change::Change, node::WalPosition};
use parking_lot::Mutex;
use std::{
    cmp::Reverse,
    fs::File,
    io::{self, BufRead, BufReader, BufWriter, Read, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

/// The file of a part with all its changes: lines of JSON, in one or more frames of zstd.
pub(crate) const CHANGES_FILE: &str = "changes.jsonl.zst";
/// The WAL position up to which the changes were read, as 8 bytes, and then the engine's state.
const STATE_FILE: &str = "changes.state";
/// The kinds of a round's files. The last one is empty, and says that its WAL was not read.
const ALL: &str = "changes.all";
const NOTABLE: &str = "changes.notable";
const UNREAD: &str = "changes.unread";
/// A part lists this many notable changes, those that have overwritten most.
const MAX_NOTABLE: usize = 200;

/// A file of one round.
struct RoundFile {
    path: PathBuf,
    kind: String,
    from: u64,
    to: u64,
}

/// Lists the files of all rounds, oldest first.
fn list(spool: &Path) -> Result<Vec<RoundFile>> {
    let parse = |path: PathBuf| {
        let mut words = path.file_name()?.to_str()?.split('-');
        let kind = words.next().filter(|kind| [ALL, NOTABLE, UNREAD].contains(kind))?.to_string();
        let from = words.next()?.parse().ok()?;
        let to = words.next()?.parse().ok()?;
        Some(RoundFile { path, kind, from, to })
    };
    let mut found = vec![];
    for entry in files::read_dir(spool)? {
        found.extend(parse(entry?.path()));
    }
    found.sort_by_key(|file| file.from);
    Ok(found)
}

fn round_path(spool: &Path, kind: &str, from: u64, to: u64) -> PathBuf {
    spool.join(format!("{kind}-{from}-{to}"))
}

fn read_state(spool: &Path) -> Result<Option<(u64, Vec<u8>)>> {
    let bytes = match files::read(spool.join(STATE_FILE)) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    Ok(bytes.split_first_chunk().map(|(end, state)| (u64::from_le_bytes(*end), state.into())))
}

fn write_state(spool: &Path, position: u64, state: &[u8]) -> Result<()> {
    let temporary = spool.join("changes.new");
    let mut file = files::create(&temporary)?;
    file.write_all(&[&position.to_le_bytes(), state].concat())?;
    file.sync_data()?;
    Ok(files::rename(&temporary, spool.join(STATE_FILE))?)
}

/// Writes changes to a file, which exists only if there are any.
struct ChangeWriter {
    path: PathBuf,
    encoder: Option<BufWriter<zstd::Encoder<'static, File>>>,
}

impl ChangeWriter {
    fn push(&mut self, change: &Change) -> Result<()> {
        let encoder = match &mut self.encoder {
            Some(encoder) => encoder,
            none => none.insert(BufWriter::new(zstd::Encoder::new(files::create(&self.path)?, 1)?)),
        };
        serde_json::to_writer(&mut *encoder, change).map_err(Error::internal)?;
        Ok(encoder.write_all(b"\n")?)
    }

    fn finish(&mut self) -> Result<()> {
        let Some(encoder) = self.encoder.take() else { return Ok(()) };
        Ok(encoder.into_inner().map_err(io::Error::from)?.finish()?.sync_data()?)
    }
}

/// Reads the changes in the content of a [`CHANGES_FILE`].
pub(crate) fn decode(content: impl Read) -> Result<impl Iterator<Item = Result<Change>>> {
    let lines = BufReader::new(zstd::Decoder::new(content)?).lines();
    Ok(lines.map(|line| serde_json::from_str(&line?).map_err(Error::internal)))
}

/// Reads the changes of the spooled WAL up to `to`. `archived` is the position before which the
/// spool keeps nothing, 0 in a new chain.
pub(super) async fn advance(
    log: &dyn ChangeLog,
    node: &Node,
    spool: &Path,
    to: &WalPosition,
    archived: u64,
) -> Result<()> {
    let stored = read_state(spool)?;
    for file in list(spool)? {
        let is_interrupted = stored.as_ref().is_none_or(|(end, _)| file.from >= *end);
        if is_interrupted || file.to < archived {
            files::remove_file(&file.path)?;
        }
    }
    let unread_from = match stored {
        Some((from, _)) if from >= to.bytes => return Ok(()),
        Some((from, state)) => match read_round(log, node, spool, from, to, &state).await {
            Ok(()) => return Ok(()),
            Err(e) if e.is_transient() => return Err(e),
            Err(e) => {
                tracing::warn!(
                    inside = e.internal_detail,
                    "some changes of {} are not listed: {e}",
                    node.plan.cluster_name
                );
                Some(from)
            }
        },
        None => (archived > 0).then_some(archived.min(to.bytes.saturating_sub(1))),
    };
    let state = log.read_changes(node, spool, to, None, Box::new(|_| Ok(()))).await?;
    let spool = spool.to_owned();
    let to = to.bytes;
    blocking(move || {
        if let Some(from) = unread_from {
            for file in list(&spool)?.iter().filter(|file| file.from >= from) {
                files::remove_file(&file.path)?;
            }
            files::create(round_path(&spool, UNREAD, from, to))?;
        }
        write_state(&spool, to, &state)
    })
    .await
}

async fn read_round(
    log: &dyn ChangeLog,
    node: &Node,
    spool: &Path,
    from: u64,
    to: &WalPosition,
    state: &[u8],
) -> Result<()> {
    let writer =
        |kind| ChangeWriter { path: round_path(spool, kind, from, to.bytes), encoder: None };
    let writers = Arc::new(Mutex::new([writer(ALL), writer(NOTABLE)]));
    let sink_writers = Arc::clone(&writers);
    let sink = Box::new(move |change: Change| {
        let [all, notable] = &mut *sink_writers.lock();
        if change.is_notable() {
            notable.push(&change)?;
        }
        all.push(&change)
    });
    let state = log.read_changes(node, spool, to, Some(state), sink).await?;
    let spool = spool.to_owned();
    let to = to.bytes;
    blocking(move || {
        writers.lock().iter_mut().try_for_each(ChangeWriter::finish)?;
        write_state(&spool, to, &state)
    })
    .await
}

/// Adds the changes that the shards have read in one round, in place of those of an interrupted
/// one. `archived` is as for [`advance`].
pub(super) fn add_round(
    spool: &Path,
    (from, to): (u64, u64),
    changes: &[Change],
    is_complete: bool,
    archived: u64,
) -> Result<()> {
    for file in list(spool)?.iter().filter(|file| file.from >= from || file.to < archived) {
        files::remove_file(&file.path)?;
    }
    for kind in [ALL, NOTABLE] {
        let mut writer = ChangeWriter { path: round_path(spool, kind, from, to), encoder: None };
        for change in changes.iter().filter(|change| kind == ALL || change.is_notable()) {
            writer.push(change)?;
        }
        writer.finish()?;
    }
    if !is_complete {
        files::create(round_path(spool, UNREAD, from, to))?;
    }
    write_state(spool, to, &[])
}

/// The changes of one part of the archive.
#[derive(Default)]
pub(super) struct PartChanges {
    /// The content of the part's [`CHANGES_FILE`].
    pub all: Vec<u8>,
    pub notable: Vec<Change>,
    /// Whether all WAL of the part was read for changes.
    pub is_complete: bool,
}

/// Collects the changes of the rounds that end after `from`, and up to `to`.
pub(super) fn collect(spool: &Path, from: u64, to: u64) -> Result<PartChanges> {
    let is_complete = read_state(spool)?.is_some_and(|(end, _)| end >= to);
    let mut part = PartChanges { is_complete, ..PartChanges::default() };
    for file in list(spool)?.iter().filter(|file| file.to > from && file.to <= to) {
        match file.kind.as_str() {
            ALL => part.all.extend(files::read(&file.path)?),
            NOTABLE => {
                for change in decode(files::open(&file.path)?)? {
                    part.notable.push(change?);
                }
                part.notable.sort_by_key(|change| Reverse((change.weight(), change.at)));
                part.notable.truncate(MAX_NOTABLE);
            }
            _ => part.is_complete = false,
        }
    }
    Ok(part)
}
