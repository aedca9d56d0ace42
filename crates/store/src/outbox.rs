//! The transactional outbox of notifications. Each is written in the same transaction as the change
//! that it reports.
//!
//! So no notification is lost, and none exists for a change that was rolled back. Each channel has
//! its own row for each notification, and delivers its rows in order.

use crate::{doc, error::error, query::Query};
use mainstay_model::{Error, NotificationId, NotifierId, Result, Time, notification::Notification};
use serde::{Deserialize, Serialize};
use sqlx::{AnyConnection, Row};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeliveryStatus {
    Pending,
    Delivered,
    /// The delivery was given up.
    Dead,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Delivery {
    pub notifier: NotifierId,
    pub notice: Notification,
    pub status: DeliveryStatus,
    pub tries: u32,
    /// The error of the latest attempt, if it failed.
    pub error: Option<String>,
    pub ended_at: Option<Time>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub pending: i64,
    pub dead: i64,
}

/// Queues the notification for the channel, unless it is already queued.
pub async fn add(
    conn: &mut AnyConnection,
    notifier: &NotifierId,
    notice: &Notification,
) -> Result<()> {
    let delivery = Delivery {
        notifier: notifier.clone(),
        notice: notice.clone(),
        status: DeliveryStatus::Pending,
        tries: 0,
        error: None,
        ended_at: None,
    };
    let sql = "INSERT INTO outbox (notifier, notice, status, created_at, ended_at, doc) \
        VALUES ($1, $2, $3, $4, NULL, $5) ON CONFLICT (notifier, notice) DO NOTHING";
    Query::new(sql)
        .bind(notifier.as_str())
        .bind(notice.id.as_str())
        .bind(doc::variant_name(&delivery.status)?)
        .bind(notice.at.micros())
        .bind(doc::write(&delivery)?)
        .execute(conn)
        .await
}

/// Returns the channel's next pending delivery.
pub async fn head(conn: &mut AnyConnection, notifier: &NotifierId) -> Result<Option<Delivery>> {
    head_except(conn, notifier, &[]).await
}

/// Like [`head`], but skips the notifications that were delivered although their rows do not say so
/// yet.
pub async fn head_except(
    conn: &mut AnyConnection,
    notifier: &NotifierId,
    delivered: &[NotificationId],
) -> Result<Option<Delivery>> {
    let sql = "SELECT doc FROM outbox WHERE notifier = $1 AND status = 'pending' \
        ORDER BY notice LIMIT $2";
    let rows = Query::new(sql)
        .bind(notifier.as_str())
        .bind(delivered.len() as i64 + 1)
        .fetch_all(conn)
        .await?;
    let pending: Vec<Delivery> = doc::read_all(&rows)?;
    Ok(pending.into_iter().find(|delivery| !delivered.contains(&delivery.notice.id)))
}

pub async fn get(
    conn: &mut AnyConnection,
    notifier: &NotifierId,
    notice: &NotificationId,
) -> Result<Delivery> {
    let select = Query::new("SELECT doc FROM outbox WHERE notifier = $1 AND notice = $2")
        .bind(notifier.as_str())
        .bind(notice.as_str());
    let row = select.fetch_optional(conn).await?;
    doc::read(&row.ok_or_else(|| Error::not_found("delivery", notice.as_str()))?)
}

pub async fn update(conn: &mut AnyConnection, delivery: &Delivery) -> Result<()> {
    let sql = "UPDATE outbox SET status = $3, ended_at = $4, doc = $5 \
        WHERE notifier = $1 AND notice = $2";
    let affected_rows = Query::new(sql)
        .bind(delivery.notifier.as_str())
        .bind(delivery.notice.id.as_str())
        .bind(doc::variant_name(&delivery.status)?)
        .bind(delivery.ended_at.map(Time::micros))
        .bind(doc::write(delivery)?)
        .execute_counted(conn)
        .await?;
    if affected_rows == 0 {
        Err(Error::not_found("delivery", delivery.notice.id.as_str()))
    } else {
        Ok(())
    }
}

/// Returns the channel's pending and abandoned deliveries, newest first.
pub async fn undelivered(
    conn: &mut AnyConnection,
    notifier: &NotifierId,
    limit: i64,
) -> Result<Vec<Delivery>> {
    let sql = "SELECT doc FROM outbox \
        WHERE notifier = $1 AND status IN ('pending', 'dead') ORDER BY notice DESC LIMIT $2";
    doc::read_all(&Query::new(sql).bind(notifier.as_str()).bind(limit).fetch_all(conn).await?)
}

pub async fn counts(conn: &mut AnyConnection, notifier: &NotifierId) -> Result<Counts> {
    let sql = "SELECT status, count(*) FROM outbox \
        WHERE notifier = $1 AND status IN ('pending', 'dead') GROUP BY status";
    let mut counts = Counts::default();
    for row in Query::new(sql).bind(notifier.as_str()).fetch_all(conn).await? {
        let count: i64 = row.try_get(1).map_err(error)?;
        match row.try_get::<&str, _>(0).map_err(error)? {
            "pending" => counts.pending = count,
            _ => counts.dead = count,
        }
    }
    Ok(counts)
}

/// Deletes the deliveries that succeeded or were given up before `before`, and returns their
/// number.
pub async fn prune(conn: &mut AnyConnection, before: Time) -> Result<u64> {
    let delete = Query::new("DELETE FROM outbox WHERE ended_at IS NOT NULL AND ended_at < $1")
        .bind(before.micros());
    delete.execute_counted(conn).await
}

impl doc::Document for Delivery {
    fn from_json(json: &str) -> serde_json::Result<Self> {
        serde_json::from_str(json)
    }
}
