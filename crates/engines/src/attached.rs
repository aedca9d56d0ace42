//! Shared code for the engines of attached clusters. Mainstay neither runs nor restores them; a
//! backup consists of plain files, and includes the steps for a manual restore.

use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    attached::AttachedBackups,
    engine::{
        Backups, Capabilities, ConfigureOutcome, Engine, EngineInfo, InstalledEngine, Node,
        SettingsManager,
    },
    progress::Progress,
    runtime::Runtime,
    storage::SnapshotSource,
};
use mainstay_engine_support::checksummed_source::{
    CHECKSUMS_FILE, ChecksummedItem, ChecksummedSource,
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, Time,
    backup::{BackupMetadata, Check, RestoreStep},
    engine::Parameter,
    node::{EngineState, NodeObservation, NodeRole},
};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

const STEPS_FILE: &str = "restore-steps.txt";

/// The files and the metadata of one backup.
pub(crate) struct CapturedFiles {
    pub items: BTreeMap<PathBuf, ChecksummedItem>,
    pub metadata: BackupMetadata,
    /// Called after the files were read. It owns any lock or directory that must last until then.
    pub finish: Box<dyn FnMut() -> Result<()> + Send>,
}

/// The engine-specific part of an attached cluster. [`AttachedEngine`] makes an [`Engine`] of it.
#[async_trait]
pub(crate) trait BackupSource: AttachedBackups {
    const INFO: EngineInfo;
    /// Tells users how the engine was tested, and how it was not.
    const TEST_STATUS: &'static str;
    /// Tells users what a backup does not contain.
    const CAVEAT: &'static str;

    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<InstalledEngine>;
    fn parameters(&self) -> Vec<Parameter>;
    /// Returns the cluster's problem, if it has one. Fails if the cluster does not answer.
    async fn find_problem(&self, node: &Node) -> Result<Option<String>>;
    /// Cleans up after an interrupted backup.
    async fn clean_up(&self, _node: &Node) -> Result<()> {
        Ok(())
    }
    async fn capture(&self, node: &Node, progress: &Progress) -> Result<CapturedFiles>;
}

/// Returns a setting's value in the node's plan, or else its default.
pub(crate) fn setting(parameters: &[Parameter], node: &Node, name: &str) -> String {
    mainstay_engine_support::start_parameters::planned_values(parameters, node)
        .find(|(parameter, _)| parameter.name == name)
        .map(|(_, value)| value.clone())
        .unwrap_or_default()
}

/// Describes a text setting that applies without a restart.
pub(crate) fn text_parameter(name: &str, default: &str, description: &str) -> Parameter {
    Parameter {
        needs_restart: false,
        ..mainstay_engine_support::start_parameters::parameter(
            name,
            mainstay_model::engine::ParameterKind::Text { form: None, is_line: false },
            default,
            description,
        )
    }
}

/// Returns the first step of every manual restore, which verifies the checksums.
pub(crate) fn checksum_step() -> RestoreStep {
    RestoreStep::new(
        "Check the files",
        "The command prints nothing if all are intact.",
        [format!("env -C \"$DIR\" sha256sum --check --quiet {CHECKSUMS_FILE}")],
    )
}

/// Implements [`Engine`] for a [`BackupSource`].
pub(super) struct AttachedEngine<E>(pub E);

#[async_trait]
impl<E: BackupSource> Engine for AttachedEngine<E> {
    fn info(&self) -> EngineInfo {
        EngineInfo { experimental: Some(E::TEST_STATUS), ..E::INFO }
    }

    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<InstalledEngine> {
        self.0.discover(runtime, extra).await
    }

    /// Reports a cluster that answers as a ready primary. A problem becomes `post_start_problem`,
    /// so that `after_start`, and with it the cleanup, is repeated until the problem is gone.
    async fn probe(&self, node: &Node, now: Time) -> NodeObservation {
        match self.0.find_problem(node).await {
            Ok(post_start_problem) => NodeObservation {
                state: EngineState::Ready,
                role: Some(NodeRole::Primary),
                detail: None,
                post_start_problem,
                ..NodeObservation::unknown(now, "")
            },
            Err(e) => NodeObservation::unknown(now, e.message),
        }
    }

    async fn after_start(&self, node: &Node) -> Result<()> {
        self.0.clean_up(node).await
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities { backups: Some(self), attached: Some(&self.0), ..Capabilities::default() }
    }
}

#[async_trait]
impl<E: BackupSource> SettingsManager for AttachedEngine<E> {
    fn parameters(&self, _version: &str) -> Vec<Parameter> {
        self.0.parameters()
    }

    /// Does nothing: the settings are read from the plan at each use, and no server has them.
    async fn configure(&self, _node: &Node) -> Result<ConfigureOutcome> {
        Ok(ConfigureOutcome::Unchanged)
    }

    async fn current_settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        let parameters = self.0.parameters();
        Ok(parameters
            .iter()
            .map(|parameter| (parameter.name.clone(), setting(&parameters, node, &parameter.name)))
            .collect())
    }
}

impl<E: BackupSource> AttachedEngine<E> {
    fn manual_restore_error(&self) -> Error {
        let steps = ActionKind::ShowRestoreSteps.action();
        let message =
            format!("Mainstay does not run {}; {steps} leads through a restore", E::INFO.title);
        Error::conflict(ErrorCode::Attached, message).with_action(steps)
    }
}

#[async_trait]
impl<E: BackupSource> Backups for AttachedEngine<E> {
    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
        let CapturedFiles { mut items, metadata, mut finish } =
            self.0.capture(node, progress).await?;
        let format_step = |(index, step): (usize, &RestoreStep)| {
            format!(
                "\n# {}. {}\n# {}\n{}\n",
                index + 1,
                step.title,
                step.text,
                step.commands.join("\n")
            )
        };
        let steps: String =
            self.0.restore_steps(&metadata).iter().enumerate().map(format_step).collect();
        items.insert(
            STEPS_FILE.into(),
            ChecksummedItem::Bytes(
                format!("# Set DIR to the folder of this file.\n{steps}").into(),
            ),
        );
        Ok(Box::new(ChecksummedSource::new(items, move || finish().map(|()| metadata.clone()))))
    }

    fn caveat(&self) -> Option<&'static str> {
        Some(E::CAVEAT)
    }

    async fn prepare_restore(
        &self,
        _node: &Node,
        _metadata: &BackupMetadata,
    ) -> Result<Vec<Check>> {
        Err(self.manual_restore_error())
    }

    async fn check_restore(&self, _node: &Node, _metadata: &BackupMetadata) -> Result<Vec<Check>> {
        Err(self.manual_restore_error())
    }

    async fn finish_restore(&self, _node: &Node) -> Result<()> {
        Err(self.manual_restore_error())
    }

    fn restored_path(&self, captured: &Path) -> Option<PathBuf> {
        Some(captured.into())
    }

    fn manual_steps(&self, _version: &str) -> Vec<String> {
        vec![format!("# Follow the steps in DIR/{STEPS_FILE}.")]
    }
}
