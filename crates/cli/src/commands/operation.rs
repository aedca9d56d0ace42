//! `mainstay operation …`

use crate::{
    args::operation::OperationVerb,
    exit::{Exit, Failure, Outcome},
    follow,
    output::{Row, Show, card, grid, local, note, or_dash, seconds, word},
    session::Session,
};
use mainstay_api_types::{Operation, OperationStatus, request::Request, routes};
use mainstay_model::text::operation_title;

pub(crate) async fn run(s: &Session, verb: OperationVerb) -> Outcome {
    match verb {
        OperationVerb::List => s.show(&s.list(routes::list_operations()).await?)?,
        OperationVerb::Show(a) => s.show(&s.get(routes::show_operation(&a.operation)).await?)?,
        OperationVerb::Watch(a) => watch(s, &a.operation).await?,
        OperationVerb::Cancel { target, force: false } => cancel(s, &target.operation).await?,
        OperationVerb::Cancel { target, force: true } => {
            choose(
                s,
                routes::force_cancel_operation,
                &target.operation,
                "interrupt",
                &[OperationStatus::Stuck],
            )
            .await?
        }
        OperationVerb::Retry(a) => {
            choose(s, routes::retry_operation, &a.operation, "retry", &[OperationStatus::Succeeded])
                .await?
        }
        OperationVerb::Skip(a) => {
            choose(s, routes::skip_operation, &a.operation, "skip", &[OperationStatus::Succeeded])
                .await?
        }
        OperationVerb::Abandon(a) => {
            choose(
                s,
                routes::abandon_operation,
                &a.operation,
                "abandon",
                &[OperationStatus::Failed, OperationStatus::Cancelled],
            )
            .await?
        }
    }
    Ok(Exit::Done)
}

pub(super) async fn cancel(s: &Session, id: &str) -> Outcome<()> {
    choose(s, routes::cancel_operation, id, "cancel", &[OperationStatus::Cancelled]).await
}

async fn watch(s: &Session, id: &str) -> Outcome<()> {
    let operation = s.get(routes::show_operation(id)).await?;
    if s.common.no_wait {
        return s.show(&operation);
    }
    s.remember(&operation.id);
    ended(s, follow::to_the_end(&s.client, operation).await?, &[OperationStatus::Succeeded])
}

/// A person's word on an operation; `wanted` is how it then should end.
async fn choose(
    s: &Session,
    route: fn(&str) -> Request<Operation>,
    id: &str,
    verb: &str,
    wanted: &[OperationStatus],
) -> Outcome<()> {
    let Some(operation) = s.unchecked(route(id), &format!("{verb} operation {id}")).await? else {
        return Ok(());
    };
    s.remember(&operation.id);
    if s.common.no_wait {
        s.show(&operation)?;
        note(format!("to follow the operation: mainstay operation watch {id}"));
        return Ok(());
    }
    ended(s, follow::to_the_end(&s.client, operation).await?, wanted)
}

fn ended(s: &Session, operation: Operation, wanted: &[OperationStatus]) -> Outcome<()> {
    if wanted.contains(&operation.status) {
        s.show(&operation)
    } else {
        Err(Failure::of_operation(&operation))
    }
}

impl Row for Operation {
    const NONE: &'static str = "no operations";
    const HEADER: &'static [&'static str] =
        &["id", "kind", "cluster", "status", "step", "requested by", "created", "duration"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.id.clone(),
            self.kind.clone(),
            self.cluster.clone().unwrap_or_else(|| "-".into()),
            word(&self.status),
            self.step.clone().unwrap_or_else(|| "-".into()),
            self.requested_by.clone(),
            local(self.created_at),
            or_dash(self.finished_at.map(|t| t.seconds_since(self.created_at)), seconds),
        ]
    }
}

impl Show for Operation {
    fn people(&self) -> String {
        let mut fields = vec![
            ("id", self.id.clone()),
            ("kind", operation_title(&self.kind)),
            ("cluster", self.cluster.clone().unwrap_or_else(|| "-".into())),
            ("status", format!("{} ({} %)", word(&self.status), self.percent)),
            ("requested by", self.requested_by.clone()),
            ("created", local(self.created_at)),
            (
                "duration",
                or_dash(self.finished_at.map(|t| t.seconds_since(self.created_at)), seconds),
            ),
        ];
        fields.extend((!self.sentence.is_empty()).then(|| ("summary", self.sentence.clone())));
        fields.extend(self.error.as_ref().map(|e| ("error", e.message.clone())));
        let step = |s: &mainstay_api_types::Step| {
            let took = s.finished_at.zip(s.started_at).map(|(f, b)| f.seconds_since(b));
            vec![s.title.clone(), s.status.clone(), or_dash(took, seconds)]
        };
        // Below the table: a sentence in a cell makes every line as long.
        let errors: String = self
            .steps
            .iter()
            .filter_map(|s| Some(format!("\n{}: {}", s.title, s.error.as_ref()?)))
            .collect();
        let gap = if errors.is_empty() { "" } else { "\n" };
        let remedies = super::repair::steps(&self.remedies);
        format!(
            "{}\n\n{}{gap}{errors}{remedies}",
            card(&fields),
            grid(&["step", "status", "duration"], self.steps.iter().map(step))
        )
    }
}
