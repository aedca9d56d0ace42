//! Notifiers (notification channels): the requests that add, change, test and remove them, and the
//! functions that send a notification through one.

use crate::{
    App,
    plan::monitoring::notices::Draft,
    requests::call::{Call, Reply, etag},
    services::monitoring::{alerts, notices},
};
use mainstay_api_types as dto;
use mainstay_drivers::notifier::{
    ChatService, EmailChannel, NotificationChannel, Notifier, NotifierSpec, WebhookChannel,
};
use mainstay_model::{
    ActionKind, AlertId, Error, ErrorCode, ErrorKind, Message, Name, NotifierId, OptionalExtension,
    ProjectId, Result, Secret,
    alert::{AlertCondition, AlertKind},
    error::sanitize,
    manual,
    notification::{EventFilter, Notification, NotificationKind},
};
use mainstay_operations::Tx;
use mainstay_store as store;
use mainstay_store::{
    notifiers::NotifierRow,
    outbox::{Delivery, DeliveryStatus},
};
use std::{net::SocketAddr, sync::Arc};

/// The most notifiers of a project, as each one multiplies the messages.
const MAX_NOTIFIERS: usize = 20;
/// How many undelivered notifications are shown.
const UNDELIVERED_SHOWN: i64 = 20;

/// Checks the channel, and returns where it sends to. A server that does not respond is accepted,
/// but not an address that is not allowed.
async fn validate_target(app: &App, spec: &NotifierSpec) -> Result<String> {
    let notifier = app.notifiers.open(spec, own_addresses(app).await?)?;
    match notifier.check().await {
        Err(e) if e.kind == ErrorKind::Invalid => return Err(e),
        Err(e) => tracing::info!("notification channel {} cannot send now: {e}", spec.name),
        Ok(()) => {}
    }
    Ok(notifier.target())
}

