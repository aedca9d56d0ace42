//! Compares the type, expiry time and content of keys on two servers.
//!
//! Equal dumps mean equal values. But the dumps of equal values differ between versions and
//! encodings, and in the order of a hash table. So if the dumps differ, the elements are read with
//! the commands of their type.

use crate::{
    connect::Session,
    values::{Key, Server, StoredValue, now_millis, shown_key},
};
use mainstay_drivers::Result;
use mainstay_model::{error::sanitize, text::pluralize};
use redis::{Cmd, Value, cmd};
use std::collections::BTreeMap;

/// The reply of `HPEXPIRETIME` for a field without an expiry time.
const NO_EXPIRY: i64 = -1;
/// The bytes in the header of a HyperLogLog that cache its cardinality.
const HLL_CACHE_BYTES: std::ops::Range<usize> = 8..16;

/// A key that expires within this time may be gone on one side already. An expiry time that was
/// computed from a TTL may be off by as much.
const EXPIRY_MARGIN_MS: i64 = 2000;
/// A dump ends with its RDB version and a checksum.
const DUMP_FOOTER_BYTES: usize = 10;
/// A dump begins with its RDB type. Hashes with fields that expire have this type or a higher one.
const EXPIRING_HASH_TYPE: u8 = 22;
/// Dragonfly's RDB types for hashes and sets with members that expire. Before 1.40, and for sets,
/// no command of Redis reads these times.
const DRAGONFLY_EXPIRING_TYPES: [u8; 2] = [31, 32];
/// Dragonfly shortens TTLs to 8.5 years, so all times more than 8 years ahead count as equal.
const DRAGONFLY_MAX_TTL_MS: i64 = 8 * 365 * 24 * 3600 * 1000;

/// One part of a key's value.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Element {
    /// A hash field, a member, a list item, a word of a stream, or a whole string.
    item: Vec<u8>,
    /// The value of a hash field, or the score in a sorted set. Empty for other types.
    value: Vec<u8>,
    /// The expiry time of a hash field, in milliseconds since 1970.
    expires: Option<i64>,
}

pub(super) struct Difference {
    pub key: Key,
    /// Whether only the target has the key.
    pub is_extra: bool,
    description: &'static str,
}

impl std::fmt::Display for Difference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the key {} {}", shown_key(&self.key), self.description)
    }
}

#[derive(Default)]
pub(super) struct Comparison {
    /// Whether consumer groups are ignored. They change without an invalidation message while the
    /// source accepts writes.
    pub skips_groups: bool,
    /// The number of keys, by type, whose dumps differ and whose elements no command here can read.
    unreadable: BTreeMap<String, u64>,
    /// The number of keys that expire so late that Dragonfly may have shortened their TTL.
    shortened_ttls: u64,
}

impl Comparison {
    /// Compares `keys` on the source with the keys named `copies` on the target.
    pub async fn differences(
        &mut self,
        source: &mut Server,
        target: &mut Server,
        keys: &[Key],
        copies: &[Key],
    ) -> Result<Vec<Difference>> {
        let (source_values, target_values) =
            tokio::try_join!(source.read(keys), target.read(copies))?;
        let max_expiry =
            if target.is_dragonfly { now_millis() + DRAGONFLY_MAX_TTL_MS } else { i64::MAX };
        let expiry = |value: &StoredValue| value.expires.map(|time| time.min(max_expiry));
        self.shortened_ttls +=
            source_values.iter().flatten().filter(|value| value.expires > Some(max_expiry)).count()
                as u64;
        // First compare the dumps. Only the keys whose dumps differ are read by element.
        let mut unequal_indexes = vec![];
        for (i, pair) in source_values.iter().zip(&target_values).enumerate() {
            match pair {
                (Some(original), Some(copy))
                    if original.kind == copy.kind
                        && dump_without_footer(original) == dump_without_footer(copy) => {}
                (Some(original), Some(copy))
                    if original.kind == copy.kind
                        && !is_readable(original, source.is_dragonfly) =>
                {
                    *self.unreadable.entry(original.kind.clone()).or_default() += 1;
                }
                (None, None) => {}
                _ => unequal_indexes.push(i),
            }
        }
        let (source_elements, target_elements) = tokio::try_join!(
            self.read_elements(&mut source.session, keys, &source_values, &unequal_indexes),
            self.read_elements(&mut target.session, copies, &target_values, &unequal_indexes)
        )?;
        // Keys and fields that expire before this time count as gone on both servers.
        let horizon = now_millis() + source.clock_offset + EXPIRY_MARGIN_MS;
        // Expiry times are copied exactly only from version 7 on, and not to Dragonfly.
        let tolerance =
            if source.is_7_or_later && !target.is_dragonfly { 0 } else { EXPIRY_MARGIN_MS };
        let mut differences = vec![];
        for (i, key) in keys.iter().enumerate() {
            let original = &source_values[i];
            let copy = &target_values[i];
            let original_elements = unexpired_elements(original, source_elements.get(&i), horizon);
            let copy_elements = unexpired_elements(copy, target_elements.get(&i), horizon);
            // The first arm that matches decides. The elements are `None` for a key that is absent
            // or about to expire, and two empty lists for a key that was not read by element.
            let description = match (original_elements, copy_elements, original, copy) {
                (None, None, ..) => continue,
                (_, _, Some(a), Some(b)) if a.kind != b.kind => "has another type",
                (_, _, Some(a), Some(b)) if !same_time(expiry(a), expiry(b), tolerance) => {
                    "has another expiry time"
                }
                (Some(a), Some(b), ..) if a == b => continue,
                (_, _, _, None) => "is missing",
                (_, _, None, _) => "is not at the source",
                (_, _, Some(a), Some(b))
                    if a.expires.into_iter().chain(b.expires).any(|time| time <= horizon) =>
                {
                    continue;
                }
                _ => "has another value",
            };
            differences.push(Difference {
                key: key.clone(),
                is_extra: original.is_none(),
                description,
            });
        }
        Ok(differences)
    }

