//! The states of indices that a snapshot does not keep. A restore opens every index, and an index
//! whose metadata is blocked fails the whole snapshot, so that block is lifted meanwhile.

use super::api::{admin_api, get};
use crate::http::encode_name;
use mainstay_drivers::{Result, engine::Node, files};
use mainstay_model::Error;
use reqwest::Method;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::{io, path::Path};

/// The file beside the snapshot. The snapshot's own metadata holds only 1 kB.
const FILE: &str = "mainstay-indices.json";
/// The IDs of the server's blocks.
const CLOSED_BLOCK: &str = "4";
const METADATA_BLOCK: &str = "9";

#[derive(Default, Serialize, Deserialize)]
pub(super) struct IndexStates {
    pub closed: Vec<String>,
    /// The indices with `index.blocks.metadata`.
    pub blocked: Vec<String>,
}

impl IndexStates {
    pub async fn read(node: &Node) -> Result<IndexStates> {
        let state =
            get(&admin_api(node)?, "listing blocked indices", "/_cluster/state/blocks").await?;
        let with_block = |id: &str| {
            let indices = state["blocks"]["indices"].as_object().into_iter().flatten();
            indices
                .filter(|(_, blocks)| blocks[id].is_object())
                .map(|(name, _)| name.clone())
                .collect()
        };
        Ok(IndexStates { closed: with_block(CLOSED_BLOCK), blocked: with_block(METADATA_BLOCK) })
    }

    pub fn save(&self, repository: &Path) -> Result<()> {
        Ok(files::write(repository.join(FILE), serde_json::to_vec(self).map_err(Error::internal)?)?)
    }

    /// Loads the states from a restored repository. Backups before 0.5.0 have no such file.
    pub fn load(repository: &Path) -> Result<IndexStates> {
        match files::read(repository.join(FILE)) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(Error::internal),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(IndexStates::default()),
            Err(e) => Err(e.into()),
        }
    }

    /// Sets or lifts the block of each blocked index that still exists.
    pub async fn set_blocks(&self, node: &Node, is_blocked: bool) -> Result<()> {
        let api = admin_api(node)?;
        let setting = json!({ "index.blocks.metadata": is_blocked });
        for index in &self.blocked {
            let path = format!("/{}/_settings", encode_name(index));
            let response = api.fetch(Method::PUT, &path, Some(&setting)).await?;
            if !response.status.is_success() && !response.is_not_found() {
                return Err(api.refusal_error("changing the block of an index", &response));
            }
        }
        Ok(())
    }
}
