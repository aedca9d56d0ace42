//! Notification channels.

use crate::{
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

pub(crate) fn view(v: NotifierView) -> dto::Notifier {
    let (failing_since, error) =
        v.row.failing.map_or((None, None), |f| (Some(f.since), Some(f.error)));
    dto::Notifier {
        id: v.row.id.to_string(),
        name: v.row.name.to_string(),
        kind: v.row.kind,
        target: v.row.target,
        events: v.row.events.names(),
        enabled: v.row.enabled,
        created_at: v.row.created_at,
        last_delivered_at: v.row.delivered_at,
        failing_since,
        error,
        pending: v.counts.pending,
        dead: v.counts.dead,
        undelivered: v.undelivered.into_iter().map(undelivered).collect(),
    }
}

fn undelivered(d: Delivery) -> dto::Undelivered {
    dto::Undelivered {
        delivery: d.notice.id.to_string(),
        event: d.notice.kind.as_str().into(),
        title: d.notice.title,
        at: d.notice.at,
        status: if d.status == DeliveryStatus::Dead { "dead".into() } else { "pending".into() },
        tries: d.tries,
        error: d.error,
    }
}

/// ETag of a notification channel: changes with its settings, not with deliveries.
fn tag(row: &NotifierRow) -> String {
    etag(&(&row.id, &row.events, row.enabled, row.revision))
}

pub(crate) async fn list(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    q: Query,
) -> Answer {
    let all = notifiers::list(&s.app, &c.project.id).await?;
    Ok(part(&q, all.into_iter().map(view).collect(), |n: &dto::Notifier| &n.id)?.into_response())
}

fn channel(b: &dto::AddNotifier) -> Result<NotificationChannel> {
    let needs = |field: &str| {
        Error::invalid(
            field,
            format!("a notification channel of kind {} requires {field}", sanitize(&b.kind)),
        )
    };
    let foreign = |given: &[(&str, bool)]| match given.iter().find(|(_, given)| *given) {
        Some((field, _)) => Err(Error::invalid(
            field,
            format!("a notification channel of kind {} has no {field}", sanitize(&b.kind)),
        )),
        None => Ok(()),
    };
    let chat = ChatService::ALL.into_iter().find(|chat| chat.as_str() == b.kind);
    match b.kind.as_str() {
        kind if kind == "webhook" || chat.is_some() => {
            foreign(&[
                ("smtp", b.smtp.is_some()),
                ("from", b.from.is_some()),
                ("to", !b.to.is_empty()),
                ("username", b.username.is_some()),
                ("password", b.password.is_some()),
            ])?;
            Ok(NotificationChannel::Webhook(WebhookChannel {
                url: b.url.clone().ok_or_else(|| needs("url"))?,
                ca: b.ca.clone(),
                chat,
            }))
        }
        "email" => {
            foreign(&[("url", b.url.is_some()), ("secret", b.secret.is_some())])?;
            Ok(NotificationChannel::Email(EmailChannel {
                smtp: b.smtp.clone().ok_or_else(|| needs("smtp"))?,
                from: b.from.clone().ok_or_else(|| needs("from"))?,
                to: b.to.clone(),
                username: b.username.clone(),
                ca: b.ca.clone(),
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
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Body(b): Body<dto::AddNotifier>,
) -> Answer {
    let events = b.events.as_deref().map(EventFilter::parse).transpose()?.unwrap_or_default();
    let new = NewNotifier {
        channel: channel(&b)?,
        name: b.name,
        secret: b.secret.or(b.password).map(Secret::new),
        events,
    };
    let row = notifiers::add(&s.app, &c.project.id, new).await?;
    c.on("notifier", row.id.as_str(), row.name.as_str());
    let tag = tag(&row);
    let shown = view(notifiers::view(&s.app, row).await?);
    Ok((StatusCode::CREATED, with_etag(&tag, Json(shown))).into_response())
}

async fn get(s: &ApiState, c: &Caller, id: &str) -> Result<NotifierRow> {
    let row = notifiers::resolve(&s.app, &c.project.id, id).await?;
    c.on("notifier", row.id.as_str(), row.name.as_str());
    Ok(row)
}

pub(crate) async fn show(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let row = get(&s, &c, &id).await?;
    Ok(with_etag(&tag(&row), Json(view(notifiers::view(&s.app, row).await?))))
}

pub(crate) async fn set(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
    Body(b): Body<dto::PatchNotifier>,
) -> Answer {
    let row = get(&s, &c, &id).await?;
    still(&headers, &[&tag(&row)])?;
    let (own, other) = if row.kind == "email" {
        (b.password, ("secret", b.secret))
    } else {
        (b.secret, ("password", b.password))
    };
    if other.1.is_some() {
        return Err(Error::invalid(
            other.0,
            format!("a notification channel of kind {} has no {}", row.kind, other.0),
        )
        .into());
    }
    let events = b.events.as_deref().map(EventFilter::parse).transpose()?;
    let changes =
        NotifierChange { events, enabled: b.enabled, url: b.url, secret: own.map(Secret::new) };
    let row = notifiers::set(&s.app, &row, changes).await?;
    Ok(with_etag(&tag(&row), Json(view(notifiers::view(&s.app, row).await?))))
}

pub(crate) async fn remove(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Answer {
    let row = get(&s, &c, &id).await?;
    still(&headers, &[&tag(&row)])?;
    notifiers::remove(&s.app, &row).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// A refused notification is a result of the test, not an error.
pub(crate) async fn test(
    State(s): State<ApiState>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let row = get(&s, &c, &id).await?;
    let (ok, said) = match notifiers::test(&s.app, &row).await {
        Ok(said) => (true, said),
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
    Ok(Json(dto::NotifierTest { notifier: row.name.to_string(), ok, said }).into_response())
}
