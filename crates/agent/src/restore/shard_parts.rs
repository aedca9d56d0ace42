//! Selects the parts of a snapshot that a restore needs, if the backup or the cluster is sharded.
//!
//! A part is the backup of one shard, in its own directory of the snapshot. A backup that is not
//! sharded has a single part. `slots` are the hash slots that the restored node will serve.

use super::checks::{QUERY_TIMEOUT, run_query};
use crate::agent::Agent;
use mainstay_drivers::{engine::Node, sharding::RestoredShard};
use mainstay_model::{
    Error, Result,
    backup::BackupMetadata,
    shard::{HashSlots, ShardMetadata},
};
use mainstay_rpc::verbs::RestoreTestOptions;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

/// The directory and the metadata of each needed part. The first part becomes the data directory,
/// and the others are restored inside it under their own names.
#[derive(Clone)]
pub(super) struct ShardParts(Vec<ShardPart>);

#[derive(Clone)]
struct ShardPart {
    /// `None` if the backup is not sharded.
    number: Option<u32>,
    /// The directory in the snapshot. It is empty if the backup is not sharded.
    directory: PathBuf,
    metadata: BackupMetadata,
}

impl ShardParts {
    /// Selects the parts that have keys of `slots`, or all parts without `slots`.
    pub fn select(metadata: &BackupMetadata, slots: Option<&HashSlots>) -> Result<ShardParts> {
        if metadata.shards.is_empty() {
            return Ok(ShardParts(vec![ShardPart {
                number: None,
                directory: PathBuf::new(),
                metadata: metadata.clone(),
            }]));
        }
        let is_needed = |shard: &&ShardMetadata| {
            slots.is_none_or(|slots| !shard.slots().intersection(slots).is_empty())
        };
        let part = |shard: &ShardMetadata| ShardPart {
            number: Some(shard.number),
            directory: ShardMetadata::directory(shard.number).into(),
            metadata: shard.metadata.clone(),
        };
        let parts: Vec<_> = metadata.shards.iter().filter(is_needed).map(part).collect();
        if parts.is_empty() {
            Err(Error::internal("the backup has none of the slots"))
        } else {
            Ok(ShardParts(parts))
        }
    }

    /// Returns the metadata of the first part. `select` never returns an empty list.
    pub fn first(&self) -> &BackupMetadata {
        &self.0[0].metadata
    }

    /// Returns the number of each part's shard. Empty if the backup is not sharded.
    pub fn numbers(&self) -> Vec<u32> {
        self.0.iter().filter_map(|part| part.number).collect()
    }

    /// Maps a path in the snapshot to its restored path. `map_within_part` does that for a path
    /// inside a part.
    pub fn restored_path(
        &self,
        snapshot_path: &Path,
        map_within_part: impl Fn(&Path) -> Option<PathBuf>,
    ) -> Option<PathBuf> {
        let (index, ShardPart { directory, .. }) = self
            .0
            .iter()
            .enumerate()
            .find(|(_, ShardPart { directory, .. })| snapshot_path.starts_with(directory))?;
        let inside = map_within_part(snapshot_path.strip_prefix(directory).ok()?)?;
        Some(if index == 0 { inside } else { directory.join(inside) })
    }

    pub fn contains(&self, snapshot_path: &Path) -> bool {
        self.0.iter().any(|ShardPart { directory, .. }| snapshot_path.starts_with(directory))
    }

    /// Returns the directory and the metadata of each part after a restore to the directory `data`.
    pub fn restored_in(&self, data: &Path) -> Vec<RestoredShard> {
        let part =
            |(index, ShardPart { directory, metadata, .. }): (usize, &ShardPart)| RestoredShard {
                directory: if index == 0 { data.into() } else { data.join(directory) },
                facts: metadata.clone(),
            };
        self.0.iter().enumerate().map(part).collect()
    }
}

impl Agent {
    /// Splits the assertions for the restore test of one shard. Returns those about the shard's
    /// keys, and the shard's answers to those that name no key.
    pub(super) async fn split_assertions(
        &self,
        node: &Node,
        options: &RestoreTestOptions,
        slots: &HashSlots,
    ) -> Result<(RestoreTestOptions, BTreeMap<String, String>)> {
        let mut for_shard = RestoreTestOptions::default();
        let mut answers = BTreeMap::new();
        for assertion in &options.assertions {
            match self.sharding(&node.plan)?.query_slot(node, &assertion.query).await {
                // The key belongs to another shard, whose own restore test checks it.
                Ok(Some(slot)) if !slots.contains(slot) => {}
                Ok(None) => {
                    let queries = self.capability(&node.plan, "assertions", |capabilities| {
                        capabilities.assertion_queries
                    })?;
                    let answer = run_query(queries, node, &assertion.query, QUERY_TIMEOUT).await;
                    answers.insert(
                        assertion.name.to_string(),
                        answer
                            .map_err(|e| e.context(format!("the assertion {}", assertion.name)))?,
                    );
                }
                Ok(Some(_)) => for_shard.assertions.push(assertion.clone()),
                Err(e) => return Err(e.context(format!("the assertion {}", assertion.name))),
            }
        }
        Ok((for_shard, answers))
    }
}
