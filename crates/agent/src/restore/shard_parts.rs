//! Which parts of a snapshot a restore needs, if the backup or the cluster is sharded.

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

/// The first part becomes the data directory. The others lie in it under their own names.
#[derive(Clone)]
pub(super) struct ShardParts(Vec<(PathBuf, BackupMetadata)>);

impl ShardParts {
    /// Those that have keys of `slots`, or without them all.
    pub fn of(facts: &BackupMetadata, slots: Option<&HashSlots>) -> Result<ShardParts> {
        if facts.shards.is_empty() {
            return Ok(ShardParts(vec![(PathBuf::new(), facts.clone())]));
        }
        let is_needed = |shard: &&ShardMetadata| {
            slots.is_none_or(|slots| !shard.slots().intersection(slots).is_empty())
        };
        let part = |shard: &ShardMetadata| {
            (ShardMetadata::directory(shard.number).into(), shard.metadata.clone())
        };
        let parts: Vec<_> = facts.shards.iter().filter(is_needed).map(part).collect();
        if parts.is_empty() {
            Err(Error::internal("the backup has none of the slots"))
        } else {
            Ok(ShardParts(parts))
        }
    }

    pub fn first(&self) -> &BackupMetadata {
        &self.0[0].1
    }

    /// Where a captured path belongs; `within` says that for a path inside a part.
    pub fn place(
        &self,
        snapshot_path: &Path,
        within: impl Fn(&Path) -> Option<PathBuf>,
    ) -> Option<PathBuf> {
        let (n, (directory, _)) = self
            .0
            .iter()
            .enumerate()
            .find(|(_, (directory, _))| snapshot_path.starts_with(directory))?;
        let inside = within(snapshot_path.strip_prefix(directory).ok()?)?;
        Some(if n == 0 { inside } else { directory.join(inside) })
    }

    pub fn has(&self, snapshot_path: &Path) -> bool {
        self.0.iter().any(|(directory, _)| snapshot_path.starts_with(directory))
    }

    pub fn restored_in(&self, data: &Path) -> Vec<RestoredShard> {
        let part = |(n, (directory, facts)): (usize, &(PathBuf, BackupMetadata))| RestoredShard {
            directory: if n == 0 { data.into() } else { data.join(directory) },
            facts: facts.clone(),
        };
        self.0.iter().enumerate().map(part).collect()
    }
}

impl Agent {
    /// For the restore test of one shard: the assertions about its keys, and its answers to those
    /// that name no key.
    pub(super) async fn drill_of_shard(
        &self,
        node: &Node,
        drill: &RestoreTestOptions,
        slots: &HashSlots,
    ) -> Result<(RestoreTestOptions, BTreeMap<String, String>)> {
        let mut own = RestoreTestOptions::default();
        let mut answers = BTreeMap::new();
        for assertion in &drill.assertions {
            match self.sharding(&node.plan)?.query_slot(node, &assertion.query).await {
                Ok(Some(slot)) if !slots.contains(slot) => {}
                Ok(None) => {
                    let queries = self.capability(&node.plan, "assertions", |capabilities| {
                        capabilities.assertion_queries
                    })?;
                    let answer = queries
                        .run_query(node, &assertion.query, super::checks::ANSWER_WITHIN)
                        .await;
                    answers.insert(
                        assertion.name.to_string(),
                        answer
                            .map_err(|e| e.context(format!("the assertion {}", assertion.name)))?,
                    );
                }
                Ok(Some(_)) => own.assertions.push(assertion.clone()),
                Err(e) => return Err(e.context(format!("the assertion {}", assertion.name))),
            }
        }
        Ok((own, answers))
    }
}
