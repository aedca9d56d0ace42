//! Keeps the writes that only the former primary has, in a data directory that PostgreSQL can
//! start.
//!
//! With reflinks the old directory stays whole. Otherwise it keeps the catalogues and every table
//! that those writes may have changed, and the files of the other large tables move to the
//! directory that is rewound.

use super::single_user::SingleUser;
use crate::{tools::ControlData, wal_names::segment_start_lsn};
use mainstay_drivers::{Result, files};
use mainstay_engine_support::{chown_to_node_user, reflink};
use mainstay_model::{Error, ErrorCode};
use std::{
    collections::BTreeSet,
    fs::{Metadata, Permissions},
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};
use tokio::task::spawn_blocking;

/// A table whose files are all smaller is always kept.
const LARGE_BYTES: u64 = 2 << 20;
/// The size of a WAL page. A checkpoint record is shorter than that.
const WAL_PAGE_BYTES: u64 = 8192;

/// Selects the OID and the hex-encoded name of each database. The limit -2 marks a database whose
/// `DROP` was interrupted.
const DATABASES: &str =
    "SELECT oid, encode(textsend(datname::text), 'hex') FROM pg_database WHERE datconnlimit <> -2";

/// Selects a row for each user table, with the files of the table, its TOAST table, and the indexes
/// of both. The system's own tables have OIDs below 16384.
const TABLE_FILES: &str = "
SELECT concat_ws(
    ' ',
    pg_relation_filepath(c.oid),
    pg_relation_filepath(c.reltoastrelid),
    (
        SELECT string_agg(pg_relation_filepath(indexrelid), ' ')
        FROM pg_index
        WHERE indrelid IN (c.oid, c.reltoastrelid)
    )
)
FROM pg_class c
WHERE c.oid >= 16384
    AND c.relkind IN ('r', 'm')
    AND c.relpersistence = 'p'
    AND NOT EXISTS (
        SELECT
        FROM pg_depend
        WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e'
    )";

/// Fills `into` with all files of the old directory, which keeps those that it still needs. The
/// writes to keep are in the relations `changed`, or anywhere if those are unknown.
pub(super) async fn split_data_directory(
    server: &SingleUser,
    changed: Option<BTreeSet<PathBuf>>,
    into: &Path,
) -> Result<()> {
    let old = &server.node;
    let unchanged = match changed {
        Some(changed) => unchanged_relations(server, &changed).await?,
        None => BTreeSet::new(),
    };
    let checkpoint = ControlData::read(old).await?.checkpoint;
    old.put_dir(into).await?;
    let mut transfers = vec![];
    for (path, metadata) in list_tree(&old.paths.data).await? {
        if metadata.is_dir() {
            old.put_dir(&into.join(&path)).await?;
            continue;
        }
        // After a clean stop, the server needs only the WAL with its checkpoint, which may reach
        // into the next file.
        let wal_begin = path
            .strip_prefix("pg_wal")
            .ok()
            .and_then(|name| segment_start_lsn(name.to_str()?, metadata.len()));
        let is_spare_wal = wal_begin.is_some_and(|begin| {
            begin + metadata.len() <= checkpoint || begin > checkpoint + WAL_PAGE_BYTES
        });
        let is_needed = !is_spare_wal && !unchanged.contains(&first_segment(&path));
        transfers.push((old.paths.data.join(&path), into.join(&path), is_needed));
    }
    let transferring = move || {
        transfers.iter().try_for_each(|(from, to, is_needed)| transfer(from, to, *is_needed))
    };
    spawn_blocking(transferring).await.map_err(Error::internal)??;
    chown_to_node_user(old, into).await
}

/// Clones a file with a reflink. Without reflinks, it copies a file that the old directory needs,
/// and moves any other.
fn transfer(from: &Path, to: &Path, is_needed: bool) -> io::Result<()> {
    let mut original = files::open(from)?;
    let mut copy = files::create(to)?;
    copy.set_permissions(Permissions::from_mode(0o600))?;
    match reflink(&original, &copy) {
        Ok(()) => Ok(()),
        Err(_) if is_needed => io::copy(&mut original, &mut copy).map(drop),
        Err(_) => files::rename(from, to),
    }
}

/// Returns the first file of a relation, which stands for all of its segments.
fn first_segment(file: &Path) -> PathBuf {
    file.with_extension("")
}

/// Returns the relations of the large tables in which nothing has changed.
async fn unchanged_relations(
    server: &SingleUser,
    changed: &BTreeSet<PathBuf>,
) -> Result<BTreeSet<PathBuf>> {
    let tree = list_tree(&server.node.paths.data).await?;
    let large: BTreeSet<_> = tree
        .iter()
        .filter(|(_, metadata)| metadata.is_file() && metadata.len() >= LARGE_BYTES)
        .map(|(path, _)| first_segment(path))
        .collect();
    let mut unchanged = BTreeSet::new();
    let databases = server.query("postgres", DATABASES).await?;
    for row in databases.lines() {
        let Some((oid, name)) = row.split_once('\t') else { continue };
        // A name that is not UTF-8 cannot be an argument, so such a database is kept whole.
        let Some(name) = hex::decode(name).ok().and_then(|bytes| String::from_utf8(bytes).ok())
        else {
            continue;
        };
        let dir = Path::new("base").join(oid);
        if !large.difference(changed).any(|path| path.starts_with(&dir)) {
            continue;
        }
        for table in server.query(&name, TABLE_FILES).await?.lines() {
            let relations: BTreeSet<_> = table.split(' ').map(PathBuf::from).collect();
            if relations.is_disjoint(changed) && !relations.is_disjoint(&large) {
                unchanged.extend(relations);
            }
        }
    }
    Ok(unchanged)
}

/// Lists everything below `data`, with relative paths. A directory comes before its content. Fails
/// if there is a tablespace, or an entry that is neither a file nor a directory.
pub(super) async fn list_tree(data: &Path) -> Result<Vec<(PathBuf, Metadata)>> {
    let data = data.to_owned();
    let listing = move || -> Result<Vec<(PathBuf, Metadata)>> {
        let mut found = vec![];
        let mut dirs = vec![PathBuf::new()];
        while let Some(dir) = dirs.pop() {
            for entry in files::read_dir(data.join(&dir))? {
                let entry = entry?;
                let path = dir.join(entry.file_name());
                let metadata = entry.metadata()?;
                if dir == Path::new("pg_tblspc") || !(metadata.is_dir() || metadata.is_file()) {
                    return Err(Error::failed(
                        ErrorCode::OddFile,
                        format!("its data has a link or a tablespace: {}", path.display()),
                    ));
                }
                dirs.extend(metadata.is_dir().then(|| path.clone()));
                found.push((path, metadata));
            }
        }
        Ok(found)
    };
    spawn_blocking(listing).await.map_err(Error::internal)?
}
