//! What a change would do: the answer to a dry run.

use crate::{App, ops::features, requests::text_fields::text_list};
use mainstay_api_types as dto;
use mainstay_model::{Message, Result, cluster::Cluster};
use mainstay_operations::{LockMode, Operation, Step};
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Preview {
    /// The kind of the operation. `None` is a change that takes effect at once.
    kind: Option<&'static str>,
    steps: Vec<Step>,
    lock_mode: Option<LockMode>,
    /// ID of the cluster, backup or storage that the operation locks.
    lock_key: Option<String>,
    /// ID of the cluster whose features decide which steps are listed.
    cluster: Option<String>,
    skipped_steps: Vec<&'static str>,
    hidden_steps: Vec<&'static str>,
    summary: Vec<Message>,
    warnings: Vec<Message>,
    numbers: BTreeMap<String, Option<u64>>,
    new_cluster: Option<Box<dto::PlannedCluster>>,
}

impl Preview {
    /// Starts a preview without steps. `summary` is its first sentence.
    pub fn new(summary: impl Into<Message>) -> Preview {
        Preview::default().also(summary)
    }

    /// Starts a preview with the steps of the operation `O`.
    pub fn of<O: Operation>(summary: impl Into<Message>) -> Preview {
        Preview::new(summary).operation::<O>()
    }

    /// Starts the preview of an operation that locks the cluster. `effect` continues the sentence
    /// "in cluster shop, …".
    pub fn in_cluster<O: Operation>(cluster: &Cluster, effect: &str) -> Preview {
        Preview::of::<O>(format!("in cluster {}, {effect}", cluster.name))
            .locking(cluster.id.as_str())
    }

    pub(super) fn operation<O: Operation>(self) -> Preview {
        Preview { kind: Some(O::KIND), steps: O::STEPS.to_vec(), lock_mode: Some(O::LOCK), ..self }
    }

    pub(super) fn has_operation(&self) -> bool {
        self.lock_mode.is_some()
    }

    /// Names the kind of a change that has no operation.
    pub fn kind(self, kind: &'static str) -> Preview {
        Preview { kind: Some(kind), ..self }
    }

    /// Leaves out steps that the operation skips.
    pub fn without(mut self, steps: &[&'static str]) -> Preview {
        self.skipped_steps.extend(steps);
        self
    }

    /// Leaves out steps that run, but that users do not see. If one is the point of no return, the
    /// next listed step takes its place.
    pub fn hiding(mut self, steps: &[&'static str]) -> Preview {
        self.hidden_steps.extend(steps);
        self
    }

    /// Names the cluster that the operation works on, to hide steps about features that it lacks.
    /// [`Self::locking`] does so too.
    pub fn on_cluster(self, id: &str) -> Preview {
        Preview { cluster: Some(id.into()), ..self }
    }

    /// Names the object that the operation locks, to warn if another operation holds it.
    pub fn locking(self, id: &str) -> Preview {
        Preview { lock_key: Some(id.into()), ..self.on_cluster(id) }
    }

    /// Adds a sentence to the summary.
    pub fn also(self, sentence: impl Into<Message>) -> Preview {
        self.also_all([sentence])
    }

    pub fn also_all(mut self, sentences: impl IntoIterator<Item = impl Into<Message>>) -> Preview {
        self.summary.extend(sentences.into_iter().map(Into::into));
        self
    }

    pub fn warn(mut self, warnings: impl IntoIterator<Item = impl Into<Message>>) -> Preview {
        self.warnings.extend(warnings.into_iter().map(Into::into));
        self
    }

    /// Adds a figure. `None` means unknown.
    pub fn number(mut self, name: &str, value: Option<u64>) -> Preview {
        self.numbers.insert(name.into(), value);
        self
    }

    /// Adds the options of the cluster that the request creates.
    pub fn creating(self, cluster: dto::PlannedCluster) -> Preview {
        Preview { new_cluster: Some(Box::new(cluster)), ..self }
    }

    pub(super) async fn render(mut self, app: &App) -> Result<dto::Plan> {
        self.steps.retain(|step| !self.skipped_steps.contains(&step.name));
        if let Some(cluster) = &self.cluster {
            self.hidden_steps.extend(features::hidden_steps(app, cluster, &self.steps).await?);
        }
        if let (Some(key), Some(mode)) = (&self.lock_key, self.lock_mode) {
            self.warnings.extend(lock_warning(app, key, mode).await?);
        }
        let (summary, summary_messages) = text_list(self.summary);
        let (warnings, warning_messages) = text_list(self.warnings);
        Ok(dto::Plan {
            kind: self.kind.unwrap_or("immediate").into(),
            summary,
            summary_messages,
            steps: visible_steps(&self.steps, &self.hidden_steps),
            warnings,
            warning_messages,
            numbers: self.numbers,
            new_cluster: self.new_cluster.map(|cluster| *cluster),
        })
    }
}

fn visible_steps(steps: &[Step], hidden: &[&str]) -> Vec<dto::PlannedStep> {
    let mut visible = vec![];
    let mut is_point_of_no_return = false;
    for step in steps {
        is_point_of_no_return |= step.point_of_no_return;
        if !hidden.contains(&step.name) {
            visible.push(dto::PlannedStep {
                name: step.name.into(),
                title: step.title.into(),
                point_of_no_return: std::mem::take(&mut is_point_of_no_return),
            });
        }
    }
    visible
}

/// Warns if another operation holds the lock.
async fn lock_warning(app: &App, key: &str, mode: LockMode) -> Result<Option<Message>> {
    let Some(blocker) = app.runner.blocker(key, mode).await? else { return Ok(None) };
    let consequence = match app.runner.can_preempt(&blocker.id).await? {
        true => "is stuck and will be abandoned",
        false => "is running; this request will be refused until it ends",
    };
    Ok(Some(format!("the operation \"{}\" ({}) {consequence}", blocker.name(), blocker.id).into()))
}
