//! Deletes operations that ended long ago.

use crate::{
    journal::{read_id, store_error},
    runner::RunnerCore,
};
use futures::future::BoxFuture;
use mainstay_model::{Result, Time};

/// How many operations are deleted in one transaction, which blocks all other writes.
const DELETE_BATCH_SIZE: i64 = 500;

impl RunnerCore {
    /// When the oldest active operation was submitted; `None` if none is active. Keep the
    /// operations that ended since then, as it may still read them, for example its children.
    pub fn active_since(&self) -> BoxFuture<'_, Result<Option<Time>>> {
        Box::pin(async move {
            let sql = "SELECT created_at FROM operations WHERE finished_at IS NULL ORDER BY created_at LIMIT 1";
            let oldest = sqlx::query_scalar(sql)
                .fetch_optional(self.inner.journal.pool())
                .await
                .map_err(store_error)?;
            Ok(oldest.map(Time::from_micros))
        })
    }

    /// Deletes from the journal the operations that ended before `before`, except the `keep`
    /// newest. `before` should not be later than [`RunnerCore::active_since`].
    pub fn delete_ended(&self, before: Time, keep: u32) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let journal = &self.inner.journal;
            let sql = "SELECT id FROM operations
                WHERE finished_at < $1 AND id <= (SELECT id FROM operations ORDER BY id DESC LIMIT 1 OFFSET $2) ORDER BY id LIMIT $3";
            loop {
                let select = sqlx::query(sql)
                    .bind(before.micros())
                    .bind(i64::from(keep))
                    .bind(DELETE_BATCH_SIZE);
                let rows = select.fetch_all(journal.pool()).await.map_err(store_error)?;
                if rows.is_empty() {
                    return Ok(());
                }
                let mut tx = journal.begin().await?;
                for row in &rows {
                    let id = read_id(row).map_err(store_error)?;
                    sqlx::query("DELETE FROM operations WHERE id = $1")
                        .bind(id.as_str())
                        .execute(&mut *tx)
                        .await
                        .map_err(store_error)?;
                }
                tx.commit().await.map_err(store_error)?;
            }
        })
    }
}
