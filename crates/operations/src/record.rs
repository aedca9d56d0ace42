//! `OperationRecord`, one row of the journal, and how it is read from SQL.

use crate::{
    handle::CHILD_STUCK,
    lock::LockMode,
    operation::Step,
    view::{ExecutionStatus, OperationView, StepStatus, StepView},
    wording::Wording,
};
use mainstay_model::{Error, OperationId, Time};
use serde::de::DeserializeOwned;
use serde_json::Value;
use sqlx::{Row, any::AnyRow};

/// The final status that an operation gets after its rollback.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RollbackCause {
    Failed,
    Cancelled,
}

impl RollbackCause {
    pub fn as_str(self) -> &'static str {
        match self {
            RollbackCause::Failed => "failed",
            RollbackCause::Cancelled => "cancelled",
        }
    }
}

/// One operation's row in the journal.
#[derive(Debug, Clone)]
pub(crate) struct OperationRecord {
    pub id: OperationId,
    /// The operation's kind, such as `back_up`.
    pub kind: String,
    /// The `Operation::VERSION` of the operation's kind when it was submitted.
    pub version: i64,
    /// The ID of the project that the operation belongs to, if any.
    pub project: Option<String>,
    /// The name of the cluster or group that the operation works on, if any.
    pub cluster: Option<String>,
    /// The lock key of the operation's subject: usually the cluster's ID.
    pub cluster_key: Option<String>,
    /// The lock that the operation holds on `cluster_key` while it is active.
    pub lock: LockMode,
    /// The operation that started this one as its child, if any.
    pub parent: Option<OperationId>,
    /// The key that identifies a child among those of its parent.
    pub child_key: Option<String>,
    pub status: ExecutionStatus,
    /// Set from the moment the rollback begins.
    pub rollback_cause: Option<RollbackCause>,
    /// Whether the point of no return was reached.
    pub past_no_return: bool,
    /// Who cancelled the operation. Only the runner reads it.
    pub cancelled_by: Option<String>,
    /// The operation's `State` as JSON.
    pub state: Value,
    /// All steps in their order, each with its status.
    pub steps: Vec<StepView>,
    /// The progress of the whole operation as last saved. It is 100 only after success.
    pub percent: u8,
    /// The latest progress message.
    pub sentence: String,
    /// The user or token that requested the operation, or Mainstay itself.
    pub requested_by: String,
    pub created_at: Time,
    pub finished_at: Option<Time>,
    /// The error that caused the rollback.
    pub error: Option<Error>,
    /// The error that made the operation stuck.
    pub stuck_error: Option<Error>,
    /// The result of an operation that has succeeded, else null.
    pub output: Value,
    /// The fencing token of the current run. A write with another one is refused.
    pub generation: i64,
    /// The ID of the runner that holds the lease.
    pub owner: Option<String>,
    /// When the owner's lease ends, after which another runner may adopt the operation.
    pub lease_until: Time,
}

impl OperationRecord {
    /// The percentage of the shown steps that are done or skipped. Undone steps do not count.
    pub fn percent_done(&self) -> u8 {
        let done = self.steps_done();
        (done * 100 / self.shown_steps().count().max(1)) as u8
    }
    /// The steps that users see.
    pub fn shown_steps(&self) -> impl Iterator<Item = &StepView> {
        self.steps.iter().filter(|step| step.is_shown())
    }
    /// The number of shown steps that are done or skipped.
    pub fn steps_done(&self) -> usize {
        self.shown_steps()
            .filter(|s| matches!(s.status, StepStatus::Done | StepStatus::Skipped))
            .count()
    }
    /// The stuck child because of which this operation is stuck, if any.
    pub fn stuck_child(&self) -> Option<OperationId> {
        let error = self
            .stuck_error
            .as_ref()
            .filter(|e| self.status == ExecutionStatus::Stuck && e.code == CHILD_STUCK)?;
        error.operation.as_deref().and_then(OperationId::parse)
    }
    /// Lets this version of Mainstay finish an operation that an older one began: the steps of
    /// `plan` that are marked as added since are inserted as skipped. If the record differs from
    /// `plan` in any other way, it stays as it is, so that the older version can still finish it.
    pub fn skip_added_steps(&mut self, plan: &[Step]) {
        let mut recorded = self.steps.iter().peekable();
        let mut steps = vec![];
        for (step, new) in plan.iter().zip(pending_steps(plan)) {
            match recorded.next_if(|stored| stored.name == step.name) {
                Some(stored) => steps.push(stored.clone()),
                None if step.is_added => {
                    steps.push(StepView { status: StepStatus::Skipped, ..new })
                }
                None => return,
            }
        }
        if recorded.next().is_none() {
            self.steps = steps;
        }
    }
    /// Clears the owner and the lease, so that any runner can adopt the operation.
    pub fn release(&mut self) {
        self.owner = None;
        self.lease_until = Time::default();
    }
    /// The name of the step that runs or is being undone, or else of the last one with an error.
    /// `None` once the operation has succeeded.
    fn current_step(&self) -> Option<String> {
        if self.status == ExecutionStatus::Succeeded {
            return None;
        }
        let is_running =
            |s: &&StepView| matches!(s.status, StepStatus::Running | StepStatus::Undoing);
        let current = self
            .steps
            .iter()
            .find(is_running)
            .or_else(|| self.steps.iter().rev().find(|s| s.error.is_some()));
        current.map(|s| s.name.clone())
    }
    /// The view for callers. Errors lose their internal details, which are only for the log.
    pub fn view(&self, wording: Option<&'static Wording>) -> OperationView {
        let without_detail = |e: &Error| Error { internal_detail: None, ..e.clone() };
        let mut steps = self.steps.clone();
        steps.iter_mut().for_each(|s| s.error = s.error.as_ref().map(without_detail));
        OperationView {
            id: self.id.clone(),
            kind: self.kind.clone(),
            wording,
            project: self.project.clone(),
            cluster: self.cluster.clone(),
            cluster_key: self.cluster_key.clone(),
            parent: self.parent.clone(),
            status: self.status,
            step: self.current_step(),
            percent: self.percent,
            sentence: self.sentence.clone(),
            facts: serde_json::Value::Null,
            requested_by: self.requested_by.clone(),
            created_at: self.created_at,
            finished_at: self.finished_at,
            error: self.stuck_error.as_ref().or(self.error.as_ref()).map(without_detail),
            output: self.output.clone(),
            steps,
            point_of_no_return_passed: self.past_no_return,
        }
    }
}

