//! While a test has the fault switch [`ATTACHED`] on, the fake engine `memo` ([`Style::Pausing`])
//! acts as an engine whose clusters run without Mainstay, which only backs them up.

use super::{FakeEngine, Style};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    attached::{AttachedBackups, URL_SETTING},
    engine::Node,
};
use mainstay_model::{
    backup::{BackupMetadata, RestoreStep},
    engine::{Parameter, ParameterKind},
};

pub const ATTACHED: &str = "engine.attached";

impl FakeEngine {
    pub(super) fn is_attached(&self) -> bool {
        self.style == Style::Pausing && self.faults.is_on(ATTACHED)
    }
}

/// Returns the only setting, a URL. Nothing ever connects to that URL.
pub(super) fn parameters() -> Vec<Parameter> {
    let kind = ParameterKind::Text { form: None, is_line: false };
    let default = "http://127.0.0.1:7001".into();
    vec![Parameter {
        name: URL_SETTING.into(),
        kind,
        default,
        needs_restart: false,
        description: String::new(),
        advanced: false,
        creation_only: false,
        custom: false,
    }]
}

#[async_trait]
impl AttachedBackups for FakeEngine {
    async fn check_ready(&self, _: &Node) -> Result<()> {
        Ok(())
    }

    fn restore_steps(&self, _: &BackupMetadata) -> Vec<RestoreStep> {
        vec![]
    }
}
