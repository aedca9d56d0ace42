//! Helpers for responses: accepted operations, dry-run plans, pagination, and ETags for `If-Match`.

use crate::{
    audit::StartedOperation,
    body::Query,
    problem::{Answer, Fault},
    redaction,
    shared::{self, ApiState},
    views,
};
use axum::{
    Json,
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use mainstay_api_types as dto;
use mainstay_control::{Actor, ops::features};
use mainstay_model::{Error, ErrorCode, ErrorKind, Message, OperationId};
use mainstay_operations::{LockMode, Operation, OperationView, Step};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// Type and ID of the object that an operation creates.
type CreatedObject<'a> = Option<(&'static str, &'a str)>;

/// Responds with 202, the operation, its location and the object that it creates.
pub(crate) async fn accepted(
    shared: &ApiState,
    id: &OperationId,
    created: CreatedObject<'_>,
) -> Answer {
    Ok(accepted_view(shared.app.runner.get(id).await?, created))
}

/// Like [`accepted`], but redacts the operation for a limited token.
pub(crate) async fn accepted_for(
    shared: &ApiState,
    actor: &Actor,
    id: &OperationId,
    created: CreatedObject<'_>,
) -> Answer {
    let operation = shared.app.runner.get(id).await?;
    Ok(accepted_view(redaction::redact_operation(actor, operation), created))
}

fn accepted_view(operation: OperationView, created: CreatedObject<'_>) -> Response {
    let id = operation.id.clone();
    let mut view = views::operation(operation);
    view.object = created.map(|(kind, id)| dto::ObjectRef { kind: kind.into(), id: id.into() });
    let location = format!("{}/operations/{id}", shared::BASE);
    let mut answer =
        (StatusCode::ACCEPTED, [(header::LOCATION, location)], Json(view)).into_response();
    answer.extensions_mut().insert(StartedOperation {
        operation: id.to_string(),
        made: created.map(|(kind, id)| (kind, id.to_string())),
    });
    answer
}

/// Adds these warnings to the response, which the command line and the dashboard show.
pub(crate) fn warned(
    mut answer: Response,
    warnings: impl IntoIterator<Item = impl AsRef<str>>,
) -> Response {
    for warning in warnings {
        // The header is not parsed as a string, because that would lose every warning with an umlaut.
        if let Ok(value) = HeaderValue::from_bytes(warning.as_ref().as_bytes()) {
            answer.headers_mut().append(redaction::WARNING_HEADER, value);
        }
    }
    answer
}

/// Describes what a request would do. Handlers build it for `?dry_run=true`.
pub(crate) struct DryRunPlan<'a> {
    kind: &'static str,
    steps: Vec<Step>,
    lock: LockMode,
    /// ID of the cluster or backup that it locks.
    locks: Option<&'a str>,
    /// ID of the cluster whose features decide which steps are listed.
    cluster: Option<&'a str>,
    summary: Vec<Message>,
    warnings: Vec<Message>,
    numbers: BTreeMap<String, Option<u64>>,
    new_cluster: Option<dto::PlannedCluster>,
}

impl<'a> DryRunPlan<'a> {
    /// Starts a plan with the steps of the operation `O`. `summary` is its first sentence.
    pub(crate) fn of<O: Operation>(summary: impl Into<Message>) -> Self {
        DryRunPlan {
            kind: O::KIND,
            steps: O::STEPS.to_vec(),
            lock: O::LOCK,
            locks: None,
            cluster: None,
            summary: vec![summary.into()],
            warnings: vec![],
            numbers: BTreeMap::new(),
            new_cluster: None,
        }
    }
    /// Removes steps that the operation skips.
    pub(crate) fn without(mut self, steps: &[&str]) -> Self {
        self.steps.retain(|step| !steps.contains(&step.name));
        self
    }
    /// Removes steps that run, but that users do not see. If one is the point of no return, the
    /// next listed step takes its place.
    pub(crate) fn hiding(mut self, steps: &[&str]) -> Self {
        let mut is_past_return = false;
        self.steps.retain_mut(|step| {
            if steps.contains(&step.name) {
                is_past_return |= step.point_of_no_return;
                return false;
            }
            step.point_of_no_return |= std::mem::take(&mut is_past_return);
            true
        });
        self
    }
    /// Names the cluster that the operation works on, so that the plan hides steps about features
    /// that it lacks. [`Self::locking`] does so too.
    pub(crate) fn on_cluster(self, id: &'a str) -> Self {
        DryRunPlan { cluster: Some(id), ..self }
    }
    /// Names the object that the operation locks, so that the plan warns if another operation holds
    /// it.
    pub(crate) fn locking(self, key: &'a str) -> Self {
        DryRunPlan { locks: Some(key), ..self.on_cluster(key) }
    }
    /// Adds a sentence to the summary.
    pub(crate) fn also(mut self, sentence: impl Into<Message>) -> Self {
        self.summary.push(sentence.into());
        self
    }
    pub(crate) fn warning(mut self, warnings: Vec<impl Into<Message>>) -> Self {
        self.warnings.extend(warnings.into_iter().map(Into::into));
        self
    }

    /// Adds a number to the plan. `None` means unknown.
    pub(crate) fn number(mut self, name: &str, value: Option<u64>) -> Self {
        self.numbers.insert(name.into(), value);
        self
    }

    /// Adds the options of the cluster that the request creates.
    pub(crate) fn creating(self, cluster: dto::PlannedCluster) -> Self {
        DryRunPlan { new_cluster: Some(cluster), ..self }
    }