    /// Returns a note for each thing that could not be compared exactly.
    pub fn notes(&self) -> Vec<String> {
        let note = |(kind, keys): (&String, &u64)| {
            format!(
                "copied, but not compared by content: {} of the type {}",
                pluralize(*keys, "key"),
                sanitize(kind)
            )
        };
        let shortened_ttls = (self.shortened_ttls > 0).then(|| {
            format!(
                "Dragonfly keeps an expiring key for at most 8.5 years; that affects up to {}",
                pluralize(self.shortened_ttls, "key")
            )
        });
        self.unreadable.iter().map(note).chain(shortened_ttls).collect()
    }

    /// Reads the elements of the keys at `indexes`, in an order that does not depend on the server.
    async fn read_elements(
        &self,
        session: &mut Session,
        keys: &[Key],
        values: &[Option<StoredValue>],
        indexes: &[usize],
    ) -> Result<BTreeMap<usize, Vec<Element>>> {
        let readable = |i: &usize| {
            values[*i]
                .as_ref()
                .and_then(|value| Some(((*i, value), read_command(&value.kind, &keys[*i])?)))
        };
        let (requested, commands): (Vec<_>, Vec<_>) = indexes.iter().filter_map(readable).unzip();
        let replies = session.query_each("reading the values", commands, &["WRONGTYPE"]).await?;
        let mut by_index = BTreeMap::new();
        // The indexes of the hashes whose fields may expire, and the commands that read the times.
        let mut expiring = vec![];
        let mut commands = vec![];
        for ((i, value), reply) in requested.into_iter().zip(replies) {
            let mut elements = to_elements(&value.kind, reply);
            if value.kind == "stream" && !self.skips_groups {
                let state = stream_state(session, &keys[i]).await?;
                let to_element = |item| Element { item, value: vec![], expires: None };
                elements.extend(state.into_iter().map(to_element));
            } else if value.kind == "hash"
                && value.dump.first() >= Some(&EXPIRING_HASH_TYPE)
                && !elements.is_empty()
            {
                let fields: Vec<_> = elements.iter().map(|element| &element.item).collect();
                commands.push(
                    cmd("HPEXPIRETIME")
                        .arg(&keys[i])
                        .arg("FIELDS")
                        .arg(fields.len())
                        .arg(fields)
                        .to_owned(),
                );
                expiring.push(i);
            }
            by_index.insert(i, elements);
        }
        for (i, times) in expiring
            .into_iter()
            .zip(session.query_each("reading when fields expire", commands, &["WRONGTYPE"]).await?)
        {
            let mut times = times.into_sequence().unwrap_or_default().into_iter();
            for element in by_index.entry(i).or_default() {
                element.expires = match times.next() {
                    Some(Value::Int(NO_EXPIRY)) => None,
                    Some(Value::Int(time)) => Some(time),
                    // The field no longer exists, so it counts as expired long ago.
                    _ => Some(0),
                };
            }
        }
        Ok(by_index)
    }
}

fn dump_without_footer(value: &StoredValue) -> &[u8] {
    &value.dump[..value.dump.len().saturating_sub(DUMP_FOOTER_BYTES)]
}

/// Whether commands can read all of a value's content.
fn is_readable(value: &StoredValue, is_dragonfly: bool) -> bool {
    let has_expiring_members = is_dragonfly
        && value.dump.first().is_some_and(|kind| DRAGONFLY_EXPIRING_TYPES.contains(kind));
    !has_expiring_members && read_command(&value.kind, b"").is_some()
}

fn same_time(a: Option<i64>, b: Option<i64>, tolerance: i64) -> bool {
    a.zip(b).map_or(a == b, |(a, b)| (a - b).abs() <= tolerance)
}

/// Returns the elements of a key that still exist at the time `horizon`, or `None` if the key does
/// not. The list is empty if no elements were read.
fn unexpired_elements<'a>(
    value: &Option<StoredValue>,
    elements: Option<&'a Vec<Element>>,
    horizon: i64,
) -> Option<Vec<&'a Element>> {
    let lasts = |expires: Option<i64>| expires.is_none_or(|time| time > horizon);
    let value = value.as_ref().filter(|value| lasts(value.expires))?;
    let remaining: Vec<_> =
        elements.into_iter().flatten().filter(|element| lasts(element.expires)).collect();
    // A hash is deleted together with its last field.
    (value.kind != "hash" || elements.is_none() || !remaining.is_empty()).then_some(remaining)
}

