//! Reads and writes keys in the slots that the target of a move imports. No value there is replaced
//! without a copy.

use super::slot;
use crate::{
    connect::Session,
    values::{Key, shown_key},
};
use mainstay_drivers::Result;
use mainstay_model::{Error, ErrorCode, text::pluralize};
use redis::{Cmd, FromRedisValue, Value, cmd, pipe};
use sha2::{Digest, Sha256};

/// The prefix of the key that keeps the older of two conflicting values.
const CONFLICT_PREFIX: &str = "mainstay-conflict:";
const MAX_LISTED_CONFLICTS: usize = 5;

/// A key with its value, as `DUMP` returns it.
pub(super) struct DumpedKey {
    pub key: Key,
    /// The expiry time in milliseconds since 1970, or 0 for none.
    expires: i64,
    value: Vec<u8>,
}

/// Dumps the keys at the source. Keys that it does not have are left out.
pub(super) async fn dump_at_source(source: &mut Session, keys: &[Key]) -> Result<Vec<DumpedKey>> {
    let commands = keys
        .iter()
        .flat_map(|key| [cmd("PEXPIRETIME").arg(key).to_owned(), cmd("DUMP").arg(key).to_owned()])
        .collect();
    let mut replies = source.query_each("reading keys", commands, &["ASK"]).await?.into_iter();
    let mut dumped = vec![];
    for key in keys {
        if let (Some(Value::Int(expires)), Some(Value::BulkString(value))) =
            (replies.next(), replies.next())
        {
            dumped.push(DumpedKey { key: key.clone(), expires: expires.max(0), value });
        }
    }
    Ok(dumped)
}

/// Runs a command after `ASKING`, without which the target refuses keys of a slot that it imports.
async fn query_importing<T: FromRedisValue>(target: &mut Session, command: &Cmd) -> Result<T> {
    let mut pipeline = pipe();
    pipeline.cmd("ASKING").ignore().add_command(command.clone());
    let (reply,): (T,) = target.query_pipeline("reading a key that has arrived", &pipeline).await?;
    Ok(reply)
}

/// Returns the memory that the key takes, or `None` if the target does not have it.
pub(super) async fn memory_usage(target: &mut Session, key: &Key) -> Result<Option<u64>> {
    query_importing(target, cmd("MEMORY").arg("USAGE").arg(key)).await
}

pub(super) async fn dump_at_target(target: &mut Session, key: &Key) -> Result<Option<DumpedKey>> {
    let expires: i64 = query_importing(target, cmd("PEXPIRETIME").arg(key)).await?;
    let value: Option<Vec<u8>> = query_importing(target, cmd("DUMP").arg(key)).await?;
    Ok(value.map(|value| DumpedKey { key: key.clone(), expires: expires.max(0), value }))
}

/// Writes the value under `name`, unless that key exists. Returns whether it was written.
pub(super) async fn restore_if_absent(
    target: &mut Session,
    name: &Key,
    dumped: &DumpedKey,
) -> Result<bool> {
    let mut restore = cmd("RESTORE-ASKING");
    restore.arg(name).arg(dumped.expires).arg(&dumped.value).arg("ABSTTL");
    let replies = target.query_each("writing a key", vec![restore], &["BUSYKEY"]).await?;
    Ok(replies.first() != Some(&Value::Nil))
}

/// Whether the source's value of the key contains all of `older`, the target's value.
pub(super) async fn is_contained_in_source(
    source: &mut Session,
    target: &mut Session,
    older: &DumpedKey,
) -> Result<bool> {
    let key = &older.key;
    let newer = dump_at_source(source, std::slice::from_ref(key)).await?;
    if newer.iter().any(|newer| newer.value == older.value) {
        return Ok(true);
    }
    // The dumps of equal hashes and sets differ in the order of their elements.
    let kind: String = query_importing(target, cmd("TYPE").arg(key)).await?;
    let is_hash = kind == "hash";
    if !is_hash && kind != "set" {
        return Ok(false);
    }
    let mut cursor = 0u64;
    loop {
        let mut scan = cmd(if is_hash { "HSCAN" } else { "SSCAN" });
        scan.arg(key).arg(cursor).arg("COUNT").arg(1000);
        let (next, words): (u64, Vec<Vec<u8>>) = query_importing(target, &scan).await?;
        if !words.is_empty() && !has_elements(source, key, is_hash, &words).await? {
            return Ok(false);
        }
        if next == 0 {
            return Ok(true);
        }
        cursor = next;
    }
}

/// Whether the source's value has these elements. `words` are the members of a set, or the fields
/// of a hash, each followed by its value.
async fn has_elements(
    source: &mut Session,
    key: &Key,
    is_hash: bool,
    words: &[Vec<u8>],
) -> Result<bool> {
    let mut command = cmd(if is_hash { "HMGET" } else { "SMISMEMBER" });
    command.arg(key);
    let mut expected = vec![];
    for element in words.chunks(if is_hash { 2 } else { 1 }) {
        command.arg(&element[0]);
        // `HMGET` replies with the field's value, and `SMISMEMBER` with 1.
        expected
            .push(element.get(1).map_or(Value::Int(1), |value| Value::BulkString(value.clone())));
    }
    let replies =
        source.query_each("comparing a key", vec![command], &["ASK", "WRONGTYPE"]).await?;
    Ok(replies.first() == Some(&Value::Array(expected)))
}

/// Stores the value under another name in the same slot, so that it moves with its key.
pub(super) async fn save_conflicting_value(target: &mut Session, older: &DumpedKey) -> Result<()> {
    restore_if_absent(target, &conflict_name(older), older).await.map(drop)
}

/// Returns a key name in the same slot. The same value gets the same name, so a repeated attempt
/// makes no second copy.
fn conflict_name(older: &DumpedKey) -> Key {
    let key_slot = slot::of_key(&older.key);
    // Find a number that, as the hash tag `{number}`, puts the name into the key's slot.
    let tag = (0..u32::MAX)
        .find(|tag| slot::of_key(tag.to_string().as_bytes()) == key_slot)
        .unwrap_or_default();
    let digest = hex::encode(&Sha256::digest(&older.value)[..4]);
    let mut name = format!("{CONFLICT_PREFIX}{{{tag}}}:{digest}:").into_bytes();
    name.extend(&older.key);
    name
}

/// Fails with a report of the `keys` whose older values were saved under other names, if there are
/// any.
pub(super) fn require_no_conflicts(keys: &[Key]) -> Result<()> {
    if keys.is_empty() {
        return Ok(());
    }
    let names: Vec<String> =
        keys.iter().take(MAX_LISTED_CONFLICTS).map(|key| shown_key(key)).collect();
    let more = if keys.len() > MAX_LISTED_CONFLICTS { ", …" } else { "" };
    let message = format!(
        "{} had two different values after a move of slots was interrupted: {}{more}. The value that clients used last has kept the \
         name. The other value is in a key named {CONFLICT_PREFIX}*:NAME; compare the two, then delete that key",
        pluralize(keys.len(), "key"),
        names.join(", ")
    );
    Err(Error::failed(ErrorCode::KeysInDoubt, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_is_kept_aside_stays_in_the_slot_of_its_key() {
        for key in ["bigg", "{user7}:cart", "a{}b}", ""] {
            let name = |value: &str| {
                conflict_name(&DumpedKey { key: key.into(), expires: 0, value: value.into() })
            };
            assert_eq!(slot::of_key(&name("old")), slot::of_key(key.as_bytes()), "{key}");
            assert!(name("old").ends_with(key.as_bytes()));
            assert_ne!(name("old"), name("older"));
        }
    }
}
