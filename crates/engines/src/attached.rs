//! What all engines have in common whose clusters run without Mainstay: no process, no restore, and a backup of plain files that
//! has the steps of its restore in it.

use crate::summed::{Item, SUMS, Summed};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    attached::Attached,
    engine::{Backups, Chunking, Configured, Engine, Info, Installed, Node, Service},
    progress::Progress,
    runtime::{InstanceSpec, Runtime, Signal},
    storage::Source,
};
use mainstay_model::{
    Error, Time,
    backup::{Check, Facts, RestoreStep},
    cluster::Mode,
    engine::{EngineCategory, Parameter},
    node::{EngineState, NodeRole, Observed},
};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

const STEPS: &str = "restore-steps.txt";

pub(crate) struct Captured {
    pub items: BTreeMap<PathBuf, Item>,
    pub facts: Facts,
    /// Called after the files were read, and kept until then.
    pub finish: Box<dyn FnMut() -> Result<()> + Send>,
}

#[async_trait]
pub(crate) trait Elsewhere: Attached {
    const INFO: Info;
    const TESTED: &'static str;
    /// What a backup lacks.
    const NOTE: &'static str;

    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<Installed>;
    fn parameters(&self) -> Vec<Parameter>;
    /// An error if the cluster does not answer, else what is wrong with it.
    async fn trouble(&self, node: &Node) -> Result<Option<String>>;
    /// Undoes what an interrupted backup left.
    async fn mend(&self, _node: &Node) -> Result<()> {
        Ok(())
    }
    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Captured>;
}

/// For [`Elsewhere::INFO`].
pub(crate) const USUAL: Info = Info {
    name: "",
    title: "",
    category: EngineCategory::Infrastructure,
    purpose: "",
    default_port: 0,
    modes: &[Mode::Single],
    install_hint: "",
    install_command: "",
    chunking: Chunking::ContentDefined,
    url_scheme: "http",
    tls_url: "",
    download_extension: "tar.zst",
};

/// What the plan says, or the default.
pub(crate) fn setting(all: &[Parameter], node: &Node, name: &str) -> String {
    crate::at_start::wanted(all, node).find(|(parameter, _)| parameter.name == name).map(|(_, value)| value.clone()).unwrap_or_default()
}

pub(crate) fn text_parameter(name: &str, default: &str, description: &str) -> Parameter {
    Parameter {
        needs_restart: false,
        ..crate::at_start::parameter(name, mainstay_model::engine::ParameterKind::Text { form: None }, default, description)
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

pub(crate) struct OnlyBackedUp<E>(pub E);

#[async_trait]
impl<E: Elsewhere> Engine for OnlyBackedUp<E> {
    fn info(&self) -> Info {
        E::INFO
    }

    fn experimental(&self) -> Option<&'static str> {
        Some(E::TESTED)
    }

    async fn discover(&self, runtime: &dyn Runtime, extra: &[PathBuf]) -> Vec<Installed> {
        self.0.discover(runtime, extra).await
    }

    fn parameters(&self, _version: &str) -> Vec<Parameter> {
        self.0.parameters()
    }

    async fn startable(&self, _node: &Node) -> Result<Node> {
        Err(self.not_run())
    }

    /// Not reached, as no node is startable.
    fn service(&self, node: &Node) -> Service {
        let spec = InstanceSpec {
            program: "/bin/false".into(),
            args: vec![],
            env: BTreeMap::new(),
            working_dir: node.paths.root.clone(),
            user: None,
            log_file: node.paths.log.join("none.log"),
            stop_signal: Signal::Kill,
            grace: Duration::ZERO,
            restarts: 0,
            offline: true,
            background: false,
            lock_files: vec![],
        };
        Service { files: vec![], spec, ready_within: Duration::ZERO }
    }

    /// An empty directory would count as lost data.
    async fn bootstrap(&self, node: &Node) -> Result<()> {
        let note = crate::common::private_file(node.paths.data.join("attached"), "");
        node.runtime.put_dir(node.installed.user.as_deref(), &node.paths.data, 0o700).await?;
        node.runtime.put_files(node.installed.user.as_deref(), vec![note]).await
    }

    async fn probe(&self, node: &Node, now: Time) -> Observed {
        match self.0.trouble(node).await {
            Ok(trouble) => {
                Observed { state: EngineState::Ready, role: Some(NodeRole::Primary), detail: None, trouble, ..Observed::unknown(now, "") }
            }
            Err(e) => Observed::unknown(now, e.message),
        }
    }

    async fn configure(&self, _node: &Node) -> Result<Configured> {
        Ok(Configured::Unchanged)
    }

    async fn settings(&self, node: &Node) -> Result<BTreeMap<String, String>> {
        let all = self.0.parameters();
        Ok(all.iter().map(|parameter| (parameter.name.clone(), setting(&all, node, &parameter.name))).collect())
    }

    async fn started(&self, node: &Node) -> Result<()> {
        self.0.mend(node).await
    }

    fn backups(&self) -> Option<&dyn Backups> {
        Some(self)
    }
    fn attached(&self) -> Option<&dyn Attached> {
        Some(&self.0)
    }
}

impl<E: Elsewhere> OnlyBackedUp<E> {
    fn not_run(&self) -> Error {
        Error::conflict("attached", format!("Mainstay does not run {}; `mainstay restore steps` leads through a restore", E::INFO.title))
    }
}

#[async_trait]
impl<E: Elsewhere> Backups for OnlyBackedUp<E> {
    async fn capture(&self, node: &Node, progress: &Progress) -> Result<Box<dyn Source>> {
        let Captured { mut items, facts, mut finish } = self.0.capture(node, progress).await?;
        let text =
            |(at, step): (usize, &RestoreStep)| format!("\n# {}. {}\n# {}\n{}\n", at + 1, step.title, step.text, step.commands.join("\n"));
        let steps: String = self.0.restore_steps(&facts).iter().enumerate().map(text).collect();
        items.insert(STEPS.into(), Item::Bytes(format!("# Set DIR to the folder of this file.\n{steps}").into()));
        Ok(Box::new(Summed::new(items, move || finish().map(|()| facts.clone()))))
    }

    fn note(&self) -> Option<&'static str> {
        Some(E::NOTE)
    }

    async fn prepare(&self, _node: &Node, _facts: &Facts) -> Result<Vec<Check>> {
        Err(self.not_run())
    }

    async fn check(&self, _node: &Node, _facts: &Facts) -> Result<Vec<Check>> {
        Err(self.not_run())
    }

    async fn settle(&self, _node: &Node) -> Result<()> {
        Err(self.not_run())
    }

    fn restored_path(&self, captured: &Path) -> Option<PathBuf> {
        Some(captured.into())
    }

    fn manual_steps(&self, _version: &str) -> Vec<String> {
        vec![format!("# Follow the steps in DIR/{STEPS}.")]
    }
}
