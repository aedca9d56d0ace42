//! The handlers for notification channels.

use crate::{
    audit::check_response,
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::answers::{etag, part, still, with_etag},
    shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::requests::monitoring::notifiers::{
    self, NewNotifier, NotifierChange, NotifierView,
};
use mainstay_drivers::notifier::{ChatService, EmailChannel, NotificationChannel, WebhookChannel};
use mainstay_model::{
    Error, ErrorKind, Result, Secret, error::sanitize, notification::EventFilter,
};
use mainstay_store::{
    notifiers::NotifierRow,
    outbox::{Delivery, DeliveryStatus},
};

pub(crate) fn view(notifier: NotifierView) -> dto::Notifier {
    let (failing_since, error) =
        notifier.row.failing.map_or((None, None), |f| (Some(f.since), Some(f.error)));
    dto::Notifier {
        id: notifier.row.id.to_string(),
        name: notifier.row.name.to_string(),
        kind: notifier.row.kind,
        target: notifier.row.target,
        events: notifier.row.events.names(),
        enabled: notifier.row.enabled,
        created_at: notifier.row.created_at,
        last_delivered_at: notifier.row.delivered_at,
        failing_since,
        error,
        pending: notifier.counts.pending,
        dead: notifier.counts.dead,
        undelivered: notifier.undelivered.into_iter().map(undelivered_view).collect(),
    }
}

fn undelivered_view(delivery: Delivery) -> dto::Undelivered {
    dto::Undelivered {
        delivery: delivery.notice.id.to_string(),
        event: delivery.notice.kind.as_str().into(),
        title: delivery.notice.title,
        at: delivery.notice.at,
        status: if delivery.status == DeliveryStatus::Dead {
            "dead".into()
        } else {
            "pending".into()
        },
        tries: delivery.tries,
        error: delivery.error,
    }
}

/// ETag of a notification channel: changes with its settings, not with deliveries.
fn tag(row: &NotifierRow) -> String {
    etag(&(&row.id, &row.events, row.enabled, row.revision))
}

pub(crate) async fn list(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> Answer {
    let channels = notifiers::list(&shared.app, &caller.project.id).await?;
    Ok(part(&query, channels.into_iter().map(view).collect(), |n: &dto::Notifier| &n.id)?
        .into_response())
}

/// Builds the channel for `body.kind`, and refuses the fields of other kinds. Chat services are
/// webhooks with their own message format.
fn parse_channel(body: &dto::AddNotifier) -> Result<NotificationChannel> {
    let missing_field = |field: &str| {
        Error::invalid(
            field,
            format!("a notification channel of kind {} requires {field}", sanitize(&body.kind)),
        )
    };
    let refuse_fields = |given: &[(&str, bool)]| match given.iter().find(|(_, given)| *given) {
        Some((field, _)) => Err(Error::invalid(
            field,
            format!("a notification channel of kind {} has no {field}", sanitize(&body.kind)),
        )),
        None => Ok(()),
    };
    let chat = ChatService::ALL.into_iter().find(|chat| chat.as_str() == body.kind);
    match body.kind.as_str() {
        kind if kind == "webhook" || chat.is_some() => {
            refuse_fields(&[
                ("smtp", body.smtp.is_some()),
                ("from", body.from.is_some()),
                ("to", !body.to.is_empty()),
                ("username", body.username.is_some()),
                ("password", body.password.is_some()),
            ])?;
            Ok(NotificationChannel::Webhook(WebhookChannel {
                url: body.url.clone().ok_or_else(|| missing_field("url"))?,
                ca: body.ca.clone(),
                chat,
            }))
        }
        "email" => {
            refuse_fields(&[("url", body.url.is_some()), ("secret", body.secret.is_some())])?;
            Ok(NotificationChannel::Email(EmailChannel {
                smtp: body.smtp.clone().ok_or_else(|| missing_field("smtp"))?,
                from: body.from.clone().ok_or_else(|| missing_field("from"))?,
                to: body.to.clone(),
                username: body.username.clone(),
                ca: body.ca.clone(),
            }))
        }
        other => Err(Error::invalid(
            "kind",
            format!(
                "\"{}\" is not a kind of notification channel; use email, webhook, slack, discord, teams or ntfy (for a \
                 heartbeat: a webhook with the event heartbeat)",
                sanitize(other)
            ),
        )),
    }
}

pub(crate) async fn add(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Body(body): Body<dto::AddNotifier>,
) -> Answer {
    let events = body.events.as_deref().map(EventFilter::parse).transpose()?.unwrap_or_default();
    let new = NewNotifier {
        channel: parse_channel(&body)?,
        name: body.name,
        secret: body.secret.or(body.password).map(Secret::new),
        events,
    };
    let row = notifiers::add(&shared.app, &caller.project.id, new).await?;
    caller.on("notifier", row.id.as_str(), row.name.as_str());
    let tag = tag(&row);
    let response = view(notifiers::view(&shared.app, row).await?);
    Ok((StatusCode::CREATED, with_etag(&tag, Json(response))).into_response())
}

async fn find_notifier(shared: &ApiState, caller: &Caller, id: &str) -> Result<NotifierRow> {
    let row = notifiers::resolve(&shared.app, &caller.project.id, id).await?;
    caller.on("notifier", row.id.as_str(), row.name.as_str());
    Ok(row)
}

pub(crate) async fn show(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let row = find_notifier(&shared, &caller, &id).await?;
    Ok(with_etag(&tag(&row), Json(view(notifiers::view(&shared.app, row).await?))))
}

pub(crate) async fn set(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
    Body(body): Body<dto::PatchNotifier>,
) -> Answer {
    let row = find_notifier(&shared, &caller, &id).await?;
    still(&headers, &[&tag(&row)])?;
    // An e-mail channel has a password, and all others have a secret. Both are stored alike.
    let (secret, (wrong_field, wrong_value)) = if row.kind == "email" {
        (body.password, ("secret", body.secret))
    } else {
        (body.secret, ("password", body.password))
    };
    if wrong_value.is_some() {
        return Err(Error::invalid(
            wrong_field,
            format!("a notification channel of kind {} has no {}", row.kind, wrong_field),
        )
        .into());
    }
    let events = body.events.as_deref().map(EventFilter::parse).transpose()?;
    let changes = NotifierChange {
        events,
        enabled: body.enabled,
        url: body.url,
        secret: secret.map(Secret::new),
    };
    let row = notifiers::set(&shared.app, &row, changes).await?;
    Ok(with_etag(&tag(&row), Json(view(notifiers::view(&shared.app, row).await?))))
}

pub(crate) async fn remove(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Answer {
    let row = find_notifier(&shared, &caller, &id).await?;
    still(&headers, &[&tag(&row)])?;
    notifiers::remove(&shared.app, &row).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Sends a test notification. A refused notification is a result of the test, not an error.
pub(crate) async fn test(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let row = find_notifier(&shared, &caller, &id).await?;
    let (ok, reply) = match notifiers::test(&shared.app, &row).await {
        Ok(reply) => (true, reply),
        Err(e)
            if matches!(
                e.kind,
                ErrorKind::Unavailable
                    | ErrorKind::TimedOut
                    | ErrorKind::Failed
                    | ErrorKind::Invalid
            ) =>
        {
            (false, e.message)
        }
        Err(e) => return Err(e.into()),
    };
    let test = dto::NotifierTest { notifier: row.name.to_string(), ok, said: reply };
    Ok(check_response(ok, Json(test)))
}