/// Builds the channel for `request.kind`, and refuses the fields of other kinds. Chat services are
/// webhooks with their own message format.
fn parse_channel(request: &dto::AddNotifier) -> Result<NotificationChannel> {
    let missing_field = |field: &str| {
        Error::invalid(
            field,
            format!("a notification channel of kind {} requires {field}", sanitize(&request.kind)),
        )
    };
    let refuse_fields = |given: &[(&str, bool)]| match given.iter().find(|(_, given)| *given) {
        Some((field, _)) => Err(Error::invalid(
            field,
            format!("a notification channel of kind {} has no {field}", sanitize(&request.kind)),
        )),
        None => Ok(()),
    };
    let chat = ChatService::ALL.into_iter().find(|chat| chat.as_str() == request.kind);
    match request.kind.as_str() {
        kind if kind == "webhook" || chat.is_some() => {
            refuse_fields(&[
                ("smtp", request.smtp.is_some()),
                ("from", request.from.is_some()),
                ("to", !request.to.is_empty()),
                ("username", request.username.is_some()),
                ("password", request.password.is_some()),
            ])?;
            Ok(NotificationChannel::Webhook(WebhookChannel {
                url: request.url.clone().ok_or_else(|| missing_field("url"))?,
                ca: request.ca.clone(),
                chat,
            }))
        }
        "email" => {
            refuse_fields(&[("url", request.url.is_some()), ("secret", request.secret.is_some())])?;
            Ok(NotificationChannel::Email(EmailChannel {
                smtp: request.smtp.clone().ok_or_else(|| missing_field("smtp"))?,
                from: request.from.clone().ok_or_else(|| missing_field("from"))?,
                to: request.to.clone(),
                username: request.username.clone(),
                ca: request.ca.clone(),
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

pub async fn add_notifier(call: Call, request: dto::AddNotifier) -> Result<Reply> {
    let app = &call.app;
    let project = &call.project.id;
    let events = request.events.as_deref().map(EventFilter::parse).transpose()?.unwrap_or_default();
    let channel = parse_channel(&request)?;
    let name = Name::parse(&request.name)?;
    validate_events(channel.kind(), &events)?;
    let secret = request.secret.or(request.password).map(Secret::new);
    let spec = NotifierSpec { name: request.name, channel, secret };
    let target = validate_target(app, &spec).await?;
    let row = NotifierRow {
        id: NotifierId::new(),
        project: project.clone(),
        name,
        kind: spec.channel.kind().into(),
        target,
        events,
        enabled: true,
        created_at: app.now(),
        delivered_at: None,
        failing: None,
        revision: 0,
    };
    let mut tx = app.store.begin_write().await?;
    if store::notifiers::list(&mut tx, project).await?.len() >= MAX_NOTIFIERS {
        return Err(Error::conflict(
            ErrorCode::TooManyNotifiers,
            format!(
                "a project can have at most {MAX_NOTIFIERS} notification channels; remove one first"
            ),
        ));
    }
    store::notifiers::insert(&mut tx, app.store.sealer(), &row, &spec_as_secret(&spec)?).await?;
    store::commit(tx).await?;
    call.on("notifier", row.id.as_str(), row.name.as_str());
    reply(app, row).await
}

fn validate_events(kind: &str, events: &EventFilter) -> Result<()> {
    match kind != "webhook" && events.includes_kind(NotificationKind::Heartbeat) {
        true => {
            Err(Error::invalid("events", "a heartbeat is sent every minute, and only to a webhook"))
        }
        false => Ok(()),
    }
}

fn spec_as_secret(spec: &NotifierSpec) -> Result<Secret> {
    serde_json::to_string(spec).map(Secret::new).map_err(Error::internal)
}

/// Reads the notifier's address and secret, which are stored encrypted.
pub(crate) async fn decrypt_spec(app: &App, id: &NotifierId) -> Result<NotifierSpec> {
    let text =
        store::notifiers::get_destination(&mut *app.store.read().await?, app.store.sealer(), id)
            .await?;
    // Without the original error, as that would quote the secret.
    serde_json::from_str(text.reveal()).map_err(|_| {
        Error::integrity(format!("the address of notification channel {id} is not readable"))
    })
}

/// The notifier, ready to send.
pub(crate) async fn open(app: &App, id: &NotifierId) -> Result<Arc<dyn Notifier>> {
    app.notifiers.open(&decrypt_spec(app, id).await?, own_addresses(app).await?)
}

/// The manual's section about the alert that a notification reports. A resolved alert needs none.
async fn manual_path(app: &App, notice: &Notification) -> Result<Option<String>> {
    let Some(id) = AlertId::parse(&notice.object).filter(|_| !notice.needs_no_action) else {
        return Ok(None);
    };
    let alert = store::alerts::get(&mut *app.store.read().await?, &id).await.optional()?;
    Ok(alert.map(|alert| manual::alert_path(alert.condition.kind)))
}

/// Sends the notification, with links to the page that shows what it is about, and to the manual.
/// Returns the server's answer, followed by the recipients that it refused.
pub(crate) async fn send(app: &App, id: &NotifierId, notice: &Notification) -> Result<String> {
    let project = store::projects::get(&mut *app.store.read().await?, &notice.project).await?.name;
    let page = match (&notice.cluster, notice.object_kind.as_str()) {
        (Some(cluster), kind @ ("backup" | "restore")) => format!("clusters/{cluster}/{kind}s"),
        (Some(cluster), _) => format!("clusters/{cluster}"),
        (None, "group") => "groups".into(),
        (None, _) => "alerts".into(),
    };
    let base = app.options.dashboard_url.as_deref().map(|base| base.trim_end_matches('/'));
    let link = base.map(|base| format!("{base}/p/{project}/{page}"));
    let section = manual_path(app, notice).await?;
    let manual_link = base.zip(section).map(|(base, path)| format!("{base}{path}"));
    let linked = Notification { link, manual_link, ..notice.clone() };
    let sent = open(app, id).await?.send(&linked, app.now()).await?;
    // The message is delivered. An error would send it again.
    if let Err(e) = report_refusals(app, id, &sent.refusals).await {
        tracing::warn!(
            inside = e.internal_detail,
            "the alert about the recipients of notification channel {id} was not saved: {e}"
        );
    }
    Ok([vec![sent.response], sent.refusals].concat().join("; "))
}

/// The object of the alert about refused recipients. It is not the notifier itself, so the other
/// recipients get this alert too.
fn recipients_alert_object(id: &NotifierId) -> String {
    format!("{id}/recipients")
}

/// Keeps an alert open for as long as the latest message did not reach all recipients.
async fn report_refusals(app: &App, id: &NotifierId, refusals: &[String]) -> Result<()> {
    let object = recipients_alert_object(id);
    let open_alert =
        store::alerts::open(&mut *app.store.read().await?, AlertKind::NotifierUnwell, &object)
            .await?;
    if refusals.is_empty() && open_alert.is_none() {
        return Ok(());
    }
    let mut tx = app.store.begin_write().await?;
    if refusals.is_empty() {
        alerts::clear(&mut tx, app.now(), AlertKind::NotifierUnwell, &object).await?;
    } else {
        let row = store::notifiers::get(&mut tx, id).await?;
        let name = row.name.to_string();
        let test = ActionKind::TestNotifier.target(&name).without_program();
        let sentence = format!(
            "notification channel {name} does not reach all its recipients: {}. Repair the \
             mailbox and run {test}, or remove the channel and add it again without the address",
            refusals.join("; ")
        );
        let sentence = Message::new(sentence, [test]);
        let condition = AlertCondition::for_object(
            &row.project,
            AlertKind::NotifierUnwell,
            ("notifier", object.as_str(), name.as_str()),
            sentence,
        );
        alerts::raise(&mut tx, app.now(), &condition).await?;
    }
    store::commit(tx).await
}

/// All addresses of Mainstay and of the databases that it runs. A notifier must not send to them.
async fn own_addresses(app: &App) -> Result<Vec<SocketAddr>> {
    let mut own = app.options.own_addresses.clone();
    let mut conn = app.store.read().await?;
    for cluster in store::clusters::all_alive(&mut conn).await? {
        let nodes = store::nodes::of_cluster(&mut conn, &cluster.id).await?;
        let all = cluster.endpoints().into_iter().chain(nodes.into_iter().map(|n| n.address));
        own.extend(all.filter_map(|a| Some(SocketAddr::new(a.host.parse().ok()?, a.port))));
    }
    Ok(own)
}

pub async fn resolve(app: &App, project: &ProjectId, id_or_name: &str) -> Result<NotifierRow> {
    let mut conn = app.store.read().await?;
    let row = match NotifierId::parse(id_or_name) {
        Some(id) => store::notifiers::get(&mut conn, &id).await?,
        None => store::notifiers::by_name(&mut conn, project, id_or_name).await?,
    };
    if &row.project == project {
        Ok(row)
    } else {
        Err(Error::not_found("notification channel", id_or_name))
    }
}

/// Finds a notifier by ID or name, and sets it as the object for the audit log.
async fn find(call: &Call, id: &str) -> Result<NotifierRow> {
    let row = resolve(&call.app, &call.project.id, id).await?;
    call.on("notifier", row.id.as_str(), row.name.as_str());
    Ok(row)
}

/// The notifier with its undelivered notifications, newest first.
pub async fn view(app: &App, row: NotifierRow) -> Result<dto::Notifier> {
    let mut conn = app.store.read().await?;
    let counts = store::outbox::counts(&mut conn, &row.id).await?;
    let undelivered = store::outbox::undelivered(&mut conn, &row.id, UNDELIVERED_SHOWN).await?;
    let (failing_since, error) = row.failing.map(|failing| (failing.since, failing.error)).unzip();
    Ok(dto::Notifier {
        id: row.id.to_string(),
        name: row.name.to_string(),
        kind: row.kind,
        target: row.target,
        events: row.events.names(),
        enabled: row.enabled,
        created_at: row.created_at,
        last_delivered_at: row.delivered_at,
        failing_since,
        error,
        pending: counts.pending,
        dead: counts.dead,
        undelivered: undelivered.into_iter().map(undelivered_view).collect(),
    })
}

fn undelivered_view(delivery: Delivery) -> dto::Undelivered {
    let status = if delivery.status == DeliveryStatus::Dead { "dead" } else { "pending" };
    dto::Undelivered {
        delivery: delivery.notice.id.to_string(),
        event: delivery.notice.kind.as_str().into(),
        title: delivery.notice.title,
        at: delivery.notice.at,
        status: status.into(),
        tries: delivery.tries,
        error: delivery.error,
    }
}

/// ETag of a notifier: changes with its settings, not with deliveries.
fn notifier_etag(row: &NotifierRow) -> String {
    etag(&(&row.id, &row.events, row.enabled, row.revision))
}

async fn reply(app: &App, row: NotifierRow) -> Result<Reply> {
    let etag = notifier_etag(&row);
    Reply::tagged(etag, view(app, row).await?)
}

pub async fn show_notifier(call: Call, id: String) -> Result<Reply> {
    reply(&call.app, find(&call, &id).await?).await
}

pub async fn list_notifiers(call: Call) -> Result<dto::List<dto::Notifier>> {
    let rows = store::notifiers::list(&mut *call.app.store.read().await?, &call.project.id).await?;
    let mut views = Vec::new();
    for row in rows {
        views.push(view(&call.app, row).await?);
    }
    call.query.page(views, |notifier| &notifier.id)
}

/// Returns the enabled notifiers of all projects that want this kind of notification.
pub(crate) async fn subscribed_to(app: &App, kind: NotificationKind) -> Result<Vec<NotifierRow>> {
    let mut conn = app.store.read().await?;
    let mut all = vec![];
    for project in store::projects::list(&mut conn).await? {
        all.extend(
            store::notifiers::list(&mut conn, &project.id)
                .await?
                .into_iter()
                .filter(|row| row.enabled && row.events.includes_kind(kind)),
        );
    }
    Ok(all)
}

/// The channel with its new URL or secret, or `None` if neither changes.
async fn changed_spec(
    app: &App,
    row: &NotifierRow,
    url: Option<&String>,
    secret: Option<Secret>,
) -> Result<Option<NotifierSpec>> {
    if url.is_none() && secret.is_none() {
        return Ok(None);
    }
    let mut changed = decrypt_spec(app, &row.id).await?;
    if let Some(url) = url {
        let NotificationChannel::Webhook(webhook) = &mut changed.channel else {
            return Err(Error::invalid(
                "url",
                "an e-mail channel has no URL; for another mail server, add a new channel",
            ));
        };
        if changed.secret.is_some() && secret.is_none() {
            let why = "a stored secret is never used with another URL; give the same secret or a new one together with the URL";
            return Err(Error::invalid("secret", why));
        }
        webhook.url.clone_from(url);
    }
    changed.secret = secret;
    Ok(Some(changed))
}

/// Changes the notifier. Notifications that are still queued go to the new URL. A change of the URL
/// or the secret fails if another request has changed one of them meanwhile.
pub async fn set_notifier(call: Call, id: String, request: dto::PatchNotifier) -> Result<Reply> {
    let app = &call.app;
    let row = find(&call, &id).await?;
    call.require_unchanged(&[&notifier_etag(&row)])?;
    // An e-mail channel has a password, and all others have a secret. Both are stored alike.
    let (secret, wrong_field, wrong_value) = match row.kind.as_str() {
        "email" => (request.password, "secret", request.secret),
        _ => (request.secret, "password", request.password),
    };
    if wrong_value.is_some() {
        let why = format!("a notification channel of kind {} has no {wrong_field}", row.kind);
        return Err(Error::invalid(wrong_field, why));
    }
    let events = request.events.as_deref().map(EventFilter::parse).transpose()?;
    events.iter().try_for_each(|events| validate_events(&row.kind, events))?;
    let spec = changed_spec(app, &row, request.url.as_ref(), secret.map(Secret::new)).await?;
    let target = match &spec {
        Some(spec) if request.url.is_some() => Some(validate_target(app, spec).await?),
        Some(spec) => Some(app.notifiers.open(spec, vec![])?.target()),
        None => None,
    };
    let mut tx = app.store.begin_write().await?;
    let seen_revision = row.revision;
    let mut row = store::notifiers::get(&mut tx, &row.id).await?;
    if spec.is_some() {
        if row.revision != seen_revision {
            let why = format!(
                "notification channel {} was changed by another request; reload and retry",
                row.name
            );
            return Err(Error::new(ErrorKind::Stale, ErrorCode::Stale, why));
        }
        row.revision += 1;
    }
    row.events = events.unwrap_or(row.events);
    row.target = target.unwrap_or(row.target);
    row.enabled = request.enabled.unwrap_or(row.enabled);
    retry_now(app, &mut row);
    store::notifiers::update(&mut tx, &row).await?;
    if let Some(spec) = &spec {
        store::notifiers::set_destination(
            &mut tx,
            app.store.sealer(),
            &row.id,
            &spec_as_secret(spec)?,
        )
        .await?;
    }
    store::commit(tx).await?;
    reply(app, row).await
}

/// Lets queued notifications be sent now, as the change may have fixed the problem.
fn retry_now(app: &App, row: &mut NotifierRow) {
    if let Some(failing) = &mut row.failing {
        failing.next_at = app.now();
    }
}

pub async fn remove_notifier(call: Call, id: String) -> Result<()> {
    let app = &call.app;
    let row = find(&call, &id).await?;
    call.require_unchanged(&[&notifier_etag(&row)])?;
    let mut tx = app.store.begin_write().await?;
    alerts::clear(&mut tx, app.now(), AlertKind::NotifierUnwell, row.id.as_str()).await?;
    store::notifiers::delete(&mut tx, &row.id).await?;
    alerts::clear(&mut tx, app.now(), AlertKind::NotifierUnwell, &recipients_alert_object(&row.id))
        .await?;
    store::commit(tx).await
}

/// A refused notification is a result of the test, not an error.
pub async fn test_notifier(call: Call, id: String) -> Result<Reply> {
    let row = find(&call, &id).await?;
    let refusals =
        [ErrorKind::Unavailable, ErrorKind::TimedOut, ErrorKind::Failed, ErrorKind::Invalid];
    let (ok, said) = match test(&call.app, &row).await {
        Ok(response) => (true, response),
        Err(e) if refusals.contains(&e.kind) => (false, e.message),
        Err(e) => return Err(e),
    };
    Reply::checked(ok, dto::NotifierTest { notifier: row.name.to_string(), ok, said })
}

/// Sends a test message, bypassing the queue. Returns the server's answer.
pub async fn test(app: &App, row: &NotifierRow) -> Result<String> {
    let draft = Draft {
        kind: NotificationKind::Test,
        cluster: None,
        object_kind: "notifier",
        object: row.id.to_string(),
        good: true,
        title: "test message".into(),
        text: format!("This is a test of the notification channel {}. It works.", row.name),
    };
    let notice = notices::build_notification(&row.project, draft, app.now());
    let response = send(app, &row.id, &notice).await?;
    let mut tx: sqlx::Transaction<'static, sqlx::Any> = app.store.begin_write().await?;
    retry_if_failing(app, &mut tx, row).await?;
    store::commit(tx).await?;
    Ok(response)
}

async fn retry_if_failing(app: &App, tx: &mut Tx, row: &NotifierRow) -> Result<()> {
    let mut row = store::notifiers::get(tx, &row.id).await?;
    if row.failing.is_some() {
        retry_now(app, &mut row);
        store::notifiers::update(tx, &row).await?;
    }
    Ok(())
}