/// The steps of an operation that has not begun.
pub(crate) fn pending_steps(plan: &[Step]) -> Vec<StepView> {
    let step = |s: &Step| StepView {
        name: s.name.into(),
        title: s.title.into(),
        status: StepStatus::Pending,
        started_at: None,
        finished_at: None,
        error: None,
        is_hidden: false,
    };
    plan.iter().map(step).collect()
}

type ReadResult<T> = Result<T, sqlx::Error>;

fn unreadable(column: &str, why: impl std::fmt::Display) -> sqlx::Error {
    sqlx::Error::ColumnDecode { index: column.into(), source: format!("{why}").into() }
}

fn text(row: &AnyRow, column: &str) -> ReadResult<String> {
    row.try_get(column)
}

fn optional_text(row: &AnyRow, column: &str) -> ReadResult<Option<String>> {
    row.try_get(column)
}

fn number(row: &AnyRow, column: &str) -> ReadResult<i64> {
    row.try_get(column)
}

fn json<T: DeserializeOwned>(row: &AnyRow, column: &str) -> ReadResult<T> {
    serde_json::from_str(&text(row, column)?).map_err(|e| unreadable(column, e))
}

fn optional_json<T: DeserializeOwned>(row: &AnyRow, column: &str) -> ReadResult<Option<T>> {
    let Some(text) = optional_text(row, column)? else { return Ok(None) };
    serde_json::from_str(&text).map(Some).map_err(|e| unreadable(column, e))
}

fn keyword<T>(row: &AnyRow, column: &str, parse: impl Fn(&str) -> Option<T>) -> ReadResult<T> {
    let text = text(row, column)?;
    parse(&text).ok_or_else(|| unreadable(column, format!("unknown word {text}")))
}

fn id(column: &str, text: String) -> ReadResult<OperationId> {
    OperationId::parse(&text).ok_or_else(|| unreadable(column, "not an operation's id"))
}

impl sqlx::FromRow<'_, AnyRow> for OperationRecord {
    fn from_row(row: &AnyRow) -> ReadResult<OperationRecord> {
        let parse_cause = |s: &str| {
            [RollbackCause::Failed, RollbackCause::Cancelled].into_iter().find(|e| e.as_str() == s)
        };
        Ok(OperationRecord {
            id: id("id", text(row, "id")?)?,
            kind: text(row, "kind")?,
            version: number(row, "version")?,
            project: optional_text(row, "project")?,
            cluster: optional_text(row, "cluster")?,
            cluster_key: optional_text(row, "cluster_key")?,
            lock: keyword(row, "lock_kind", LockMode::parse)?,
            parent: optional_text(row, "parent")?.map(|t| id("parent", t)).transpose()?,
            child_key: optional_text(row, "child_key")?,
            status: keyword(row, "status", ExecutionStatus::parse)?,
            rollback_cause: optional_text(row, "ending")?
                .map(|_| keyword(row, "ending", parse_cause))
                .transpose()?,
            past_no_return: number(row, "past_return")? != 0,
            cancelled_by: optional_text(row, "cancelled_by")?,
            state: json(row, "state")?,
            steps: json(row, "steps")?,
            percent: number(row, "percent")?.clamp(0, 100) as u8,
            sentence: text(row, "sentence")?,
            requested_by: text(row, "requested_by")?,
            created_at: Time(number(row, "created_at")?),
            finished_at: row.try_get::<Option<i64>, _>("finished_at")?.map(Time),
            error: optional_json(row, "error")?,
            stuck_error: optional_json(row, "stuck_error")?,
            output: json(row, "output")?,
            generation: number(row, "generation")?,
            owner: optional_text(row, "owner")?,
            lease_until: Time(number(row, "lease_until")?),
        })
    }
}
