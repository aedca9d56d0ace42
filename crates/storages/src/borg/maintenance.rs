//! Deletes archives and frees their space, unless the repository is append-only. It also measures a
//! repository, and deletes a local one as a whole.
//!
//! In an append-only repository, a deletion only appends an entry: the archive is no longer listed,
//! but its record and data stay, and can be recovered, until the repository is compacted on the
//! server. The archive would be neither kept nor gone, so the deletion is refused.

use super::{
    address::Address, archives::BorgArchive, error_output, process::SHORT_TIMEOUT, repo::Repo,
};
use crate::{
    backends::{LocalObjects, Objects},
    pool::PoolLane,
};
use mainstay_drivers::{runtime::ToolOutput, storage::StorageUsage};
use mainstay_model::{Error, ErrorCode, Result, Time};
use serde::Deserialize;
use std::{collections::HashSet, ffi::OsStr, fs, path::Path, sync::Arc};

const ARCHIVES_PER_DELETION: usize = 50;

/// A pending archive that is older than this counts as abandoned.
const ABANDONED_AFTER_MICROS: i64 = 24 * 3600 * 1_000_000;

/// Deletes the backups with these IDs, unless the repository is append-only.
pub async fn delete(repo: &Repo, ids: &[String]) -> Result<()> {
    let wanted: HashSet<&String> = ids.iter().collect();
    let existing: Vec<String> = repo
        .list_archives()
        .await?
        .into_iter()
        .filter(|archive| archive.backup().is_some() && wanted.contains(&archive.name))
        .map(|archive| archive.name)
        .collect();
    if existing.is_empty() {
        return Ok(());
    }
    if is_append_only(repo).await? {
        return Err(append_only_error(repo, "backups cannot be deleted from this host"));
    }
    delete_archives(repo, &existing).await
}

pub async fn delete_archives(repo: &Repo, names: &[String]) -> Result<()> {
    for batch in names.chunks(ARCHIVES_PER_DELETION) {
        let operands: Vec<String> =
            std::iter::once(repo.url.clone()).chain(batch.iter().cloned()).collect();
        repo.run_with_reserve(&["delete"], &operands).await?;
    }
    Ok(())
}

pub fn append_only_error(repo: &Repo, consequence: &str) -> Error {
    Error::conflict(
        ErrorCode::AppendOnly,
        format!(
            "the Borg repository at {} is append-only, so {consequence}; delete old backups on the Borg server with borg delete and borg compact",
            repo.url
        ),
    )
}

/// Whether the repository is append-only. A local repository says so in its config. A server does
/// not, so this runs a compaction, which an append-only server skips, and caches the answer.
pub async fn is_append_only(repo: &Repo) -> Result<bool> {
    if let Address::Local(_) = *repo.address {
        return Ok(is_append_only_locally(repo));
    }
    let is_append_only = repo
        .state
        .append_only
        .get_or_try_init(|| async { compact(repo).await.map(|freed| freed.is_none()) })
        .await?;
    Ok(*is_append_only)
}

pub fn is_append_only_locally(repo: &Repo) -> bool {
    !repo.address.is_remote() && config_is_append_only(Path::new(&repo.url))
}

fn config_is_append_only(path: &Path) -> bool {
    let config = fs::read_to_string(path.join("config")).unwrap_or_default();
    let value = config
        .lines()
        .find_map(|line| line.strip_prefix("append_only")?.trim_start().strip_prefix('='));
    value.is_some_and(|value| {
        matches!(value.trim().to_ascii_lowercase().as_str(), "1" | "yes" | "true" | "on")
    })
}

/// How many compactions must report nothing before the server counts as append-only. Borg exits
/// once it has the server's reply, and can miss log messages that are still on their way.
const COMPACT_ATTEMPTS: u32 = 8;

/// Returns the bytes freed, or `None` if the repository does not allow compaction.
async fn compact(repo: &Repo) -> Result<Option<u64>> {
    for _ in 0..COMPACT_ATTEMPTS {
        if let Some(bytes) = compact_once(repo).await? {
            return Ok(Some(bytes));
        }
    }
    Ok(None)
}

