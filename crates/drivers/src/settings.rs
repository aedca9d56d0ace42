//! An engine's parameters: which exist, what resources they need, and how they are applied.

use crate::{Result, node::Node};
use async_trait::async_trait;
use mainstay_model::engine::{Parameter, RecommendedSetting};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The memory or disk space that some settings need, as soon as the server starts or one session
/// uses them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResourceNeed {
    /// The amount of memory or disk space that the settings need.
    pub bytes: u64,
    /// Whether the need is for memory or for disk space.
    pub resource: Resource,
    /// The settings that cause the need, the largest contributor first.
    pub settings: Vec<&'static str>,
}

/// A resource of the host that engine settings can use up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource {
    Memory,
    Disk,
}

/// The share of a machine's resources that one node may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResourceShare {
    /// The memory that one node may use.
    pub memory_bytes: u64,
    /// The disk space that one node may use.
    pub disk_bytes: u64,
    /// The number of CPUs that one node may use.
    pub cpus: u32,
}

/// The result of applying settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigureOutcome {
    /// Applying the settings changed nothing in the server.
    Unchanged,
    /// The new settings are in effect, without a restart.
    Reloaded,
    /// The settings were written, and take effect at the next start.
    RestartNeeded,
}

/// Lists, validates and applies an engine's configuration parameters.
#[async_trait]
pub trait SettingsManager: Send + Sync {
    /// The parameters that a user may set for `version`. All others are refused.
    fn parameters(&self, version: &str) -> Vec<Parameter>;

    /// Describes the parameter with this name if it is an application's own, which
    /// [`Self::parameters`] cannot list.
    fn custom_parameter(&self, _name: &str) -> Option<Parameter> {
        None
    }

    /// Says why the server's parameter with this lower-case name is not offered, and what to do
    /// instead. `None` for a name that the engine does not know.
    fn refusal(&self, _name: &str) -> Option<&'static str> {
        None
    }

    /// How many bytes or milliseconds the server means by 1, if it counts this size or duration in
    /// a larger unit.
    fn own_unit(&self, _name: &str) -> Option<u64> {
        None
    }

    /// The resources that these settings need. Negligible needs are left out.
    fn resource_needs(
        &self,
        _version: &str,
        _settings: &BTreeMap<String, String>,
    ) -> Vec<ResourceNeed> {
        vec![]
    }

    /// Settings that suit a node with this share of a machine.
    fn recommended(&self, _version: &str, _share: &ResourceShare) -> Vec<RecommendedSetting> {
        vec![]
    }

    /// Fails for a value that has the right type, but with which the server would not start.
    fn validate(&self, _settings: &BTreeMap<String, String>) -> Result<()> {
        Ok(())
    }
    /// The size of the running node's data, for engines that must fit all of it into memory, such
    /// as Redis. `None` for other engines.
    async fn resident_bytes(&self, _node: &Node) -> Result<Option<u64>> {
        Ok(None)
    }
    /// A warning for users if the running node's data does not fit the new `node.plan.settings`,
    /// such as a lower memory limit. It says what would happen to the data.
    async fn settings_warning(&self, _node: &Node) -> Result<Option<String>> {
        Ok(None)
    }
    /// Applies `node.plan.settings` (already validated) to the running instance.
    async fn configure(&self, node: &Node) -> Result<ConfigureOutcome>;

    /// Reads the current value, with its unit, of every listed parameter from the running instance.
    async fn current_settings(&self, node: &Node) -> Result<BTreeMap<String, String>>;
}
