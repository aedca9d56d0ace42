//! Reads and writes keys at the target of a move, in slots that it imports. No value there is
//! replaced without a copy.

use super::slot;
use crate::{
    connect::Session,
    values::{Key, shown_key},
};
use mainstay_drivers::Result;
use mainstay_model::{Error, ErrorCode, text::pluralize};
use redis::{Cmd, FromRedisValue, Value, cmd, pipe};
use sha2::{Digest, Sha256};

/// What the name of a value begins with that had to make room for another one.
const CONFLICT_PREFIX: &str = "mainstay-conflict:";
const NAMED_CONFLICTS: usize = 5;

/// A key with its value, as `DUMP` returns it.
pub(super) struct DumpedKey {
    pub key: Key,
    /// Milliseconds since 1970, or 0 for never.
    expires: i64,
    value: Vec<u8>,
}

/// Keys that the source does not have are left out.
pub(super) async fn dump_at_source(source: &mut Session, keys: &[Key]) -> Result<Vec<DumpedKey>> {
    let questions = keys
        .iter()
        .flat_map(|key| [cmd("PEXPIRETIME").arg(key).to_owned(), cmd("DUMP").arg(key).to_owned()])
        .collect();
    let mut answers = source.ask_each("reading keys", questions, &["ASK"]).await?.into_iter();
    let mut dumped = vec![];
    for key in keys {
        if let (Some(Value::Int(expires)), Some(Value::BulkString(value))) =
            (answers.next(), answers.next())
        {
            dumped.push(DumpedKey { key: key.clone(), expires: expires.max(0), value });
        }
    }
    Ok(dumped)
}

/// The target answers for a slot that it imports only after `ASKING`.
async fn ask<T: FromRedisValue>(target: &mut Session, command: &Cmd) -> Result<T> {
    let mut both = pipe();
    both.cmd("ASKING").ignore().add_command(command.clone());
    let (answer,): (T,) = target.ask_all("reading a key that has arrived", &both).await?;
    Ok(answer)
}

/// `None` if the target does not have the key.
pub(super) async fn size(target: &mut Session, key: &Key) -> Result<Option<u64>> {
    ask(target, cmd("MEMORY").arg("USAGE").arg(key)).await
}

pub(super) async fn dump(target: &mut Session, key: &Key) -> Result<Option<DumpedKey>> {
    let expires: i64 = ask(target, cmd("PEXPIRETIME").arg(key)).await?;
    let value: Option<Vec<u8>> = ask(target, cmd("DUMP").arg(key)).await?;
    Ok(value.map(|value| DumpedKey { key: key.clone(), expires: expires.max(0), value }))
}

/// Returns whether the name was free. A value that has the name stays.
pub(super) async fn restore(target: &mut Session, name: &Key, dumped: &DumpedKey) -> Result<bool> {
    let mut restore = cmd("RESTORE-ASKING");
    restore.arg(name).arg(dumped.expires).arg(&dumped.value).arg("ABSTTL");
    let answers = target.ask_each("writing a key", vec![restore], &["BUSYKEY"]).await?;
    Ok(answers.first() != Some(&Value::Nil))
}

/// Whether the source's value of the key has all that `older`, the target's value, has.
pub(super) async fn is_contained(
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
    let kind: String = ask(target, cmd("TYPE").arg(key)).await?;
    let is_hash = kind == "hash";
    if !is_hash && kind != "set" {
        return Ok(false);
    }
    let mut cursor = 0u64;
    loop {
        let mut scan = cmd(if is_hash { "HSCAN" } else { "SSCAN" });
        scan.arg(key).arg(cursor).arg("COUNT").arg(1000);
        let (next, words): (u64, Vec<Vec<u8>>) = ask(target, &scan).await?;
        if !words.is_empty() && !has_elements(source, key, is_hash, &words).await? {
            return Ok(false);
        }
        if next == 0 {
            return Ok(true);
        }
        cursor = next;
    }
}

/// `words` are the members of a set, or the fields of a hash, each followed by its value.
async fn has_elements(
    source: &mut Session,
    key: &Key,
    is_hash: bool,
    words: &[Vec<u8>],
) -> Result<bool> {
    let mut question = cmd(if is_hash { "HMGET" } else { "SMISMEMBER" });
    question.arg(key);
    let mut expected = vec![];
    for element in words.chunks(if is_hash { 2 } else { 1 }) {
        question.arg(&element[0]);
        expected
            .push(element.get(1).map_or(Value::Int(1), |value| Value::BulkString(value.clone())));
    }
    let answers = source.ask_each("comparing a key", vec![question], &["ASK", "WRONGTYPE"]).await?;
    Ok(answers.first() == Some(&Value::Array(expected)))
}

/// Stores the value under another name in the same slot, so that it moves with its key.
pub(super) async fn keep_aside(target: &mut Session, older: &DumpedKey) -> Result<()> {
    restore(target, &conflict_name(older), older).await.map(drop)
}

/// The same value gets the same name, so a repeated attempt makes no second copy.
fn conflict_name(older: &DumpedKey) -> Key {
    let wanted = slot::of_key(&older.key);
    let tag = (0..u32::MAX)
        .find(|tag| slot::of_key(tag.to_string().as_bytes()) == wanted)
        .unwrap_or_default();
    let digest = hex::encode(&Sha256::digest(&older.value)[..4]);
    let mut name = format!("{CONFLICT_PREFIX}{{{tag}}}:{digest}:").into_bytes();
    name.extend(&older.key);
    name
}

/// An error unless `keys`, whose older values were kept aside, is empty.
pub(super) fn report_conflicts(keys: &[Key]) -> Result<()> {
    if keys.is_empty() {
        return Ok(());
    }
    let names: Vec<String> = keys.iter().take(NAMED_CONFLICTS).map(|key| shown_key(key)).collect();
    let more = if keys.len() > NAMED_CONFLICTS { ", …" } else { "" };
    let sentence = format!(
        "{} had two different values after a move of slots was interrupted: {}{more}. The value that clients used last has kept the \
         name. The other value is in a key named {CONFLICT_PREFIX}*:NAME; compare the two, then delete that key",
        pluralize(keys.len(), "key"),
        names.join(", ")
    );
    Err(Error::failed(ErrorCode::KeysInDoubt, sentence))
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
