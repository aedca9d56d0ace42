//! Builds the data of one shard from the snapshots of several. The isolated server loads one file
//! after the other, and after each deletes the keys of other slots.

use super::slot;
use crate::{
    config::service,
    connect::{Session, admin_session_with_timeout},
    flavour::Flavour,
    info::Info,
    key_counts::hashes_not_loaded,
    names::DUMP_FILE,
    restore::run_check_rdb,
};
use mainstay_drivers::{Result, engine::Node, files::unblocked, sharding::RestoredShard};
use mainstay_engine_support::{remove_dir, remove_file};
use mainstay_model::{Error, ErrorCode, backup::Check, shard::HashSlots};
use redis::cmd;
use std::time::Duration;

/// The server replies only when it has loaded a whole file.
const LOAD_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
const KEYS_AT_ONCE: usize = 2000;

/// Loads the snapshots of `parts`, and keeps the keys of `slots`, or all keys for `None`. The
/// server has loaded the first part at its start.
pub(super) async fn merge(
    flavour: &Flavour,
    node: &Node,
    parts: &[RestoredShard],
    slots: Option<&HashSlots>,
) -> Result<Vec<Check>> {
    let mut session = admin_session_with_timeout(node, LOAD_TIMEOUT).await?;
    let dump = node.paths.data.join(DUMP_FILE);
    let mut problems = vec![];
    for (i, RestoredShard { directory, facts: backup }) in parts.iter().enumerate() {
        if i > 0 {
            let incomplete = |_| {
                Error::integrity(format!(
                    "the backup has no {DUMP_FILE} of {}, so it is not complete",
                    backup.node
                ))
            };
            unblocked::rename(directory.join(DUMP_FILE), &dump).await.map_err(incomplete)?;
            remove_dir(directory).await?;
            let file_check = run_check_rdb(flavour.name, node).await?;
            if file_check.failed() {
                return Ok(vec![file_check]);
            }
            session
                .query::<()>(
                    "loading a snapshot",
                    cmd("DEBUG").arg("RELOAD").arg("NOSAVE").arg("NOFLUSH").arg("MERGE"),
                )
                .await?;
        }
        // These counters and the log's last report are about the file that was loaded last.
        let info = session.info().await?;
        let log = unblocked::read(service(flavour, node).spec.log_file).await.unwrap_or_default();
        let number = |name| info.number::<u64>(name).unwrap_or(0);
        let loaded = number("rdb_last_load_keys_loaded")
            + number("rdb_last_load_keys_expired")
            + hashes_not_loaded(&String::from_utf8_lossy(&log));
        problems.extend(count_mismatch(&backup.node, loaded, backup.exact.get("keys.db0")));
        let Some(slots) = slots else { continue };
        require_only_database_0(&info, "the backup")?;
        // The backup of a cluster without shards lists no slots, and may have keys of any.
        let may_have_other_slots = backup
            .slots
            .as_ref()
            .is_none_or(|backup_slots| !backup_slots.without(slots).is_empty());
        if may_have_other_slots {
            delete_keys_outside(&mut session, slots).await?;
        }
    }
    // The file no longer matches the server's keys. It is saved if there are no `slots`, because
    // browsing a backup or extracting keys starts a server from it again.
    match slots {
        Some(_) => remove_file(&dump).await?,
        None => session.query("saving the keys", &cmd("SAVE")).await?,
    }
    let detail = format!(
        "{} keys from {}",
        session.info().await?.keys(),
        mainstay_model::text::pluralize(parts.len(), "snapshot")
    );
    Ok(vec![Check::new(
        "key_counts",
        problems.is_empty(),
        if problems.is_empty() { detail } else { problems.join("; ") },
    )])
}

fn count_mismatch(source: &str, loaded: u64, counted: Option<&u64>) -> Option<String> {
    counted.filter(|counted| **counted != loaded).map(|counted| {
        format!("the snapshot of {source} has {loaded} keys, but the source had {counted}")
    })
}

/// Fails if the server has keys outside database 0. `subject` names their owner in the error.
pub(super) fn require_only_database_0(info: &Info, subject: &str) -> Result<()> {
    let Some((db, keys)) = info.keyspace().into_iter().find(|(db, _)| *db != 0) else {
        return Ok(());
    };
    let keys = mainstay_model::text::pluralize(keys.keys, "key");
    let message = format!(
        "{subject} has {keys} in database {db}, but shards have only database 0; move the keys there with MOVE, or delete them"
    );
    Err(Error::conflict(ErrorCode::NotShardable, message))
}

async fn delete_keys_outside(session: &mut Session, slots: &HashSlots) -> Result<()> {
    let mut cursor = "0".to_string();
    loop {
        let (next, mut keys): (String, Vec<Vec<u8>>) = session
            .query("listing the keys", cmd("SCAN").arg(&cursor).arg("COUNT").arg(KEYS_AT_ONCE))
            .await?;
        keys.retain(|key| !slots.contains(slot::of_key(key)));
        if !keys.is_empty() {
            session.query::<()>("deleting the keys of other shards", cmd("DEL").arg(keys)).await?;
        }
        if next == "0" {
            return Ok(());
        }
        cursor = next;
    }
}
