//! `mainstay operation …`

use crate::{
    args::operation::OperationVerb,
    exit::{Failure, Outcome},
    follow,
    output::{
        Row, Show, card, grid, local_time, note, or_dash, seconds, text_or_dash, variant_name,
    },
    session::Session,
};
use mainstay_api_types::{
    Operation,
    OperationStatus::{self, Cancelled, Failed, Stuck, Succeeded},
    request::Request,
    routes,
};

pub(crate) async fn run(session: &Session, verb: OperationVerb) -> Outcome<()> {
    match verb {
        OperationVerb::List => session.list_and_show(routes::list_operations()).await,
        OperationVerb::Show(args) => {
            session.get_and_show(routes::show_operation(&args.operation)).await
        }
        OperationVerb::Watch(args) => watch(session, &args.operation).await,
        OperationVerb::Cancel { target, force: false } => cancel(session, &target.operation).await,
        OperationVerb::Cancel { target, force: true } => {
            let route = routes::force_cancel_operation;
            decide(session, route, &target.operation, "interrupt", &[Stuck]).await
        }
        OperationVerb::Retry(args) => {
            decide(session, routes::retry_operation, &args.operation, "retry", &[Succeeded]).await
        }
        OperationVerb::Skip(args) => {
            decide(session, routes::skip_operation, &args.operation, "skip", &[Succeeded]).await
        }
        OperationVerb::Abandon(args) => {
            let route = routes::abandon_operation;
            decide(session, route, &args.operation, "abandon", &[Failed, Cancelled]).await
        }
    }
}

pub(super) async fn cancel(session: &Session, id: &str) -> Outcome<()> {
    decide(session, routes::cancel_operation, id, "cancel", &[Cancelled]).await
}

async fn watch(session: &Session, id: &str) -> Outcome<()> {
    let operation = session.get(routes::show_operation(id)).await?;
    if session.common.no_wait {
        return session.show(&operation);
    }
    session.track_operation(&operation.id);
    session.show(&follow::until_succeeded(&session.client, operation).await?)
}

/// Sends the user's decision about an operation, and waits for the operation. `expected` lists the
/// statuses that count as success.
async fn decide(
    session: &Session,
    route: fn(&str) -> Request<Operation>,
    id: &str,
    verb: &str,
    expected: &[OperationStatus],
) -> Outcome<()> {
    let operation = session.send_or_describe(route(id), &format!("{verb} operation {id}")).await?;
    session.track_operation(&operation.id);
    if session.common.no_wait {
        session.show(&operation)?;
        note(format!("to follow the operation: mainstay operation watch {id}"));
        return Ok(());
    }
    let ended = follow::until_ended(&session.client, operation).await?;
    if ended.status.known().is_some_and(|status| expected.contains(&status)) {
        session.show(&ended)
    } else {
        Err(Failure::from_operation(&ended))
    }
}

impl Row for Operation {
    const EMPTY_MESSAGE: &'static str = "no operations";
    const HEADER: &'static [&'static str] =
        &["id", "kind", "cluster", "status", "step", "requested by", "created", "duration"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.id.clone(),
            self.kind.clone(),
            text_or_dash(&self.cluster),
            variant_name(&self.status),
            text_or_dash(&self.step),
            self.requested_by.clone(),
            local_time(self.created_at),
            or_dash(self.finished_at.map(|time| time.seconds_since(self.created_at)), seconds),
        ]
    }
}

impl Show for Operation {
    fn to_text(&self) -> String {
        let mut fields = vec![
            ("id", self.id.clone()),
            ("kind", self.name()),
            ("cluster", text_or_dash(&self.cluster)),
            ("status", format!("{} ({} %)", variant_name(&self.status), self.percent)),
            ("requested by", self.requested_by.clone()),
            ("created", local_time(self.created_at)),
            (
                "duration",
                or_dash(self.finished_at.map(|time| time.seconds_since(self.created_at)), seconds),
            ),
        ];
        fields.extend((!self.sentence.is_empty()).then(|| ("summary", self.sentence.clone())));
        fields.extend(self.error.as_ref().map(|e| ("error", e.message.clone())));
        let step_row = |step: &mainstay_api_types::Step| {
            let duration = step
                .finished_at
                .zip(step.started_at)
                .map(|(finished, started)| finished.seconds_since(started));
            vec![step.title.clone(), step.status.clone(), or_dash(duration, seconds)]
        };
        // The steps' errors go below the table, because a long cell would widen all its rows.
        let errors: String = self
            .steps
            .iter()
            .filter_map(|step| Some(format!("\n{}: {}", step.title, step.error.as_ref()?)))
            .collect();
        let gap = if errors.is_empty() { "" } else { "\n" };
        let remedies = super::repair::format_remedies(&self.remedies);
        format!(
            "{}\n\n{}{gap}{errors}{remedies}",
            card(&fields),
            grid(&["step", "status", "duration"], self.steps.iter().map(step_row))
        )
    }
}
