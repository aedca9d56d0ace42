//! Reads every value of a restored server once. A snapshot that loads is only structurally intact:
//! a corrupt value shows only when it is read, which may be months later on the live server.
//!
//! The server reads the values and returns a digest of each (`DEBUG DIGEST-VALUE`), so large values
//! neither cross the socket nor take memory here. Only the isolated instance allows `DEBUG`, and
//! only on its own socket.

use crate::{
    connect::{Session, admin_session_with_timeout},
    info::{Info, KeyCounts},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{Error, ErrorCode, backup::Check, text::pluralize};
use redis::cmd;
use std::{collections::BTreeMap, time::Duration};

const CHECK_NAME: &str = "values";
/// The `COUNT` of each `SCAN`.
const BATCH_KEYS: usize = 500;
/// One reply covers a batch of values of any size, so it may take long. The restore test limits the
/// total time.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3600);

/// Reads the values of all databases. A value that the server cannot read fails the check. An error
/// means that the check could not run, and says nothing about the data.
pub(super) async fn read_all(node: &Node) -> Result<Check> {
    let mut session = admin_session_with_timeout(node, REPLY_TIMEOUT).await?;
    let mut read = BTreeMap::new();
    for db in session.info().await?.keyspace().into_keys() {
        match read_database(&mut session, db).await {
            Ok(keys) => read.insert(db, keys),
            Err(e) if e.code != ErrorCode::EngineRefused => return Err(e),
            Err(e) if e.message.contains("DEBUG command not allowed") => {
                return Ok(Check::skipped(
                    CHECK_NAME,
                    "not checked: the server does not allow the DEBUG command",
                ));
            }
            // These refusals come from the server's state, not from a damaged value.
            Err(e)
                if ["BUSY", "OOM", "MISCONF", "NOPERM", "LOADING"]
                    .iter()
                    .any(|state| e.message.contains(state)) =>
            {
                return Err(e);
            }
            Err(e) => {
                return Ok(Check::new(
                    CHECK_NAME,
                    false,
                    format!("a value of database {db} cannot be read: {}", e.message),
                ));
            }
        };
    }
    Ok(check_all_read(&read, &session.info().await?))
}

/// Reads all values of a database, and returns the number of keys. `SCAN` returns every key that
/// stays, but may return one twice during a rehash.
async fn read_database(session: &mut Session, db: u32) -> Result<u64> {
    session.query::<()>("selecting a database", cmd("SELECT").arg(db)).await?;
    let scan = |cursor: &str| cmd("SCAN").arg(cursor).arg("COUNT").arg(BATCH_KEYS).to_owned();
    let mut cursor = "0".to_string();
    let mut count = 0;
    loop {
        let (next, keys): (String, Vec<Vec<u8>>) =
            session.query("listing the keys", &scan(&cursor)).await?;
        if !keys.is_empty() {
            let digests: Vec<String> = session
                .query("reading the values", cmd("DEBUG").arg("DIGEST-VALUE").arg(&keys))
                .await?;
            if digests.len() != keys.len() {
                return Err(Error::failed(
                    ErrorCode::EngineRefused,
                    format!(
                        "{} values were requested, but {} were received",
                        keys.len(),
                        digests.len()
                    ),
                ));
            }
            // A digest of zeros means that the key has expired since the scan.
            count +=
                digests.iter().filter(|digest| digest.bytes().any(|b| b != b'0')).count() as u64;
        }
        if next == "0" {
            return Ok(count);
        }
        cursor = next;
    }
}

/// Checks that all keys that exist now were read. [`super::key_counts`] checks how many there
/// should be.
fn check_all_read(read: &BTreeMap<u32, u64>, info: &Info) -> Check {
    let read_in = |db: u32| read.get(&db).copied().unwrap_or(0);
    let mut problems = vec![];
    for (db, KeyCounts { keys, .. }) in info.keyspace() {
        if read_in(db) < keys {
            problems.push(format!("db{db} has {keys} keys, but only {} were found", read_in(db)));
        }
    }
    match problems.is_empty() {
        true => Check::new(
            CHECK_NAME,
            true,
            format!(
                "all values were read: {} in {}",
                pluralize(read.values().sum::<u64>(), "key"),
                pluralize(read.len(), "database")
            ),
        ),
        false => Check::new(CHECK_NAME, false, problems.join("; ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_that_is_there_was_read() {
        let info_with =
            |keys: u64| Info::parse(&format!("db0:keys={keys},expires=0,avg_ttl=0\r\n"));
        // A key may be counted twice, or expire after it was read.
        for (read, present, ok) in [(10, 10, true), (0, 0, true), (11, 10, true), (9, 10, false)] {
            let check = check_all_read(&BTreeMap::from([(0, read)]), &info_with(present));
            assert_eq!(check.ok, ok, "{read} {present}: {}", check.detail);
        }
        assert!(
            !check_all_read(&BTreeMap::new(), &info_with(3)).ok,
            "a database nobody went through"
        );
    }
}
