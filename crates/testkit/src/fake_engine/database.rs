//! Reads and writes the files of a fake database: `db.json` and `log`.

use super::extract::Staged;
use mainstay_drivers::{Result, engine::ClusterPeer};
use mainstay_model::{Error, node::WalPosition, shard::HashSlots};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::OpenOptions,
    io::Write,
    path::Path,
};

/// The content of `db.json`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Database {
    pub history: String,
    pub timeline: u32,
    /// The node that a replica follows. A primary has none.
    pub upstream: Option<ClusterPeer>,
    /// Passwords by user.
    pub accounts: BTreeMap<String, String>,
    pub name: Option<String>,
    /// The replication slots: the replicas for which a primary keeps its log.
    pub slots: BTreeSet<String>,
    #[serde(default)]
    pub extensions: BTreeSet<String>,
    /// The databases other than the cluster's default one.
    #[serde(default)]
    pub databases: BTreeSet<String>,
    /// The rows that were extracted from backups, by the name of the copy.
    #[serde(default)]
    pub staged: BTreeMap<String, Staged>,
    /// The hash slots of the node's shard.
    #[serde(default)]
    pub hash_slots: HashSlots,
}

pub fn read_db(data: &Path) -> Result<Database> {
    let text = std::fs::read_to_string(data.join("db.json"))
        .map_err(|e| Error::from(e).context("db.json"))?;
    serde_json::from_str(&text).map_err(Error::internal)
}

pub(crate) fn write_db(data: &Path, db: &Database) -> Result<()> {
    let temporary = data.join("db.json.new");
    std::fs::write(&temporary, serde_json::to_vec(db).map_err(Error::internal)?)?;
    Ok(std::fs::rename(temporary, data.join("db.json"))?)
}

pub fn read_log(data: &Path) -> Vec<String> {
    std::fs::read_to_string(data.join("log"))
        .unwrap_or_default()
        .lines()
        .map(String::from)
        .collect()
}

/// Returns the number of rows.
pub(crate) fn log_length(data: &Path) -> usize {
    std::fs::read(data.join("log"))
        .unwrap_or_default()
        .into_iter()
        .filter(|byte| *byte == b'\n')
        .count()
}

/// Appends a row without rewriting the file, because long tests write many rows.
pub(crate) fn append_to_log(data: &Path, row: &str) -> Result<()> {
    let mut log = OpenOptions::new().append(true).create(true).open(data.join("log"))?;
    Ok(log.write_all(format!("{row}\n").as_bytes())?)
}

pub(crate) fn write_log(data: &Path, rows: &[String]) -> Result<()> {
    let text: String = rows.iter().map(|r| format!("{r}\n")).collect();
    Ok(std::fs::write(data.join("log"), text)?)
}

pub(crate) fn position_of(db: &Database, rows: usize) -> WalPosition {
    WalPosition::from_bytes(
        format!("{}/{}", db.history, db.timeline),
        format!("row {rows}"),
        rows as u64,
    )
}