/// Runs `borg compact`. Returns the bytes freed, or `None` if Borg did not report any number.
pub async fn compact_once(repo: &Repo) -> Result<Option<u64>> {
    Ok(freed_bytes(
        &repo.run_with_reserve(&["compact", "--info"], std::slice::from_ref(&repo.url)).await?,
    ))
}

/// Parses a message such as "compaction freed about 1.5 MB" in Borg's log.
fn freed_bytes(output: &ToolOutput) -> Option<u64> {
    error_output::log_messages(output).iter().find_map(|message| {
        let (_, rest) = message.split_once("compaction freed about ")?;
        let mut words = rest.split_whitespace();
        let number: f64 = words.next()?.parse().ok()?;
        let factor = match words.next()? {
            "B" => 1.0,
            "kB" => 1e3,
            "MB" => 1e6,
            "GB" => 1e9,
            "TB" => 1e12,
            _ => 1e15,
        };
        Some((number * factor).max(0.0) as u64)
    })
}

/// Deletes the stale archives of failed backups, and compacts the repository. Returns the bytes
/// freed.
pub async fn prune(repo: &Repo) -> Result<u64> {
    if is_append_only(repo).await? {
        return Err(append_only_error(repo, "no space can be freed"));
    }
    let now = Time::from(jiff::Timestamp::now());
    let is_stale = |archive: &BorgArchive| {
        archive.is_pending()
            && archive
                .time()
                .is_ok_and(|time| now.micros() - time.micros() > ABANDONED_AFTER_MICROS)
    };
    let names: Vec<String> = repo
        .list_archives()
        .await?
        .into_iter()
        .filter(is_stale)
        .map(|archive| archive.name)
        .collect();
    delete_archives(repo, &names).await?;
    let freed =
        compact(repo).await?.ok_or_else(|| append_only_error(repo, "no space can be freed"))?;
    repo.create_reserve().await;
    Ok(freed)
}

#[derive(Deserialize)]
struct InfoOutput {
    cache: Cache,
}

#[derive(Deserialize)]
struct Cache {
    stats: CacheStats,
}

#[derive(Deserialize)]
struct CacheStats {
    unique_csize: u64,
}

/// Returns the size of the repository's data after compression and deduplication.
pub async fn stored_bytes(repo: &Repo) -> Result<u64> {
    let output =
        repo.run(&["info", "--json"], std::slice::from_ref(&repo.url), SHORT_TIMEOUT).await?;
    let info: InfoOutput = serde_json::from_slice(&output.stdout).map_err(Error::internal)?;
    Ok(info.cache.stats.unique_csize)
}

pub async fn usage(repo: &Repo) -> Result<StorageUsage> {
    let repository_bytes = stored_bytes(repo).await?;
    let snapshots =
        repo.list_archives().await?.iter().filter(|archive| archive.backup().is_some()).count()
            as u64;
    Ok(StorageUsage { repository_bytes, snapshots })
}

pub async fn destroy_local(repo: &Repo) -> Result<()> {
    if is_append_only_locally(repo) {
        return Err(append_only_error(repo, "it was not deleted"));
    }
    let path = Path::new(&repo.url).to_owned();
    repo.pool.run(PoolLane::Quick, move |_| remove_directories(&path)).await
}

/// Deletes the key repositories next to the local repository at `path`, and then that repository.
fn remove_directories(path: &Path) -> Result<()> {
    let sibling = |name: &OsStr| path.with_file_name(name);
    let key_prefix = format!("{}.key-", path.file_name().unwrap_or_default().to_string_lossy());
    let siblings = path
        .parent()
        .and_then(|dir| fs::read_dir(dir).ok())
        .into_iter()
        .flatten()
        .flatten()
        .map(|e| e.file_name());
    for name in siblings.filter(|name| name.to_string_lossy().starts_with(&key_prefix)) {
        LocalObjects::new(sibling(&name), Arc::default()).destroy()?;
    }
    LocalObjects::new(path.to_owned(), Arc::default()).destroy()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn freed_space_is_read_from_what_borg_says() {
        let output = |text: &str| ToolOutput { status: 0, stdout: vec![], stderr: text.into() };
        let line =
            r#"{"message":"compaction freed about 12.50 MB repository space.","levelname":"INFO"}"#;
        assert_eq!(freed_bytes(&output(line)), Some(12_500_000));
        assert_eq!(freed_bytes(&output("")), None);
    }
}
