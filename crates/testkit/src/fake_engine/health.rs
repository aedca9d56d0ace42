//! The background check of the fake engine, which it has only while a switch is on.

use super::FakeEngine;
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, health::HealthChecks};
use mainstay_model::{
    Time,
    health::{EngineWarning, EngineWarningKind, HealthReport},
};

/// While this switch is on, every node reports a queue with one copy, whose name has a terminal
/// command.
pub const TOO_FEW_COPIES: &str = "engine.too_few_copies";

#[async_trait]
impl HealthChecks for FakeEngine {
    async fn check_health(&self, _: &Node, _: Time) -> Result<HealthReport> {
        let warning = EngineWarning {
            kind: EngineWarningKind::TooFewCopies,
            sentence: "the queue \x1b[31morders has one copy".into(),
            actions: vec![],
        };
        Ok(HealthReport { warnings: vec![warning], ..HealthReport::default() })
    }
}
