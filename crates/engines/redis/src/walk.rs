//! Reads every value of a restored server once. A snapshot that loads is only structurally intact:
//! a corrupt value shows only when it is read, which may be months later on the live server.
//!
//! The server reads the values and returns a digest of each (`DEBUG DIGEST-VALUE`), so large values
//! neither cross the socket nor take memory here. Only the isolated instance allows `DEBUG`, and
//! only on its own socket.

use crate::{
    connect::{Session, admin_within},
    info::{Info, Keys},
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::{Error, ErrorCode, backup::Check};
use redis::cmd;
use std::{collections::BTreeMap, time::Duration};

const NAME: &str = "values";
/// Keys at a time.
const BATCH: usize = 500;
/// One answer is about that many values, whatever their size; how long all of it may take is the
/// drill's to say.
const ANSWER: Duration = Duration::from_secs(3600);

pub(super) async fn read_all(node: &Node) -> Result<Check> {
    let mut session = admin_within(node, ANSWER).await?;
    let mut read = BTreeMap::new();
    for db in session.info().await?.keyspace().into_keys() {
        match database(&mut session, db).await {
            Ok(keys) => read.insert(db, keys),
            Err(e) if e.code != ErrorCode::EngineRefused => return Err(e),
            Err(e) if e.message.contains("DEBUG command not allowed") => {
                return Ok(Check::skipped(
                    NAME,
                    "not checked: the server does not allow the DEBUG command",
                ));
            }
            Err(e)
                if ["BUSY", "OOM", "MISCONF", "NOPERM", "LOADING"]
                    .iter()
                    .any(|state| e.message.contains(state)) =>
            {
                return Err(e);
            }
            Err(e) => {
                return Ok(Check::new(
                    NAME,
                    false,
                    format!("a value of database {db} cannot be read: {}", e.message),
                ));
            }
        };
    }
    Ok(judged(&read, &session.info().await?))
}

/// How many keys of the database have a value that was read. One may be counted twice: while a
/// server moves its table a scan may come to a key again. It comes to each key that stays.
async fn database(session: &mut Session, db: u32) -> Result<u64> {
    session.ask::<()>("selecting a database", cmd("SELECT").arg(db)).await?;
    let scan = |cursor: &str| cmd("SCAN").arg(cursor).arg("COUNT").arg(BATCH).to_owned();
    let (mut cursor, mut keys): (String, Vec<Vec<u8>>) =
        session.ask("listing the keys", &scan("0")).await?;
    let mut count = 0;
    loop {
        if !keys.is_empty() {
            let digests: Vec<String> = session
                .ask("reading the values", cmd("DEBUG").arg("DIGEST-VALUE").arg(&keys))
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
            // Nothing but zeros: the key expired between the two questions.
            count +=
                digests.iter().filter(|digest| digest.bytes().any(|b| b != b'0')).count() as u64;
        }
        if cursor == "0" {
            return Ok(count);
        }
        (cursor, keys) = session.ask("listing the keys", &scan(&cursor)).await?;
    }
}

/// All that is there now was read. How much should be there is a matter of [`super::key_counts`].
fn judged(read: &BTreeMap<u32, u64>, now: &Info) -> Check {
    let of = |db: u32| read.get(&db).copied().unwrap_or(0);
    let mut wrong = vec![];
    for (db, Keys { keys, .. }) in now.keyspace() {
        if of(db) < keys {
            wrong.push(format!("db{db} has {keys} keys, but only {} were found", of(db)));
        }
    }
    match wrong.is_empty() {
        true => Check::new(
            NAME,
            true,
            format!(
                "all values were read: {} keys in {} databases",
                read.values().sum::<u64>(),
                read.len()
            ),
        ),
        false => Check::new(NAME, false, wrong.join("; ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_that_is_there_was_read() {
        let now = |keys: u64| Info::parse(&format!("db0:keys={keys},expires=0,avg_ttl=0\r\n"));
        // One may be counted twice, or expire after it was read.
        for (read, there, ok) in [(10, 10, true), (0, 0, true), (11, 10, true), (9, 10, false)] {
            let check = judged(&BTreeMap::from([(0, read)]), &now(there));
            assert_eq!(check.ok, ok, "{read} {there}: {}", check.detail);
        }
        assert!(!judged(&BTreeMap::new(), &now(3)).ok, "a database nobody went through");
    }
}
