//! Stores the agent's records of its nodes, one file for each. A record is written to disk before
//! the agent acts on it, so after a crash the records cover at least everything that was done.
//!
//! Records contain the plan with encrypted passwords. They are in a directory that only the agent
//! can read, not in the node's directory, which belongs to the engine's user.
//!
//! A node's database is in its directory `data`. An inactive directory has former content of `data`
//! that a restore, an upgrade or a rebuild has moved aside, so that it can be put back.

use crate::host::files::{blocking, create_dir_with_mode, read_json, remove_file, write_json};
use mainstay_drivers::{engine::NodePlan, runtime::InstanceId};
use mainstay_model::{
    ClusterId, Error, NodeId, Result, SecretCipher,
    engine::{EngineConfig, RefusedSettings},
    node::NodeRole,
    output::{RebuildMethod, RebuildResult},
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Arc,
};

/// Returns the ID of the instance that serves a node.
pub(crate) fn instance_id(node: &NodeId) -> InstanceId {
    InstanceId(node.to_string())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DesiredRunState {
    Running,
    Stopped,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub plan: NodePlan,
    /// The highest generation that has changed this node; lower ones are refused.
    pub generation: i64,
    /// Whether `data` contains a complete database. After that, an empty directory is an error and
    /// is never initialized again.
    pub initialised: bool,
    /// Whether the node should run. Only a node that should is started again after a crash.
    pub wanted: DesiredRunState,
    /// The role after the last change.
    pub role: Option<NodeRole>,
    /// The inactive directories by name, and whether each contains a complete database.
    #[serde(default, rename = "asides")]
    pub inactive_dirs: BTreeMap<String, bool>,
    /// Whether `data` belongs to a former primary. It is never started, only replaced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fenced: bool,
    /// The inactive directories that have the data of a former primary.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty", rename = "fenced_asides")]
    pub fenced_inactive_dirs: BTreeSet<String>,
    /// The settings of the last successful start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runs_with: Option<EngineConfig>,
    /// Settings that the engine refused to start with since then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<RefusedSettings>,
    /// Set while the node is held back. It outlasts a stop, so that no restart discards the
    /// replica's better copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_back: Option<HeldBackPrimary>,
    /// The result of a rewind since `data` was last moved aside. A repeated call gets the same
    /// reply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebuild: Option<RebuildResult>,
    /// The value of `held_back` for each inactive directory, for an operation that fails and puts
    /// the directory back.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", rename = "held_asides")]
    pub inactive_dir_holds: BTreeMap<String, HeldBackPrimary>,
    /// How the node was stopped. It is forgotten when the node starts or gets other data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop: Option<Stop>,
    /// The timeline or replication ID of the node when it last ran as the primary, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<String>,
    /// The engine's `service_revision` at the last start. Versions before 0.3.0 did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_revision: Option<u32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) struct Stop {
    /// The generation of the stop. Nodes that one operation stopped have data of the same time.
    pub generation: i64,
    /// Whether the node was running, and had not crashed before.
    pub was_running: bool,
}

/// Why a primary is not started: replicas have writes that its files lack.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct HeldBackPrimary {
    /// The replicas that are furthest ahead.
    pub replicas: Vec<NodeId>,
    pub reason: String,
}

impl Record {
    /// Whether `data` is complete and was rewound from the directory `aside`, which is therefore
    /// incomplete.
    pub fn is_rewound_from(&self, aside: &str) -> bool {
        self.fenced_inactive_dirs.contains(aside)
            && self.rebuild.as_ref().is_some_and(|rebuild| rebuild.method != RebuildMethod::Copy)
    }

    /// Moves the state of `data` to `aside`. Call it before the directory is moved; the call can be
    /// repeated.
    pub fn record_inactive_dir(&mut self, aside: &str) {
        self.inactive_dirs.entry(aside.into()).or_insert(self.initialised);
        self.inactive_dir_holds.extend(self.held_back.take().map(|hold| (aside.into(), hold)));
        self.stop = None;
        self.history = None;
        self.rebuild = None;
        if self.fenced {
            self.fenced_inactive_dirs.insert(aside.into());
        }
    }
}

/// The records of all nodes of this host. They are read from disk once, and then kept in memory.
pub(crate) struct Registry {
    dir: PathBuf,
    sealer: Arc<dyn SecretCipher>,
    nodes: Mutex<NodeRecords>,
}

#[derive(Default)]
struct NodeRecords {
    records: BTreeMap<NodeId, Record>,
    /// Nodes whose record is damaged. They are not changed, as that could undo a fence.
    damaged: BTreeSet<NodeId>,
}

