//! An engine's parameters: which there are, what they take of the machine, and how they come into force.

use crate::{Result, node::Node};
use async_trait::async_trait;
use mainstay_model::engine::{Parameter, RecommendedSetting};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What an engine takes of the machine with some settings, as soon as it starts or one session makes use of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Need {
    pub bytes: u64,
    pub of: Resource,
    /// Which settings it comes from, the largest part first.
    pub settings: Vec<&'static str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource {
    Memory,
    Disk,
}

/// What of the machine one node may take for itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Share {
    pub memory_bytes: u64,
    pub disk_bytes: u64,
    pub cpus: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Configured {
    Unchanged,
    Reloaded,
    /// Written; takes effect at the next start.
    RestartNeeded,
}

#[async_trait]
pub trait Settings: Send + Sync {
    /// What a user may set for `version`. What is not listed is refused.
    fn parameters(&self, version: &str) -> Vec<Parameter>;

    /// What these settings take of the machine; those that take nothing worth speaking of are left out.
    fn needs(&self, _version: &str, _settings: &BTreeMap<String, String>) -> Vec<Need> {
        vec![]
    }

    /// Settings that suit a node with this share of a machine.
    fn recommended(&self, _version: &str, _share: &Share) -> Vec<RecommendedSetting> {
        vec![]
    }

    /// An error for a value of the right kind that the server would not start with.
    fn validate(&self, _settings: &BTreeMap<String, String>) -> Result<()> {
        Ok(())
    }
    /// The size of the running node's data, where all of it must fit into memory.
    async fn resident_bytes(&self, _node: &Node) -> Result<Option<u64>> {
        Ok(None)
    }
    /// What would become of the running node's data with `node.plan.settings`, if it does not fit them.
    async fn settings_warning(&self, _node: &Node) -> Result<Option<String>> {
        Ok(None)
    }
    /// Brings the running instance's settings to `node.plan.settings` (already validated).
    async fn configure(&self, node: &Node) -> Result<Configured>;

    /// Every listed parameter as the running instance has it now, with its unit.
    async fn settings(&self, node: &Node) -> Result<BTreeMap<String, String>>;
}
