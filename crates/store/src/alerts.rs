//! Alerts. A condition is open at most once: a unique index on its kind and object ensures that,
//! even if it is reported twice at the same time.

use crate::{Page, Paging, doc, error::map_unique_violation, query::Query, select::Select};
use mainstay_model::{
    AlertId, ClusterId, Error, ErrorCode, ProjectId, Result, Time,
    alert::{Alert, AlertKind},
};
use sqlx::AnyConnection;

/// The name of this list in the cursors of its pages.
const LIST: &str = "alerts";
/// Selects the active alerts, unsorted: with `ORDER BY id`, SQLite would scan the cleared ones too.
pub(crate) const SELECT_OPEN: &str = "SELECT doc FROM alerts WHERE cleared_at IS NULL";

/// The conditions of a list. A field that is `None` matches every row.
#[derive(Debug, Clone, Default)]
pub struct AlertFilter {
    pub project: Option<ProjectId>,
    pub cluster: Option<ClusterId>,
    /// `true` lists only active alerts, and `false` only resolved ones.
    pub open: Option<bool>,
}

pub async fn insert(conn: &mut AnyConnection, alert: &Alert) -> Result<()> {
    let condition = &alert.condition;
    let sql = "INSERT INTO alerts (id, project, cluster, kind, object, raised_at, \
        cleared_at, doc) \
        VALUES ($1, $2, $3, $4, $5, $6, $7, $8)";
    Query::new(sql)
        .bind(alert.id.as_str())
        .bind(condition.project.as_str())
        .bind(condition.cluster.as_ref().map(ClusterId::as_str))
        .bind(condition.kind.as_str())
        .bind(condition.object.as_str())
        .bind(alert.raised_at.micros())
        .bind(alert.cleared_at.map(Time::micros))
        .bind(doc::write(alert)?)
        .execute_raw(conn)
        .await
        .map(drop)
        .map_err(|e| {
            map_unique_violation(e, ErrorCode::AlreadyRaised, || {
                format!(
                    "the alert {} of {} is already active",
                    condition.kind.as_str(),
                    condition.object_name
                )
            })
        })
}

pub async fn get(conn: &mut AnyConnection, id: &AlertId) -> Result<Alert> {
    let row = Query::new("SELECT doc FROM alerts WHERE id = $1")
        .bind(id.as_str())
        .fetch_optional(conn)
        .await?;
    doc::read(&row.ok_or_else(|| Error::not_found("alert", id.as_str()))?)
}

/// Returns the active alert of this kind about this object, if there is one.
pub async fn open(
    conn: &mut AnyConnection,
    kind: AlertKind,
    object: &str,
) -> Result<Option<Alert>> {
    let sql = "SELECT doc FROM alerts WHERE kind = $1 AND object = $2 AND cleared_at IS NULL";
    let row = Query::new(sql).bind(kind.as_str()).bind(object).fetch_optional(conn).await?;
    row.as_ref().map(doc::read).transpose()
}

/// Returns the active alerts of all projects, oldest first.
pub async fn all_open(conn: &mut AnyConnection) -> Result<Vec<Alert>> {
    let mut open: Vec<Alert> = doc::read_all(&Query::new(SELECT_OPEN).fetch_all(conn).await?)?;
    open.sort_by(|a, b| a.id.cmp(&b.id));
    Ok(open)
}

/// Updates the alert. Its kind and object cannot change.
pub async fn update(conn: &mut AnyConnection, alert: &Alert) -> Result<()> {
    let update = Query::new("UPDATE alerts SET cleared_at = $2, doc = $3 WHERE id = $1")
        .bind(alert.id.as_str());
    let affected_rows = update
        .bind(alert.cleared_at.map(Time::micros))
        .bind(doc::write(alert)?)
        .execute_counted(conn)
        .await?;
    if affected_rows == 0 { Err(Error::not_found("alert", alert.id.as_str())) } else { Ok(()) }
}

/// Returns a page of the matching rows, newest first.
pub async fn list(
    conn: &mut AnyConnection,
    filter: &AlertFilter,
    paging: &Paging,
) -> Result<Page<Alert>> {
    let select = Select::new("SELECT doc FROM alerts")
        .and_if("project = ?", filter.project.as_ref().map(ToString::to_string))?
        // An alert about something that clusters share names them only in its document.
        .and_if_both(
            "(cluster = ? OR doc LIKE ?)",
            filter.cluster.as_ref().map(|id| (id.to_string(), format!("%\"{id}\"%"))),
        )?
        .after("(raised_at, id) < (?, ?)", paging.after(LIST)?)?;
    let select = match filter.open {
        None => select,
        Some(true) => select.and("cleared_at IS NULL"),
        Some(false) => select.and("cleared_at IS NOT NULL"),
    };
    let items = select.docs(conn, " ORDER BY raised_at DESC, id DESC", paging.rows()?).await?;
    Ok(Page::from_rows(items, paging, LIST, |a: &Alert| (a.raised_at.micros(), a.id.to_string())))
}

/// Deletes the alerts that were resolved before `before`, and returns their number.
pub async fn prune(conn: &mut AnyConnection, before: Time) -> Result<u64> {
    let delete = Query::new("DELETE FROM alerts WHERE cleared_at IS NOT NULL AND cleared_at < $1")
        .bind(before.micros());
    delete.execute_counted(conn).await
}

impl doc::Document for Alert {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
