//! The data of one shard from the snapshots of others. The isolated server loads one file after the
//! other, and after each deletes the keys of other slots.

use super::slot;
use crate::{
    config::service,
    connect::{Session, admin_within},
    flavour::Flavour,
    info::Info,
    key_counts::hashes_not_loaded,
    names::DUMP,
    restore::read_through,
};
use mainstay_drivers::{Result, engine::Node, files::unblocked, sharding::RestoredShard};
use mainstay_engine_support::{remove_dir, remove_file};
use mainstay_model::{Error, ErrorCode, backup::Check, shard::HashSlots};
use redis::cmd;
use std::time::Duration;

/// The server answers when it has loaded a whole file.
const LOAD_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
const KEYS_AT_ONCE: usize = 2000;

pub(super) async fn merge(
    flavour: &Flavour,
    node: &Node,
    parts: &[RestoredShard],
    slots: Option<&HashSlots>,
) -> Result<Vec<Check>> {
    let mut session = admin_within(node, LOAD_TIMEOUT).await?;
    let dump = node.paths.data.join(DUMP);
    let mut wrong = vec![];
    for (n, RestoredShard { directory, facts }) in parts.iter().enumerate() {
        if n > 0 {
            let incomplete = |_| {
                Error::integrity(format!(
                    "the backup has no {DUMP} of {}, so it is not complete",
                    facts.node
                ))
            };
            unblocked::rename(directory.join(DUMP), &dump).await.map_err(incomplete)?;
            remove_dir(directory).await?;
            let file = read_through(flavour.name, node).await?;
            if file.failed() {
                return Ok(vec![file]);
            }
            session
                .ask::<()>(
                    "loading a snapshot",
                    cmd("DEBUG").arg("RELOAD").arg("NOSAVE").arg("NOFLUSH").arg("MERGE"),
                )
                .await?;
        }
        let info = session.info().await?;
        let log = unblocked::read(service(flavour, node).spec.log_file).await.unwrap_or_default();
        let number = |name| info.number::<u64>(name).unwrap_or(0);
        let found = number("rdb_last_load_keys_loaded")
            + number("rdb_last_load_keys_expired")
            + hashes_not_loaded(&String::from_utf8_lossy(&log));
        wrong.extend(differs(&facts.node, found, facts.exact.get("keys.db0")));
        let Some(slots) = slots else { continue };
        only_database_0(&info, "the backup")?;
        if facts.slots.as_ref().is_none_or(|had| !had.without(slots).is_empty()) {
            keep_only(&mut session, slots).await?;
        }
    }
    // The file has other keys than the server. A backup that is opened, or whose keys are
    // extracted, is started from it again.
    match slots {
        Some(_) => remove_file(&dump).await?,
        None => session.ask("saving the keys", &cmd("SAVE")).await?,
    }
    let detail = format!(
        "{} keys from {}",
        session.info().await?.keys(),
        mainstay_model::text::pluralize(parts.len(), "snapshot")
    );
    Ok(vec![Check::new(
        "key_counts",
        wrong.is_empty(),
        if wrong.is_empty() { detail } else { wrong.join("; ") },
    )])
}

fn differs(source: &str, found: u64, counted: Option<&u64>) -> Option<String> {
    counted.filter(|counted| **counted != found).map(|counted| {
        format!("the snapshot of {source} has {found} keys, but the source had {counted}")
    })
}

pub(super) fn only_database_0(info: &Info, whose: &str) -> Result<()> {
    let Some((db, keys)) = info.keyspace().into_iter().find(|(db, _)| *db != 0) else {
        return Ok(());
    };
    let keys = mainstay_model::text::pluralize(keys.keys, "key");
    let sentence = format!(
        "{whose} has {keys} in database {db}, but shards have only database 0; move the keys there with MOVE, or delete them"
    );
    Err(Error::conflict(ErrorCode::NotShardable, sentence))
}

async fn keep_only(session: &mut Session, slots: &HashSlots) -> Result<()> {
    let mut cursor = "0".to_string();
    loop {
        let mut keys: Vec<Vec<u8>>;
        (cursor, keys) = session
            .ask("listing the keys", cmd("SCAN").arg(&cursor).arg("COUNT").arg(KEYS_AT_ONCE))
            .await?;
        keys.retain(|key| !slots.contains(slot::of_key(key)));
        if !keys.is_empty() {
            session.ask::<()>("deleting the keys of other shards", cmd("DEL").arg(keys)).await?;
        }
        if cursor == "0" {
            return Ok(());
        }
    }
}
