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
use mainstay_engine_support::checksummed_source::{ChecksummedItem, ChecksummedSource, SUMS};
use mainstay_model::{
    Error, ErrorCode, Time,
    backup::{BackupMetadata, Check, RestoreStep},
    engine::Parameter,
    node::{EngineState, NodeObservation, NodeRole},
};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

const STEPS: &str = "restore-steps.txt";

pub(crate) struct Captured {
    pub items: BTreeMap<PathBuf, ChecksummedItem>,
    pub facts: BackupMetadata,
    /// Called after the files were read, and kept until then.
    pub finish: Box<dyn FnMut() -> Result<()> + Send>,
}

#[async_trait]
pub(crate) trait BackupSource: AttachedBackups {
    const INFO: EngineInfo;
    const TESTED: &'static str;
    /// What a backup lacks.
    const NOTE: &'static str;

    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<InstalledEngine>;
    fn parameters(&self) -> Vec<Parameter>;
    /// An error if the cluster does not answer, else what is wrong with it.
    async fn trouble(&self, node: &Node) -> Result<Option<String>>;
    /// Undoes what an interrupted backup left.
    async fn mend(&self, _node: &Node) -> Result<()> {
        Ok(())
    }
    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Captured>;
}

/// What the plan says, or the default.
pub(crate) fn setting(all: &[Parameter], node: &Node, name: &str) -> String {
    mainstay_engine_support::start_parameters::wanted(all, node)
        .find(|(parameter, _)| parameter.name == name)
        .map(|(_, value)| value.clone())
        .unwrap_or_default()
}

pub(crate) fn text_parameter(name: &str, default: &str, description: &str) -> Parameter {
    Parameter {
        needs_restart: false,
        ..mainstay_engine_support::start_parameters::parameter(
            name,
            mainstay_model::engine::ParameterKind::Text { form: None },
            default,
            description,
        )
    }
}

/// For a shell. Facts may come from a storage that others write to.
pub(crate) fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

pub(crate) fn check_files() -> RestoreStep {
    RestoreStep::new(
        "Check the files",
        "The command prints nothing if all are intact.",
        [format!("env -C \"$DIR\" sha256sum --check --quiet {SUMS}")],
    )
}

pub(super) struct AttachedEngine<E>(pub E);

#[async_trait]
impl<E: BackupSource> Engine for AttachedEngine<E> {
    fn info(&self) -> EngineInfo {
        EngineInfo { experimental: Some(E::TESTED), ..E::INFO }
    }

    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<InstalledEngine> {
        self.0.discover(runtime, extra).await
    }

    async fn probe(&self, node: &Node, now: Time) -> NodeObservation {
        match self.0.trouble(node).await {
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
        self.0.mend(node).await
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

    async fn configure(&self, _node: &Node) -> Result<ConfigureOutcome> {
        Ok(ConfigureOutcome::Unchanged)
    }

    async fn current_settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        let all = self.0.parameters();
        Ok(all
            .iter()
            .map(|parameter| (parameter.name.clone(), setting(&all, node, &parameter.name)))
            .collect())
    }
}

impl<E: BackupSource> AttachedEngine<E> {
    fn not_run(&self) -> Error {
        let sentence = format!(
            "Mainstay does not run {}; `mainstay restore steps` leads through a restore",
            E::INFO.title
        );
        Error::conflict(ErrorCode::Attached, sentence)
    }
}

#[async_trait]
impl<E: BackupSource> Backups for AttachedEngine<E> {
    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn SnapshotSource>> {
        let Captured { mut items, facts, mut finish } = self.0.capture(node, progress).await?;
        let text = |(at, step): (usize, &RestoreStep)| {
            format!(
                "\n# {}. {}\n# {}\n{}\n",
                at + 1,
                step.title,
                step.text,
                step.commands.join("\n")
            )
        };
        let steps: String = self.0.restore_steps(&facts).iter().enumerate().map(text).collect();
        items.insert(
            STEPS.into(),
            ChecksummedItem::Bytes(
                format!("# Set DIR to the folder of this file.\n{steps}").into(),
            ),
        );
        Ok(Box::new(ChecksummedSource::new(items, move || finish().map(|()| facts.clone()))))
    }

    fn caveat(&self) -> Option<&'static str> {
        Some(E::NOTE)
    }

    async fn prepare_restore(&self, _node: &Node, _facts: &BackupMetadata) -> Result<Vec<Check>> {
        Err(self.not_run())
    }

    async fn check_restore(&self, _node: &Node, _facts: &BackupMetadata) -> Result<Vec<Check>> {
        Err(self.not_run())
    }

    async fn finish_restore(&self, _node: &Node) -> Result<()> {
        Err(self.not_run())
    }

    fn restored_path(&self, captured: &Path) -> Option<PathBuf> {
        Some(captured.into())
    }

    fn manual_steps(&self, _version: &str) -> Vec<String> {
        vec![format!("# Follow the steps in DIR/{STEPS}.")]
    }
}
