//! Notifiers: where notifications are sent, and which.

use crate::{
    App,
    plan::monitoring::notices::Draft,
    services::monitoring::{alerts, notices},
};
use mainstay_drivers::notifier::{NotificationChannel, Notifier, NotifierSpec};
use mainstay_model::{
    ActionKind, AlertId, Error, ErrorCode, ErrorKind, Message, Name, NotifierId, OptionalExtension,
    ProjectId, Result, Secret,
    alert::{AlertCondition, AlertKind},
    manual,
    notification::{EventFilter, Notification, NotificationKind},
};
use mainstay_operations::Tx;
use mainstay_store as store;
use mainstay_store::{
    notifiers::NotifierRow,
    outbox::{Counts, Delivery},
};
use std::{net::SocketAddr, sync::Arc};

/// The most notifiers of a project, as each one multiplies the messages.
const MAX_NOTIFIERS: usize = 20;
/// How many undelivered notifications are shown.
const UNDELIVERED_SHOWN: i64 = 20;

/// The options of `notifier add`.
#[derive(Debug, Clone)]
pub struct NewNotifier {
    pub name: String,
    pub channel: NotificationChannel,
    pub secret: Option<Secret>,
    pub events: EventFilter,
}

/// The options of `notifier set`; `None` changes nothing.
#[derive(Debug, Clone, Default)]
pub struct NotifierChange {
    pub events: Option<EventFilter>,
    pub enabled: Option<bool>,
    pub url: Option<String>,
    pub secret: Option<Secret>,
}

/// A notifier with its undelivered notifications.
#[derive(Debug, Clone)]
pub struct NotifierView {
    pub row: NotifierRow,
    pub counts: Counts,
    /// Newest first.
    pub undelivered: Vec<Delivery>,
}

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

pub async fn add(app: &App, project: &ProjectId, new: NewNotifier) -> Result<NotifierRow> {
    let name = Name::parse(&new.name)?;
    validate_events(new.channel.kind(), &new.events)?;
    let spec = NotifierSpec { name: new.name, channel: new.channel, secret: new.secret };
    let target = validate_target(app, &spec).await?;
    let row = NotifierRow {
        id: NotifierId::new(),
        project: project.clone(),
        name,
        kind: spec.channel.kind().into(),
        target,
        events: new.events,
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
    Ok(row)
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

pub async fn view(app: &App, row: NotifierRow) -> Result<NotifierView> {
    let mut conn = app.store.read().await?;
    let counts = store::outbox::counts(&mut conn, &row.id).await?;
    let undelivered = store::outbox::undelivered(&mut conn, &row.id, UNDELIVERED_SHOWN).await?;
    Ok(NotifierView { row, counts, undelivered })
}

pub async fn list(app: &App, project: &ProjectId) -> Result<Vec<NotifierView>> {
    let rows = store::notifiers::list(&mut *app.store.read().await?, project).await?;
    let mut views = Vec::new();
    for row in rows {
        views.push(view(app, row).await?);
    }
    Ok(views)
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
    changes: &NotifierChange,
) -> Result<Option<NotifierSpec>> {
    if changes.url.is_none() && changes.secret.is_none() {
        return Ok(None);
    }
    let mut changed = decrypt_spec(app, &row.id).await?;
    if let Some(url) = &changes.url {
        let NotificationChannel::Webhook(webhook) = &mut changed.channel else {
            return Err(Error::invalid(
                "url",
                "an e-mail channel has no URL; for another mail server, add a new channel",
            ));
        };
        if changed.secret.is_some() && changes.secret.is_none() {
            let why = "a stored secret is never used with another URL; give the same secret or a new one together with the URL";
            return Err(Error::invalid("secret", why));
        }
        webhook.url.clone_from(url);
    }
    changed.secret.clone_from(&changes.secret);
    Ok(Some(changed))
}

/// Changes the notifier. Notifications that are still queued go to the new URL. A change of the URL
/// or the secret fails if another request has changed one of them since `row` was read.
pub async fn set(app: &App, row: &NotifierRow, changes: NotifierChange) -> Result<NotifierRow> {
    changes.events.iter().try_for_each(|events| validate_events(&row.kind, events))?;
    let spec = changed_spec(app, row, &changes).await?;
    let target = match &spec {
        Some(spec) if changes.url.is_some() => Some(validate_target(app, spec).await?),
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
    row.events = changes.events.unwrap_or(row.events);
    row.target = target.unwrap_or(row.target);
    row.enabled = changes.enabled.unwrap_or(row.enabled);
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
    Ok(row)
}

/// Lets queued notifications be sent now, as the change may have fixed the problem.
fn retry_now(app: &App, row: &mut NotifierRow) {
    if let Some(failing) = &mut row.failing {
        failing.next_at = app.now();
    }
}

pub async fn remove(app: &App, row: &NotifierRow) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    alerts::clear(&mut tx, app.now(), AlertKind::NotifierUnwell, row.id.as_str()).await?;
    store::notifiers::delete(&mut tx, &row.id).await?;
    alerts::clear(&mut tx, app.now(), AlertKind::NotifierUnwell, &recipients_alert_object(&row.id))
        .await?;
    store::commit(tx).await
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
