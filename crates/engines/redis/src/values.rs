//! Reads keys with their values and expiry times from one server, and writes them to another.

use crate::{connect::Session, info::Info};
use mainstay_drivers::Result;
use mainstay_engine_support::{migrating::sanitize_server_message, version_key};
use mainstay_model::{Error, ErrorCode, Sensitive, error::sanitize};
use redis::{RedisResult, Value, cmd, pipe};

/// The reply of `PEXPIRETIME` and `PTTL` for a key that does not exist.
const NO_SUCH_KEY: i64 = -2;

pub(super) type Key = Vec<u8>;

pub(super) struct StoredValue {
    /// The type, as `TYPE` reports it.
    pub kind: String,
    /// The expiry time, in milliseconds since 1970.
    pub expires: Option<i64>,
    /// The serialized value, as `DUMP` returns it.
    pub dump: Vec<u8>,
}

/// A session, with the facts about its server that are needed to read keys.
pub(super) struct Server {
    pub session: Session,
    /// Older servers have no functions, and report only a key's TTL, not its expiry time.
    pub is_7_or_later: bool,
    /// Dragonfly calls itself Redis 7, but has no functions and keeps expiry times differently.
    pub is_dragonfly: bool,
    /// The milliseconds by which the server's clock differs from this host's, in either direction.
    pub clock_offset: i64,
}

impl Server {
    /// Reads the server's version and clock. A server time that lies between the start and the end
    /// of the request, or that is not reported, counts as an offset of 0.
    pub async fn new(mut session: Session) -> Result<Server> {
        let before = now_millis();
        let info = session.info().await?;
        let after = now_millis();
        let clock = info.number::<i64>("server_time_usec").map_or(before, |micros| micros / 1000);
        Ok(Server {
            session,
            is_7_or_later: is_7_or_later(&info),
            is_dragonfly: info.is_dragonfly(),
            clock_offset: (clock - clock.clamp(before, after.max(before))).abs(),
        })
    }

    pub async fn select(&mut self, database: u32) -> Result<()> {
        self.session
            .query(&format!("selecting database {database}"), cmd("SELECT").arg(database))
            .await
    }

    /// Reads each key, or `None` if it does not exist. The expiry times are requested first, so
    /// that no TTL is delayed by a large value.
    pub async fn read(&mut self, keys: &[Key]) -> Result<Vec<Option<StoredValue>>> {
        let (expiry_command, base_time) =
            if self.is_7_or_later { ("PEXPIRETIME", 0) } else { ("PTTL", now_millis()) };
        let mut pipeline = pipe();
        for key in keys {
            pipeline.cmd(expiry_command).arg(key);
        }
        for key in keys {
            pipeline.cmd("TYPE").arg(key).cmd("DUMP").arg(key);
        }
        let mut replies: Vec<Value> =
            self.session.query_pipeline("reading the keys", &pipeline).await?;
        // The replies are one expiry time for each key, and then a type and a dump for each key.
        let mut types_and_dumps = replies.split_off(keys.len()).into_iter();
        let expiry_times = replies;
        let parse_value = |time| match (time, types_and_dumps.next(), types_and_dumps.next()) {
            (Value::Int(NO_SUCH_KEY), ..) | (_, _, Some(Value::Nil)) => Ok(None),
            (Value::Int(time), Some(Value::SimpleString(kind)), Some(Value::BulkString(dump))) => {
                Ok(Some(StoredValue {
                    kind,
                    expires: (time >= 0).then(|| base_time.saturating_add(time)),
                    dump,
                }))
            }
            _ => Err(Error::failed(
                ErrorCode::SourceRefused,
                "the source answered TYPE or DUMP with something unexpected",
            )),
        };
        expiry_times.into_iter().map(parse_value).collect()
    }

    /// Writes the values with `RESTORE`. `None` deletes the key.
    pub async fn write(&mut self, keys: &[Key], values: &[Option<StoredValue>]) -> Result<()> {
        let mut pipeline = pipe();
        for (key, value) in keys.iter().zip(values) {
            match value {
                // For `RESTORE`, 0 means no expiry.
                Some(value) => pipeline
                    .cmd("RESTORE")
                    .arg(key)
                    .arg(value.expires.map_or(0, |time| time.max(1)))
                    .arg(&value.dump)
                    .arg("REPLACE")
                    .arg("ABSTTL"),
                None => pipeline.cmd("UNLINK").arg(key),
            };
        }
        let replies: Vec<RedisResult<Value>> =
            self.session.query_pipeline("writing the keys", pipeline.ignore_errors()).await?;
        let Some((i, e)) =
            replies.into_iter().enumerate().find_map(|(i, reply)| Some((i, reply.err()?)))
        else {
            return Ok(());
        };
        let key = shown_key(&keys[i]);
        let kind = values[i].as_ref().map_or("none".into(), |value| sanitize(&value.kind));
        Err(match e.code() {
            Some("OOM") => out_of_memory_error(),
            _ if self.is_dragonfly && e.detail() == Some("Out of memory") => out_of_memory_error(),
            _ => Error::failed(
                ErrorCode::EngineRefused,
                format!("the cluster refuses the key {key} of type {kind}: {}", sanitize_server_message(&e.to_string())),
            )
            .with_hint("the cluster needs a version that has this type; the types of modules are not supported"),
        })
    }
}

pub(super) fn is_7_or_later(info: &Info) -> bool {
    info.text("redis_version").is_none_or(|version| version_key(version) >= vec![7])
}

pub(super) fn out_of_memory_error() -> Error {
    Error::conflict(
        ErrorCode::NoRoom,
        "the keys do not fit into the memory of the cluster; raise its setting maxmemory",
    )
}

/// Returns the key for a message. Its name can be a secret, such as a session token.
pub(super) fn shown_key(key: &[u8]) -> String {
    Sensitive(sanitize(&String::from_utf8_lossy(key))).to_string()
}

/// Returns the current time in milliseconds since 1970.
pub(super) fn now_millis() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}
