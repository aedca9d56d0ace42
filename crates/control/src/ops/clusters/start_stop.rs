//! Starting, stopping and restarting clusters and nodes.

pub mod restart;
pub mod restart_node;
mod save_writes;
pub mod start;
pub mod start_empty;
pub mod stop;
pub(crate) mod system_node;

use crate::ops::nodes::node_steps;
use mainstay_model::{ClusterId, Result, cluster::DesiredState};
use mainstay_operations::Tx;
use serde::{Deserialize, Serialize};

/// The state of the operations that start and stop a cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub cluster: ClusterId,
    /// Whether the cluster was meant to run before this operation.
    pub wanted_before: Option<DesiredState>,
}

impl State {
    async fn set_wanted(&mut self, tx: &mut Tx, wanted: DesiredState) -> Result<()> {
        self.wanted_before = Some(node_steps::set_wanted(tx, &self.cluster, wanted).await?);
        Ok(())
    }

    async fn reset_wanted(&self, tx: &mut Tx) -> Result<()> {
        node_steps::set_wanted(
            tx,
            &self.cluster,
            self.wanted_before.unwrap_or(DesiredState::Running),
        )
        .await
        .map(drop)
    }
}
