//! Notification channels. A channel's address and credentials are stored encrypted with the
//! secrets, under its id: the URL of a webhook alone is often enough to post to it.

use crate::{Sealer, doc, error::map_unique_violation, query::Query, secrets};
use mainstay_model::{
    Error, ErrorCode, Name, NotifierId, ProjectId, Result, Secret, Time, notification::EventFilter,
};
use serde::{Deserialize, Serialize};
use sqlx::AnyConnection;

const DESTINATION_SECRET: &str = "notifier";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NotifierRow {
    pub id: NotifierId,
    pub project: ProjectId,
    pub name: Name,
    /// The name of the channel's driver.
    pub kind: String,
    /// The destination, in a form that may be shown to users.
    pub target: String,
    pub events: EventFilter,
    /// A disabled channel gets no new notifications. Its pending ones stay pending.
    pub enabled: bool,
    /// Counts the changes of the URL and the secret, which are not in this row.
    #[serde(default)]
    pub revision: u64,
    pub created_at: Time,
    pub delivered_at: Option<Time>,
    /// The current failures, if the latest attempt failed.
    pub failing: Option<FailureStreak>,
}

/// A series of consecutive failed attempts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FailureStreak {
    pub since: Time,
    pub failures: u32,
    pub error: String,
    /// The time of the next attempt.
    pub next_at: Time,
}

fn name_taken(e: sqlx::Error, row: &NotifierRow) -> Error {
    map_unique_violation(e, ErrorCode::NameTaken, || {
        format!("this project already has a notification channel \"{}\"", row.name)
    })
}

/// Inserts the channel. `destination`, its address and credentials, is stored encrypted.
pub async fn insert(
    conn: &mut AnyConnection,
    sealer: &Sealer,
    row: &NotifierRow,
    destination: &Secret,
) -> Result<()> {
    Query::new("INSERT INTO notifiers (id, project, name, doc) VALUES ($1, $2, $3, $4)")
        .bind(row.id.as_str())
        .bind(row.project.as_str())
        .bind(row.name.as_str())
        .bind(doc::write(row)?)
        .execute_raw(conn)
        .await
        .map_err(|e| name_taken(e, row))?;
    set_destination(conn, sealer, &row.id, destination).await
}

pub async fn set_destination(
    conn: &mut AnyConnection,
    sealer: &Sealer,
    id: &NotifierId,
    destination: &Secret,
) -> Result<()> {
    secrets::put(conn, sealer, id.as_str(), DESTINATION_SECRET, destination).await
}

pub async fn get_destination(
    conn: &mut AnyConnection,
    sealer: &Sealer,
    id: &NotifierId,
) -> Result<Secret> {
    let secret = secrets::get(conn, sealer, id.as_str(), DESTINATION_SECRET).await?;
    secret.ok_or_else(|| {
        Error::integrity(format!("the address of notification channel {id} is missing; remove the channel and add it again"))
    })
}

pub async fn get(conn: &mut AnyConnection, id: &NotifierId) -> Result<NotifierRow> {
    let row = Query::new("SELECT doc FROM notifiers WHERE id = $1")
        .bind(id.as_str())
        .fetch_optional(conn)
        .await?;
    doc::read(&row.ok_or_else(|| Error::not_found("notification channel", id.as_str()))?)
}

pub async fn by_name(
    conn: &mut AnyConnection,
    project: &ProjectId,
    name: &str,
) -> Result<NotifierRow> {
    let select = Query::new("SELECT doc FROM notifiers WHERE project = $1 AND name = $2")
        .bind(project.as_str())
        .bind(name);
    let row = select.fetch_optional(conn).await?;
    doc::read(&row.ok_or_else(|| Error::not_found("notification channel", name))?)
}

/// Returns the project's rows, oldest first.
pub async fn list(conn: &mut AnyConnection, project: &ProjectId) -> Result<Vec<NotifierRow>> {
    let sql = "SELECT doc FROM notifiers WHERE project = $1 ORDER BY id";
    doc::read_all(&Query::new(sql).bind(project.as_str()).fetch_all(conn).await?)
}

/// Returns the channels that have pending notifications.
pub async fn waiting(conn: &mut AnyConnection) -> Result<Vec<NotifierRow>> {
    let sql = "SELECT doc FROM notifiers WHERE id IN (SELECT notifier FROM outbox \
        WHERE status = 'pending') ORDER BY id";
    doc::read_all(&Query::new(sql).fetch_all(conn).await?)
}

/// Updates the channel. Its project cannot change.
pub async fn update(conn: &mut AnyConnection, row: &NotifierRow) -> Result<()> {
    let update =
        Query::new("UPDATE notifiers SET name = $2, doc = $3 WHERE id = $1").bind(row.id.as_str());
    let affected_rows = update
        .bind(row.name.as_str())
        .bind(doc::write(row)?)
        .execute_raw(conn)
        .await
        .map_err(|e| name_taken(e, row))?;
    if affected_rows == 0 {
        Err(Error::not_found("notification channel", row.id.as_str()))
    } else {
        Ok(())
    }
}

/// Deletes the channel with its secrets and pending notifications. Succeeds even if it does not
/// exist.
pub async fn delete(conn: &mut AnyConnection, id: &NotifierId) -> Result<()> {
    secrets::delete_owner(conn, id.as_str()).await?;
    Query::new("DELETE FROM notifiers WHERE id = $1").bind(id.as_str()).execute(conn).await
}

impl doc::Document for NotifierRow {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