    /// The response to `?dry_run=true`.
    pub(crate) async fn planned(mut self, shared: &ApiState) -> Answer {
        if let Some(cluster) = self.cluster {
            let hidden = features::hidden_steps(&shared.app, cluster, &self.steps).await?;
            self = self.hiding(&hidden);
        }
        let holder = match self.locks {
            Some(key) => shared.app.runner.blocker(key, self.lock).await?,
            None => None,
        };
        if let Some(blocker) = holder {
            let warning = match shared.app.runner.can_preempt(&blocker.id).await? {
                true => format!(
                    "the operation \"{}\" ({}) is stuck and will be abandoned",
                    blocker.name(),
                    blocker.id
                ),
                false => format!(
                    "the operation \"{}\" ({}) is running; this request will be refused until it \
                     ends",
                    blocker.name(),
                    blocker.id
                ),
            };
            self.warnings.push(warning.into());
        }
        let step = |step: &Step| dto::PlannedStep {
            name: step.name.into(),
            title: step.title.into(),
            point_of_no_return: step.point_of_no_return,
        };
        let steps = self.steps.iter().map(step).collect();
        let DryRunPlan { kind, summary, warnings, numbers, new_cluster, .. } = self;
        let texts = views::dry_run_plan(kind, summary, warnings);
        Ok(Json(dto::Plan { steps, numbers, new_cluster, ..texts }).into_response())
    }
}

/// Converts a page that the store has returned.
pub(crate) fn page<T, U>(
    page: mainstay_store::Page<T>,
    view: impl Fn(T) -> U,
) -> Json<dto::List<U>> {
    Json(dto::List { items: page.items.into_iter().map(view).collect(), next: page.next })
}

/// Cuts the requested page out of a complete list. The cursor is the `key` of the last item of the
/// previous page.
pub(crate) fn part<T>(
    query: &Query,
    items: Vec<T>,
    key: impl Fn(&T) -> &str,
) -> Answer<Json<dto::List<T>>> {
    let paging = query.paging()?;
    let limit = paging.limit as usize;
    let start = match &paging.cursor {
        None => 0,
        Some(cursor) => match items.iter().position(|item| key(item) == cursor) {
            Some(last) => last + 1,
            None => {
                let message =
                    "the cursor is invalid or its object was deleted; start again without a cursor";
                return Err(Error::malformed(message).with_code(ErrorCode::InvalidCursor).into());
            }
        },
    };
    let has_more = items.len() > start + limit;
    let items: Vec<T> = items.into_iter().skip(start).take(limit).collect();
    let next = items.last().filter(|_| has_more).map(|last| key(last).to_string());
    Ok(Json(dto::List { items, next }))
}

/// ETag: a short hash of everything that matters for a decision about an object.
pub(crate) fn etag(value: &impl serde::Serialize) -> String {
    let text = serde_json::to_vec(value).unwrap_or_default();
    hex::encode(&Sha256::digest(&text)[..12])
}

pub(crate) fn with_etag(tag: &str, body: impl IntoResponse) -> Response {
    let mut response = body.into_response();
    if let Ok(value) = format!("\"{tag}\"").parse() {
        response.headers_mut().insert(header::ETAG, value);
    }
    response
}

/// The ETags in `If-Match`, without quotes. Weak ETags never match.
pub(crate) fn if_match(headers: &HeaderMap) -> Option<Vec<&str>> {
    let text = headers.get(header::IF_MATCH)?.to_str().unwrap_or("?");
    Some(text.split(',').map(|tag| tag.trim().trim_matches('"')).collect())
}

/// Fails if the object has changed since the caller read it. `tags` are the current ETags of the
/// objects that the caller may have read.
pub(crate) fn still(headers: &HeaderMap, tags: &[&str]) -> Answer<()> {
    let Some(client_tags) = if_match(headers) else { return Ok(()) };
    if client_tags.iter().any(|tag| *tag == "*" || tags.contains(tag)) {
        return Ok(());
    }
    Err(Fault(Error::new(
        ErrorKind::Stale,
        ErrorCode::Stale,
        "the object was changed since you read it; reload it and try again",
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(value: &'static str) -> HeaderMap {
        HeaderMap::from_iter([(header::IF_MATCH, HeaderValue::from_static(value))])
    }

    #[test]
    fn tags_of_before_are_stale() {
        assert!(still(&HeaderMap::new(), &["a"]).is_ok());
        for ok in ["\"a\"", "a", "*", "\"x\", \"b\""] {
            assert!(still(&seen(ok), &["a", "b"]).is_ok(), "{ok}");
        }
        for stale in ["\"x\"", "", "W/\"a\"", "\"ab\""] {
            assert_eq!(
                still(&seen(stale), &["a", "b"]).unwrap_err().0.kind,
                ErrorKind::Stale,
                "{stale}"
            );
        }
    }

    #[test]
    fn warnings_in_every_language_arrive() {
        let answer = warned(StatusCode::OK.into_response(), ["größe", "x"]);
        let found: Vec<&[u8]> = answer
            .headers()
            .get_all("x-mainstay-warning")
            .iter()
            .map(HeaderValue::as_bytes)
            .collect();
        assert_eq!(found, ["größe".as_bytes(), b"x"]);
    }

    #[test]
    fn a_short_list_is_leafed_through() {
        let read = |query: &str| {
            let q = Query::read(&format!("/x?{query}").parse().unwrap()).unwrap();
            part(&q, vec!["a", "b", "c"], |t| t).map(|Json(list)| (list.items, list.next))
        };
        assert_eq!(read("").unwrap(), (vec!["a", "b", "c"], None));
        assert_eq!(read("limit=2").unwrap(), (vec!["a", "b"], Some("b".into())));
        assert_eq!(read("limit=2&cursor=b").unwrap(), (vec!["c"], None));
        assert_eq!(read("cursor=x").unwrap_err().0.kind, ErrorKind::Malformed);
        assert_eq!(read("limit=0").unwrap_err().0.field.as_deref(), Some("limit"));
    }
}
