//! The details shown with clusters, read with one query for a whole page of clusters: a round trip
//! costs more than an index lookup.
//!
//! In stored names, a *drill* is a restore test, and the *log* is the WAL archive.

use crate::{doc, error::error, query::Query, retention::Notes};
use mainstay_model::{
    ClusterId, Error, Result, StorageId, alert::Alert, backup::Backup, node::Node,
    restore_test::RestoreTestRecord, schedule::Schedule,
};
use sqlx::{AnyConnection, AssertSqlSafe, Row, any::AnyRow};
use std::collections::HashMap;

const DAY_MICROS: i64 = 86_400_000_000;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Overview {
    /// The nodes are ordered by number.
    pub nodes: Vec<Node>,
    /// The backup that [`crate::backups::last_good`] finds.
    pub last_good: Option<Backup>,
    /// The storages with a good copy of that backup, or of a good one that is at most `recent_days`
    /// older.
    pub recent_storages: Vec<StorageId>,
    pub newest_drill: Option<RestoreTestRecord>,
    pub passed_drill: Option<RestoreTestRecord>,
    pub retention: Notes,
    /// The open alerts that are about the cluster or name it, newest first.
    pub alerts: Vec<Alert>,
    pub has_enabled_schedule: bool,
    /// Whether the cluster has a WAL archive, or parts of one.
    pub has_archive: bool,
    /// Whether the cluster's data may have been replaced at some time.
    pub has_lineage: bool,
}

/// The query, without the table `page` of cluster IDs that [`sql`] puts in front of it. The table
/// `good` has each cluster's newest good backup. `$1` is `recent_days` in microseconds.
///
/// Each result row has three columns: a value, a tag that `Overview::add` maps to a field, and the
/// cluster's ID. That ID is empty for an alert that belongs to no single cluster. `CROSS JOIN`
/// keeps SQLite from changing the order in which the tables are joined.
const PARTS: &str = "
    good (cluster, backup) AS (SELECT p.id,
        (SELECT b.id FROM backups b WHERE b.cluster = p.id AND b.good = 1 ORDER BY b.created_at DESC, b.id DESC LIMIT 1) FROM page p)
    SELECT n.doc, 'node', p.id FROM page p CROSS JOIN nodes n WHERE n.cluster = p.id
    UNION ALL SELECT b.doc, 'last_good', g.cluster FROM good g CROSS JOIN backups b WHERE b.id = g.backup
    UNION ALL SELECT DISTINCT c.storage, 'storage', g.cluster FROM good g CROSS JOIN backups l CROSS JOIN backups b CROSS JOIN backup_copies c
        WHERE l.id = g.backup AND b.cluster = g.cluster AND b.good = 1 AND b.created_at >= l.created_at - $1
        AND c.backup = b.id AND c.status = 'completed'
    UNION ALL SELECT d.doc, 'newest_drill', p.id FROM page p CROSS JOIN drills d
        WHERE d.id = (SELECT n.id FROM drills n WHERE n.cluster = p.id ORDER BY n.at DESC, n.id DESC LIMIT 1)
    UNION ALL SELECT d.doc, 'passed_drill', p.id FROM page p CROSS JOIN drills d
        WHERE d.id = (SELECT n.id FROM drills n WHERE n.result = 'passed' AND n.cluster = p.id ORDER BY n.at DESC, n.id DESC LIMIT 1)
    UNION ALL SELECT r.doc, 'retention', p.id FROM page p CROSS JOIN retention_notes r WHERE r.cluster = p.id
    UNION ALL SELECT s.doc, 'schedule', p.id FROM page p CROSS JOIN schedules s WHERE s.cluster = p.id
    UNION ALL SELECT '', 'archive', p.id FROM page p
        WHERE EXISTS (SELECT 1 FROM log_archives a WHERE a.cluster = p.id) OR EXISTS (SELECT 1 FROM log_parts l WHERE l.cluster = p.id)
    UNION ALL SELECT '', 'lineage', p.id FROM page p WHERE EXISTS (SELECT 1 FROM kv k WHERE k.name = 'lineage/' || p.id)
    UNION ALL SELECT a.doc, 'alert', p.id FROM page p CROSS JOIN alerts a WHERE a.cluster = p.id AND a.cleared_at IS NULL
    UNION ALL SELECT a.doc, 'shared_alert', '' FROM alerts a WHERE a.cluster IS NULL AND a.cleared_at IS NULL";

/// Returns the whole query. `parameters` are the numbers of the placeholders for the cluster IDs.
pub(crate) fn sql(parameters: std::ops::Range<usize>) -> String {
    let values: Vec<String> = parameters.map(|n| format!("(${n})")).collect();
    format!("WITH page (id) AS (VALUES {}), {PARTS}", values.join(", "))
}

/// Returns one overview for each of `clusters`, in the same order. No cluster may appear twice.
pub async fn read(
    conn: &mut AnyConnection,
    clusters: &[&ClusterId],
    recent_days: i64,
) -> Result<Vec<Overview>> {
    let mut overviews = vec![Overview::default(); clusters.len()];
    if clusters.is_empty() {
        return Ok(overviews);
    }
    let mut query =
        Query::new(AssertSqlSafe(sql(2..clusters.len() + 2))).bind(recent_days * DAY_MICROS);
    for cluster in clusters {
        query = query.bind(cluster.as_str());
    }
    let rows = query.fetch_all(conn).await?;
    let positions: HashMap<&str, usize> =
        clusters.iter().map(|cluster| cluster.as_str()).zip(0..).collect();
    for row in &rows {
        match positions.get(text(row, 2)?) {
            Some(position) => overviews[*position].add(row)?,
            None => add_shared_alert(&mut overviews, clusters, row)?,
        }
    }
    for overview in &mut overviews {
        overview.nodes.sort_by_key(|node| node.number);
        overview.recent_storages.sort();
        overview.alerts.sort_by(|a, b| (b.raised_at, &b.id).cmp(&(a.raised_at, &a.id)));
    }
    Ok(overviews)
}

/// Adds an alert that belongs to no single cluster to the overview of each cluster that it names.
fn add_shared_alert(
    overviews: &mut [Overview],
    clusters: &[&ClusterId],
    row: &AnyRow,
) -> Result<()> {
    let alert: Alert = doc::read(row)?;
    for (overview, cluster) in overviews.iter_mut().zip(clusters) {
        if alert.condition.clusters.contains(cluster) || alert.condition.object == cluster.as_str()
        {
            overview.alerts.push(alert.clone());
        }
    }
    Ok(())
}

fn text(row: &AnyRow, column: usize) -> Result<&str> {
    row.try_get(column).map_err(error)
}

impl Overview {
    /// Stores the row's value in the field that its tag names. The tags are those in `PARTS`.
    fn add(&mut self, row: &AnyRow) -> Result<()> {
        match text(row, 1)? {
            "node" => self.nodes.push(doc::read(row)?),
            "last_good" => self.last_good = Some(doc::read(row)?),
            "storage" => self.recent_storages.push(StorageId::try_from(text(row, 0)?.to_string())?),
            "newest_drill" => self.newest_drill = Some(doc::read(row)?),
            "passed_drill" => self.passed_drill = Some(doc::read(row)?),
            "retention" => self.retention = doc::read(row)?,
            "schedule" => self.has_enabled_schedule |= doc::read::<Schedule>(row)?.enabled,
            "archive" => self.has_archive = true,
            "lineage" => self.has_lineage = true,
            "alert" => self.alerts.push(doc::read(row)?),
            other => return Err(Error::internal(format!("an overview has no part {other}"))),
        }
        Ok(())
    }
}
