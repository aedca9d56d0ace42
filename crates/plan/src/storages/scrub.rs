//! Decides when a scrub is due, and raises alerts if one fails. A scrub reads stored data again to
//! find damage.

use mainstay_model::{
    ActionKind, Message, Time,
    alert::{AlertCondition, AlertKind},
    cluster::Cluster,
    scrub::ScrubRecord,
};
use mainstay_store::storages::StorageRow;

/// The delay after a failed scrub, or one that found damage.
const RETRY_SECONDS: f64 = 86_400.0;

/// When the wait for the first scrub began. With a read budget, that is not before the storage was
/// added: new data was read back when it was stored, and is not paid for again at once.
pub fn known_since(cluster: &Cluster, storage: &StorageRow) -> Time {
    match storage.limits.read_budget {
        Some(_) => cluster.created_at.max(storage.created_at),
        None => cluster.created_at,
    }
}

/// Whether a scrub is due, if one runs every `days` days; 0 turns scrubs off. Before the first one,
/// the period counts from `known_since`. A scrub with a date in the future was recorded with a
/// wrong clock, and is ignored.
pub fn is_due(now: Time, known_since: Time, last: Option<&ScrubRecord>, days: i64) -> bool {
    let period_seconds = (days * 86_400) as f64;
    match last.filter(|scrub| scrub.at <= now) {
        _ if days <= 0 => false,
        None => now.seconds_since(known_since) >= period_seconds,
        Some(scrub) if scrub.error.is_some() => {
            now.seconds_since(scrub.at) >= RETRY_SECONDS.min(period_seconds)
        }
        Some(scrub) => now.seconds_since(scrub.at) >= period_seconds,
    }
}

/// One condition for each cluster with data that could not be read. `scrubs` are sorted by
/// cluster.
pub fn conditions(scrubs: &[ScrubRecord]) -> Vec<AlertCondition> {
    scrubs.chunk_by(|a, b| a.cluster == b.cluster).filter_map(condition).collect()
}

fn condition(cluster_scrubs: &[ScrubRecord]) -> Option<AlertCondition> {
    let first = cluster_scrubs.first()?;
    let failures: Vec<Message> = cluster_scrubs
        .iter()
        .filter_map(|r| Some(failure_message(r, r.error.as_deref()?)))
        .collect();
    let why = Message::join(&failures, "; ");
    (!failures.is_empty()).then(|| AlertCondition {
        project: first.project.clone(),
        kind: AlertKind::CopyUnreadable,
        object_kind: "cluster".into(),
        object: first.cluster.to_string(),
        object_name: first.cluster_name.clone(),
        cluster: Some(first.cluster.clone()),
        cluster_name: Some(first.cluster_name.clone()),
        clusters: vec![],
        sentence: format!(
            "stored backups of cluster {} could not be verified: {why}",
            first.cluster_name
        ),
        actions: why.actions,
    })
}

fn failure_message(scrub: &ScrubRecord, why: &str) -> Message {
    let last_success = scrub
        .good_at
        .map_or("it was never verified before".into(), |t| format!("it was last verified at {t}"));
    let repair = ActionKind::RepairStorage.target(&scrub.storage_name);
    let sentence = format!(
        "backup {} in storage {}: {why}; {last_success}; to read it again now, run {repair}",
        scrub.backup, scrub.storage_name
    );
    Message::new(sentence, [repair])
}

#[cfg(test)]
mod tests {
    use super::*;
    use {
        mainstay_model::BackupId, mainstay_model::ClusterId, mainstay_model::ProjectId,
        mainstay_model::StorageId,
    };

    fn scrub(cluster: &ClusterId, at: i64, error: Option<&str>) -> ScrubRecord {
        ScrubRecord {
            project: ProjectId::new(),
            cluster: cluster.clone(),
            cluster_name: "shop".into(),
            storage: StorageId::new(),
            storage_name: "far".into(),
            backup: BackupId::new(),
            at: days(at),
            good_at: None,
            error: error.map(Into::into),
            found_damage: false,
        }
    }

    fn days(days: i64) -> Time {
        Time(0).plus_days(days)
    }

    #[test]
    fn weekly_and_the_next_day_where_it_failed() {
        let cluster = ClusterId::new();
        let due = |now, last: Option<ScrubRecord>| is_due(days(now), days(1), last.as_ref(), 7);
        assert!(!due(7, None), "new ones have time");
        assert!(due(8, None), "new ones have time");
        assert!(!due(16, Some(scrub(&cluster, 10, None))));
        assert!(due(17, Some(scrub(&cluster, 10, None))));
        assert!(!due(10, Some(scrub(&cluster, 10, Some("x")))));
        assert!(due(11, Some(scrub(&cluster, 10, Some("x")))));
        assert!(
            due(20, Some(scrub(&cluster, 400, None))),
            "what a wrong clock dated is not believed"
        );
        assert!(!is_due(days(900), days(0), None, 0), "switched off");
    }

    #[test]
    fn a_cluster_is_one_condition() {
        let one = ClusterId::new();
        let other = ClusterId::new();
        let all = [
            scrub(&one, 1, Some("damaged")),
            scrub(&one, 1, None),
            scrub(&one, 1, Some("away")),
            scrub(&other, 1, None),
        ];
        let held = conditions(&all);
        assert_eq!(held.len(), 1, "{held:?}");
        assert!(held[0].object == one.as_str());
        assert!(held[0].sentence.contains("damaged"));
        assert!(held[0].sentence.contains("away"));
    }
}
