//! The restrictions that a host's kernel enforces for a node: the firewall rules for its ports, and
//! the limits of its plan.

use crate::{Time, amount};
use serde::{Deserialize, Serialize};

/// The agent's latest check of a node's firewall rules, resource limits and out-of-memory kills.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct KernelReport {
    /// Why the firewall rules of the node's cluster could not be set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub firewall_problem: Option<String>,
    /// Why the CPU and memory limits could not be set, on a host that supports them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limits_problem: Option<String>,
    /// The latest out-of-memory kills, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub memory_kills: Vec<MemoryKill>,
}

/// The kernel killed one or more processes of a node for lack of memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryKill {
    /// When the agent noticed the kill.
    pub at: Time,
    /// The limit that the node had reached. `None` if the host ran out of memory.
    pub limit_bytes: Option<u64>,
}

impl MemoryKill {
    /// The cause, worded to follow "because" in a sentence about the node.
    pub fn cause(&self) -> String {
        match self.limit_bytes {
            Some(bytes) => {
                format!("it reached its plan's memory limit of {}", amount::format_size(bytes))
            }
            None => "its host ran out of memory".into(),
        }
    }
}
