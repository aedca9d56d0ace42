//! The results of restore tests, kept in the storage of the tested backups, so that disaster
//! recovery has them too.
//!
//! They are a small snapshot of a separate kind beside the backups. The newest one counts; older
//! ones may remain if the storage refuses deletions.

pub use crate::discovery::TestVerdict;
use crate::{
    Result,
    discovery::is_damage,
    storage::{Snapshot, SnapshotSource, SourceEntry, SourceEntryKind, Storage},
};
use mainstay_model::{BackupId, ClusterId, Error, Time, backup::BackupMetadata};
use std::{
    collections::BTreeMap,
    io::{Cursor, Read},
};

/// The `SnapshotLabel::kind` of the snapshots that record the results of restore tests. They are
/// not backups.
pub const TEST_RESULTS_KIND: &str = "restore_tests";

/// The restore test result of each backup.
pub type TestVerdicts = BTreeMap<BackupId, TestVerdict>;

/// A `SnapshotSource` that stores test results twice: in the snapshot's metadata for Mainstay, and
/// as a file for people.
pub struct TestResultsSource {
    facts: BackupMetadata,
    file: Option<Vec<u8>>,
    at: Time,
}

impl TestResultsSource {
    /// Creates the source of a snapshot that records `tests`. `at` is the modification time of its
    /// file.
    pub fn new(
        tests: &TestVerdicts,
        engine: &str,
        engine_version: &str,
        at: Time,
    ) -> Result<TestResultsSource> {
        let mut facts = BackupMetadata {
            engine: engine.into(),
            engine_version: engine_version.into(),
            ..BackupMetadata::default()
        };
        for (backup, tested) in tests {
            facts.names.insert(
                backup.to_string(),
                serde_json::to_string(tested).map_err(Error::internal)?,
            );
        }
        Ok(TestResultsSource {
            facts,
            file: Some(serde_json::to_vec_pretty(tests).map_err(Error::internal)?),
            at,
        })
    }
}

impl SnapshotSource for TestResultsSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        let bytes = self.file.take()?;
        let size = Some(bytes.len() as u64);
        let open = Box::new(move || Ok(Box::new(Cursor::new(bytes)) as Box<dyn Read + Send>));
        let kind = SourceEntryKind::whole_file(size, open);
        Some(Ok(SourceEntry {
            path: "restore-tests.json".into(),
            mode: 0o600,
            mtime: self.at,
            kind,
        }))
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        Ok(self.facts.clone())
    }
    fn expected_bytes(&self) -> Option<u64> {
        self.file.as_ref().map(|f| f.len() as u64)
    }
}

/// Reads the cluster's restore test results from the newest undamaged snapshot among `all` that
/// records them; empty if there is none. It fails if the storage cannot be read, as a backup that
/// failed its test would then look untested.
pub async fn load_test_results(
    storage: &dyn Storage,
    all: &[Snapshot],
    cluster: &ClusterId,
) -> Result<TestVerdicts> {
    for snapshot in all
        .iter()
        .rev()
        .filter(|s| s.label.kind == TEST_RESULTS_KIND && &s.label.cluster == cluster)
    {
        match storage.metadata(&snapshot.id).await {
            Ok((label, facts)) if label == snapshot.label => return Ok(parse_results(&facts)),
            Err(e) if !is_damage(&e) => return Err(e),
            _ => {}
        }
    }
    Ok(TestVerdicts::new())
}

fn parse_results(facts: &BackupMetadata) -> TestVerdicts {
    let one = |(id, text): (&String, &String)| {
        Some((BackupId::parse(id)?, serde_json::from_str(text).ok()?))
    };
    facts.names.iter().filter_map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_reads_back_without_what_is_none() {
        let good = BackupId::new();
        let bad = BackupId::new();
        let tests = TestVerdicts::from([
            (good, TestVerdict::Passed),
            (bad, TestVerdict::Damaged("no \"table\"".into())),
        ]);
        let mut record = TestResultsSource::new(&tests, "e", "1", Time(1)).unwrap();
        assert!(record.next().unwrap().is_ok());
        assert!(record.next().is_none());
        let mut facts = record.finish().unwrap();
        facts.names.insert("../x".into(), "\"passed\"".into());
        facts.names.insert(BackupId::new().to_string(), "of a later version".into());
        assert_eq!(parse_results(&facts), tests);
    }
}
