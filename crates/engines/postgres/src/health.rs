//! The checks that run beside the probe. Texts are read as bytes, as each database has them in its own encoding.

use crate::{Postgres, connect::admin, sequences, wraparound};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, health::HealthChecks};
use mainstay_model::{Time, health::HealthReport, node_limit::NodeLimit};

#[async_trait]
impl HealthChecks for Postgres {
    async fn check_health(&self, node: &Node, _now: Time) -> Result<HealthReport> {
        let session = admin(node).await?;
        Ok(HealthReport { limits: wraparound::limits(&session, node).await? })
    }

    async fn fullest_sequence(&self, node: &Node) -> Result<Option<NodeLimit>> {
        sequences::fullest(node).await
    }
}
