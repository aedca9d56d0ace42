//! Long responses, such as downloads and event streams, end when the caller loses access.

use crate::{RouteAccess, audit::AuditedRequest, redaction};
use axum::{
    body::{Body, HttpBody},
    http::header::CONTENT_TYPE,
    response::Response,
};
use futures::StreamExt;
use mainstay_control::{Actor, App, requests::people};
use mainstay_model::{ProjectId, Role};
use std::{io, sync::Arc, time::Duration};
use tokio::time::{MissedTickBehavior, interval};

/// Interval for checking access: short enough to end a response within two seconds.
const ACCESS_CHECK_INTERVAL: Duration = Duration::from_millis(1500);

/// The caller and the access that the response requires.
struct Recipient {
    app: Arc<App>,
    actor: Actor,
    project: ProjectId,
    role: Role,
}

impl Recipient {
    /// If access cannot be checked, the response continues until the next check.
    async fn has_access(&self) -> bool {
        people::is_still_authorized(&self.app, &self.actor, &self.project, self.role)
            .await
            .unwrap_or(true)
    }
}

/// Returns complete responses unchanged. Others are aborted when the session, token or role of the
/// caller ends, so that a partial download is not mistaken for a complete one. Event streams are
/// closed normally, as browsers would report an error.
pub fn while_allowed(app: &Arc<App>, audited: &AuditedRequest<'_>, response: Response) -> Response {
    let (Some(actor), Some(project)) = (&audited.actor, &audited.project) else { return response };
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    let is_event_stream = response
        .headers()
        .get(CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(b"text/event-stream"));
    // A route that requires no role in the project is checked against the highest one.
    let role = if let RouteAccess::Role(role) = audited.endpoint.need { role } else { Role::Owner };
    // An admin's response has sensitive text, so it ends with that role.
    let role = if redaction::may_see_data(audited) { role.max(Role::Admin) } else { role };
    let recipient =
        Recipient { app: app.clone(), actor: actor.clone(), project: project.id.clone(), role };
    let mut access_checks = interval(ACCESS_CHECK_INTERVAL);
    access_checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    access_checks.reset();
    response.map(|body| {
        // The state becomes `None` after the error was sent, which ends the stream.
        let start = Some((body.into_data_stream(), access_checks, recipient));
        Body::from_stream(futures::stream::unfold(start, move |state| async move {
            let (mut chunks, mut access_checks, recipient) = state?;
            loop {
                tokio::select! {
                    // Checked first, so that a fast stream cannot prevent it.
                    biased;
                    _ = access_checks.tick() => if !recipient.has_access().await {
                        if is_event_stream {
                            return None;
                        }
                        let ended = io::Error::other("the session, API token or role of the request has ended");
                        return Some((Err(axum::Error::new(ended)), None));
                    },
                    chunk = chunks.next() => return Some((chunk?, Some((chunks, access_checks, recipient)))),
                }
            }
        }))
    })
}
