//! Health checks for MariaDB and MySQL: used connections, damaged data, long and prepared
//! transactions, and counters that near their maximum.

use crate::{
    MariaDb, MySql,
    connect::{Session, admin_session, to_named_row},
    damage,
    dialect::{Vendor, dialect},
    event_owners, sequences, storage_engines, transactions, workload,
};
use async_trait::async_trait;
use mainstay_drivers::{Result, engine::Node, health::HealthChecks, multi_primary::MultiPrimary};
use mainstay_model::{
    ActionKind, Time,
    health::HealthReport,
    node_limit::{LimitEffect, LimitName, NodeLimit},
    sequence_cache::SequenceCache,
    workload::PreparedTransaction,
};

/// Selects the used connections and their limit. Replicas count too. The administrator has one
/// connection beyond the limit.
const CONNECTIONS: &str = "
SELECT COUNT(*) AS used, @@max_connections AS most FROM information_schema.PROCESSLIST
 WHERE USER NOT IN ('system user', 'event_scheduler') AND ID <> CONNECTION_ID()";

/// Returns how many of the allowed connections are used, with advice for when they run out. `None`
/// if the server does not report both numbers. The probe calls this, so `check_health` reports no
/// limits.
pub(super) async fn connection_limit(
    node: &Node,
    session: &mut Session,
) -> sqlx::Result<Option<NodeLimit>> {
    let row = session.try_rows(CONNECTIONS).await?.first().map(to_named_row).unwrap_or_default();
    let number = |name: &str| row.get(name)?.parse::<u64>().ok();
    let cluster = &node.plan.cluster_name;
    let activity = ActionKind::ShowActivity.on(cluster).with_args("--idle");
    let settings = ActionKind::ChangeSettings.on(cluster);
    let advice = format!(
        "see who has them with {activity}; close some in the application, or raise \
         max_connections with {settings}"
    );
    let limit = |(used, max)| {
        NodeLimit::new(LimitName::Connections, used, max, LimitEffect::RefusesConnections, advice)
            .with_actions(vec![activity, settings])
    };
    Ok(number("used").zip(number("most")).map(limit))
}

/// MySQL uses this implementation too.
#[async_trait]
impl HealthChecks for MariaDb {
    async fn check_health(&self, node: &Node, now: Time) -> Result<HealthReport> {
        let damage = damage::find_recent_corruption(node, now).await?;
        let mut session = admin_session(node).await?;
        let mut report = HealthReport {
            limits: vec![],
            damage,
            prepared: transactions::list_prepared(&mut session, node).await?,
            longest_transaction: transactions::longest_transaction(&mut session).await?,
            longest_lock_wait: transactions::longest_lock_wait(&mut session).await?,
            warnings: Vec::from_iter(
                storage_engines::unreplicated_tables_warning(node, &mut session).await?,
            ),
        };
        let members: &dyn MultiPrimary = match dialect(node).vendor {
            Vendor::MariaDb => &MariaDb,
            Vendor::MySql => &MySql,
        };
        report.warnings.extend(event_owners::ownership_warning(node, &mut session, members).await?);
        if report.has_slow_session() {
            report.add_lock_holders(&workload::lock_waits(node, &mut session).await?);
        }
        Ok(report)
    }

    async fn prepared_transactions(&self, node: &Node) -> Result<Vec<PreparedTransaction>> {
        let mut session = admin_session(node).await?;
        transactions::list_prepared(&mut session, node).await
    }

    async fn fullest_sequence(
        &self,
        node: &Node,
        cache: &mut SequenceCache,
    ) -> Result<Option<NodeLimit>> {
        sequences::nearest_to_maximum(node, cache).await
    }
}