impl Registry {
    pub fn open(dir: PathBuf, sealer: Arc<dyn SecretCipher>) -> Result<Registry> {
        create_dir_with_mode(&dir, 0o700)?;
        let mut nodes = NodeRecords::default();
        for file in std::fs::read_dir(&dir)?.flatten() {
            let name = file.file_name();
            let Some(id) =
                name.to_str().and_then(|name| name.strip_suffix(".json")).and_then(NodeId::parse)
            else {
                continue;
            };
            match read_record(&file.path(), &id, &*sealer) {
                Ok(Some(record)) => drop(nodes.records.insert(id, record)),
                Ok(None) => {}
                Err(e) => {
                    tracing::error!(node = %id, "the record of a node is not readable, so the node is left unchanged: {e}");
                    nodes.damaged.insert(id);
                }
            }
        }
        Ok(Registry { dir, sealer, nodes: Mutex::new(nodes) })
    }

    /// Returns `None` if this agent does not have the node.
    pub fn find(&self, id: &NodeId) -> Result<Option<Record>> {
        let nodes = self.nodes.lock();
        match nodes.damaged.contains(id) {
            false => Ok(nodes.records.get(id).cloned()),
            true => Err(Error::integrity(format!(
                "the agent's record of node {id} is damaged, so the agent cannot manage this node; restore {} from a copy",
                record_file(&self.dir, id).display()
            ))),
        }
    }

    pub fn get(&self, id: &NodeId) -> Result<Record> {
        self.find(id)?.ok_or_else(|| Error::not_found("node", id.as_str()))
    }

    /// Returns all records, without those that are damaged.
    pub fn all(&self) -> Vec<Record> {
        self.nodes.lock().records.values().cloned().collect()
    }

    pub fn ids_of(&self, cluster: &ClusterId) -> Vec<NodeId> {
        self.nodes
            .lock()
            .records
            .values()
            .filter(|record| record.plan.cluster == *cluster)
            .map(|record| record.plan.id.clone())
            .collect()
    }

    /// Saves the record durably.
    pub async fn put(&self, record: Record) -> Result<()> {
        let id = record.plan.id.clone();
        if self.nodes.lock().records.get(&id) == Some(&record) {
            return Ok(());
        }
        let path = record_file(&self.dir, &id);
        let sealed = to_encrypted_json(&record, &*self.sealer)?;
        blocking(move || write_json(&path, &sealed)).await?;
        self.nodes.lock().records.insert(id, record);
        Ok(())
    }

    /// Changes an existing record.
    pub async fn change(&self, id: &NodeId, change: impl FnOnce(&mut Record)) -> Result<()> {
        let mut record = self.get(id)?;
        change(&mut record);
        self.put(record).await
    }

    pub async fn remove(&self, id: &NodeId) -> Result<()> {
        let path = record_file(&self.dir, id);
        blocking(move || remove_file(&path)).await?;
        self.nodes.lock().records.remove(id);
        Ok(())
    }
}

/// The name under which the passwords are encrypted.
const ACCOUNTS_FIELD: &str = "accounts";

fn to_encrypted_json(record: &Record, sealer: &dyn SecretCipher) -> Result<Value> {
    let mut value = serde_json::to_value(record).map_err(Error::internal)?;
    let accounts = &mut value["plan"][ACCOUNTS_FIELD];
    *accounts = sealer
        .encrypt(record.plan.id.as_str(), ACCOUNTS_FIELD, accounts.to_string().as_bytes())?
        .into();
    Ok(value)
}

/// Reads a record. Earlier versions did not encrypt the passwords. Such a file is replaced at once,
/// as it may not be written again for a long time.
fn read_record(file: &Path, id: &NodeId, sealer: &dyn SecretCipher) -> Result<Option<Record>> {
    let Some(mut value) = read_json::<Value>(file)? else { return Ok(None) };
    let damaged = |e| {
        Error::integrity(format!("{} is damaged and cannot be read", file.display()))
            .with_internal_detail(e)
    };
    let accounts = value.get_mut("plan").and_then(|plan| plan.get_mut(ACCOUNTS_FIELD));
    let was_encrypted = match accounts {
        Some(Value::String(text)) => {
            let plain = sealer.decrypt(id.as_str(), ACCOUNTS_FIELD, text)?;
            value["plan"][ACCOUNTS_FIELD] = serde_json::from_slice(&plain).map_err(damaged)?;
            true
        }
        _ => false,
    };
    let record: Record = serde_json::from_value(value).map_err(damaged)?;
    if !was_encrypted {
        write_json(file, &to_encrypted_json(&record, sealer)?)?;
    }
    Ok(Some(record))
}

fn record_file(dir: &Path, id: &NodeId) -> PathBuf {
    dir.join(format!("{id}.json"))
}
