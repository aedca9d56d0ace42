//! The health checks that run beside the probe. Text is read as bytes, as each database has its own
//! encoding.

use crate::{
    Postgres,
    cells::Cells,
    connect::{Session, connect_admin, sql},
    names::Name,
    sequences, transactions, upgrade, wraparound,
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, health::HealthChecks};
use mainstay_model::{
    Time,
    error::sanitize,
    health::{CreatedExtension, DAMAGE_REPORT_SECONDS, HealthReport},
    node_limit::NodeLimit,
    sequence_cache::SequenceCache,
    workload::PreparedTransaction,
};

#[async_trait]
impl HealthChecks for Postgres {
    async fn check_health(&self, node: &Node, _now: Time) -> Result<HealthReport> {
        let session = connect_admin(node).await?;
        let mut report = HealthReport {
            limits: wraparound::limits(&session, node).await?,
            damage: recent_checksum_failure(&session).await?,
            prepared: transactions::list_prepared(&session, node).await?,
            longest_transaction: transactions::longest_transaction(&session).await?,
            longest_lock_wait: transactions::longest_lock_wait(&session).await?,
            warnings: vec![],
        };
        if report.has_slow_session() {
            report.add_lock_holders(&transactions::blocking_pairs(&session).await?);
        }
        Ok(report)
    }

    async fn prepared_transactions(&self, node: &Node) -> Result<Vec<PreparedTransaction>> {
        let session = connect_admin(node).await?;
        transactions::list_prepared(&session, node).await
    }

    async fn created_extensions(&self, node: &Node) -> Result<Vec<CreatedExtension>> {
        upgrade::created_extensions(node).await
    }

    async fn fullest_sequence(
        &self,
        node: &Node,
        cache: &mut SequenceCache,
    ) -> Result<Option<NodeLimit>> {
        sequences::fullest_sequence(node, cache).await
    }
}

/// Names the database with the latest recent checksum failure. The row for the shared catalogues
/// has no database name.
async fn recent_checksum_failure(session: &Session) -> Result<Option<String>> {
    let failures = format!(
        "SELECT textsend(datname::text)
         FROM pg_stat_database
         WHERE checksum_last_failure > now() - interval '{DAMAGE_REPORT_SECONDS} seconds'
         ORDER BY checksum_last_failure DESC
         LIMIT 1"
    );
    let Some(row) =
        session.query_opt(&failures, &[]).await.map_err(sql("looking for damaged pages"))?
    else {
        return Ok(None);
    };
    Ok(Some(match row.cell::<Option<&[u8]>>(0)? {
        Some(name) => format!("database {}", sanitize(&Name::new(name).to_string())),
        None => "the shared catalogues".into(),
    }))
}
