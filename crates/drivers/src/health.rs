//! Checks of a running server that cost too much for each probe. None of them waits long for a lock
//! that a client holds.

use crate::{Result, node::Node};
use async_trait::async_trait;
use mainstay_model::{
    Time,
    health::{CreatedExtension, HealthReport},
    node_limit::NodeLimit,
    sequence_cache::SequenceCache,
    workload::PreparedTransaction,
};

/// Checks of a running server that cost too much for each probe.
#[async_trait]
pub trait HealthChecks: Send + Sync {
    /// Checks a primary or a replica. The cost does not grow with the data.
    async fn check_health(&self, node: &Node, now: Time) -> Result<HealthReport>;

    /// Lists the prepared (two-phase) transactions. Their age is missing if the server does not
    /// know it.
    async fn prepared_transactions(&self, _node: &Node) -> Result<Vec<PreparedTransaction>> {
        Ok(vec![])
    }

    /// Lists the extensions of all databases of the server. An engine without extensions lists the
    /// features in use that advisories depend on, without a database and a version.
    async fn created_extensions(&self, _node: &Node) -> Result<Vec<CreatedExtension>> {
        Ok(vec![])
    }

    /// Finds the primary's sequence or auto-increment column that is closest to its limit. `cache`
    /// holds earlier readings, and lasts as long as the server process. The longer this call takes,
    /// the less often it is made.
    async fn fullest_sequence(
        &self,
        _node: &Node,
        _cache: &mut SequenceCache,
    ) -> Result<Option<NodeLimit>> {
        Ok(None)
    }
}
