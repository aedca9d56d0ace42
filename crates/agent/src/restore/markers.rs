//! Records the state of restores next to the current data, in one small file for each. The files
//! are with the agent's own records, as the engine's user must not be able to mark a directory as
//! checked.
//!
//! A directory without a marker may be a user's data that was moved aside. It is never deleted to
//! make space.

use crate::{
    host::files::{blocking, create_dir_with_mode, read_json, remove_file, write_json},
    node::volumes::Label,
};
use mainstay_drivers::clones::ClonedData;
use mainstay_model::{ClusterId, NodeId, Result, Time};
use mainstay_rpc::verbs::StagedData;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// How far the work on a directory has come. A restore goes through the first four stages. The last
/// two belong to the files that are kept when a running node is cloned for a copy.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "state")]
pub(crate) enum Stage {
    /// The files are being written.
    Fetching,
    /// The files are complete, and have passed their checks.
    Prepared,
    /// The data has run in an isolated instance.
    Checked,
    /// The directory can replace the current data. `reply` is the result of the call that restored
    /// it.
    Ready { reply: Box<StagedData> },
    /// The directory has the files that a copy started from, and never replaces any data.
    Unverified { cloned: Box<ClonedData> },
    /// The files that a copy started from were verified. `damage` is `None` if they are good.
    Verified { damage: Option<String> },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Marker {
    pub snapshot: String,
    /// The cluster that was backed up.
    pub source: ClusterId,
    /// The point in time that was restored.
    #[serde(default)]
    pub until: Option<Time>,
    #[serde(flatten)]
    pub stage: Stage,
}

impl Marker {
    pub fn is_ready(&self) -> bool {
        matches!(self.stage, Stage::Ready { .. })
    }
}

/// The directory of the markers. Each is a file `NODE.LABEL.json`.
pub(crate) struct Markers(PathBuf);

impl Markers {
    pub fn open(dir: PathBuf) -> Result<Markers> {
        create_dir_with_mode(&dir, 0o700)?;
        Ok(Markers(dir))
    }

    pub fn get(&self, node: &NodeId, label: &Label) -> Result<Option<Marker>> {
        read_json(&self.file(node, label))
    }

    pub async fn put(&self, node: &NodeId, label: &Label, marker: Marker) -> Result<()> {
        let file = self.file(node, label);
        blocking(move || write_json(&file, &marker)).await
    }

    pub async fn remove(&self, node: &NodeId, label: &Label) -> Result<()> {
        let file = self.file(node, label);
        blocking(move || remove_file(&file)).await
    }

    /// Lists the labels of all restores of a node that have a marker.
    pub fn labels(&self, node: &NodeId) -> Result<Vec<Label>> {
        let prefix = format!("{node}.");
        let label =
            |name: String| Label::parse(name.strip_prefix(&prefix)?.strip_suffix(".json")?).ok();
        Ok(std::fs::read_dir(&self.0)?
            .flatten()
            .filter_map(|entry| label(entry.file_name().into_string().ok()?))
            .collect())
    }

    fn file(&self, node: &NodeId, label: &Label) -> PathBuf {
        self.0.join(format!("{node}.{}.json", label.as_str()))
    }
}