/// Returns the command that reads all elements of a value of this type.
fn read_command(kind: &str, key: &[u8]) -> Option<Cmd> {
    let (name, arguments): (_, &[&str]) = match kind {
        "string" => ("GET", &[]),
        "list" => ("LRANGE", &["0", "-1"]),
        "set" => ("SMEMBERS", &[]),
        "zset" => ("ZRANGE", &["0", "-1", "WITHSCORES"]),
        "hash" => ("HGETALL", &[]),
        "stream" => ("XRANGE", &["-", "+"]),
        _ => return None,
    };
    Some(cmd(name).arg(key).arg(arguments).to_owned())
}

/// Converts a reply to elements that are equal for equal values on any server.
fn to_elements(kind: &str, reply: Value) -> Vec<Element> {
    let mut words = flatten_reply(reply).into_iter();
    let mut elements = vec![];
    while let Some(mut word) = words.next() {
        let value = match kind {
            "hash" => words.next().unwrap_or_default(),
            "zset" => normalise_score(words.next().unwrap_or_default()),
            _ => vec![],
        };
        // `PFCOUNT` caches its last result in a HyperLogLog, even on a server that accepts no
        // writes.
        if kind == "string" && word.len() >= HLL_CACHE_BYTES.end && word.starts_with(b"HYLL") {
            word[HLL_CACHE_BYTES].fill(0);
        }
        elements.push(Element { item: word, value, expires: None });
    }
    if matches!(kind, "set" | "hash") {
        elements.sort_unstable();
    }
    elements
}

/// Converts a score to the bytes of its number. Versions print the same number with different
/// digits, and small sorted sets do not keep the sign of a zero.
fn normalise_score(text: Vec<u8>) -> Vec<u8> {
    let number = std::str::from_utf8(&text).ok().and_then(|text| text.parse::<f64>().ok());
    number.map_or(text, |number| (number + 0.0).to_be_bytes().into())
}

/// Returns all strings and numbers of a reply, in order. A nested list is preceded by its length.
fn flatten_reply(reply: Value) -> Vec<Vec<u8>> {
    let inner = |item: Value| {
        item.as_sequence()
            .map(|list| list.len().to_string().into_bytes())
            .into_iter()
            .chain(flatten_reply(item))
    };
    match reply {
        Value::BulkString(bytes) => vec![bytes],
        Value::SimpleString(text) => vec![text.into()],
        Value::Int(number) => vec![number.to_string().into()],
        Value::Array(items) => items.into_iter().flat_map(inner).collect(),
        _ => vec![],
    }
}

/// Reads the state of a stream apart from its entries: its last ID, and its groups with their
/// consumers and pending entries.
pub(super) async fn stream_state(session: &mut Session, key: &[u8]) -> Result<Vec<Vec<u8>>> {
    // The stream may have expired or changed its type.
    const STREAM_GONE_ERRORS: [&str; 3] = ["ERR", "WRONGTYPE", "NOGROUP"];
    let xinfo = |subcommand: &str| cmd("XINFO").arg(subcommand).arg(key).to_owned();
    let mut replies = session
        .query_each("reading a stream", vec![xinfo("STREAM"), xinfo("GROUPS")], &STREAM_GONE_ERRORS)
        .await?
        .into_iter();
    let mut state = vec![reply_field(&replies.next().unwrap_or_default(), "last-generated-id")];
    for group in reply_items(replies.next()) {
        let name = reply_field(&group, "name");
        let pending =
            cmd("XPENDING").arg(key).arg(&name).arg("-").arg("+").arg(i64::MAX).to_owned();
        let consumers = xinfo("CONSUMERS").arg(&name).to_owned();
        let mut replies = session
            .query_each("reading a consumer group", vec![consumers, pending], &STREAM_GONE_ERRORS)
            .await?
            .into_iter();
        state.extend([name, reply_field(&group, "last-delivered-id")]);
        state.extend(
            reply_items(replies.next()).iter().map(|consumer| reply_field(consumer, "name")),
        );
        for entry in reply_items(replies.next()) {
            // Skip the third field, which is the entry's idle time.
            state.extend(
                flatten_reply(entry)
                    .into_iter()
                    .enumerate()
                    .filter(|(i, _)| *i != 2)
                    .map(|(_, word)| word),
            );
        }
    }
    Ok(state)
}

fn reply_items(reply: Option<Value>) -> Vec<Value> {
    reply.and_then(|reply| reply.into_sequence().ok()).unwrap_or_default()
}

/// Returns the value for `name` from a reply in which names and values alternate.
fn reply_field(list: &Value, name: &str) -> Vec<u8> {
    let found = list
        .as_sequence()
        .unwrap_or_default()
        .chunks_exact(2)
        .find(|pair| flatten_reply(pair[0].clone()).concat() == name.as_bytes());
    found.map(|pair| flatten_reply(pair[1].clone()).concat()).unwrap_or_default()
}
