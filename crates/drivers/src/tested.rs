//! The results of restore tests, kept in the storage of the tested backups, so that disaster
//! recovery has them too.
//!
//! They are a small snapshot of a separate kind beside the backups. The newest one counts; older
//! ones may remain if the storage refuses deletions.

pub use crate::found::Tested;
use crate::{
    Result,
    storage::{Entry, EntryKind, Keep, Snapshot, Source, Storage},
};
use mainstay_model::{BackupId, ClusterId, Error, Time, backup::Facts};
use std::{
    collections::BTreeMap,
    io::{Cursor, Read},
};

/// The kind of the snapshots with test results. They are not backups.
pub const TESTS: &str = "restore_tests";

pub type Tests = BTreeMap<BackupId, Tested>;

/// A `Source` that stores test results twice: in the snapshot's facts for Mainstay, and as a file
/// for people.
pub struct Record {
    facts: Facts,
    file: Option<Vec<u8>>,
    at: Time,
}

impl Record {
    pub fn new(tests: &Tests, engine: &str, engine_version: &str, at: Time) -> Result<Record> {
        let mut facts = Facts {
            engine: engine.into(),
            engine_version: engine_version.into(),
            ..Facts::default()
        };
        for (backup, tested) in tests {
            facts.names.insert(
                backup.to_string(),
                serde_json::to_string(tested).map_err(Error::internal)?,
            );
        }
        Ok(Record {
            facts,
            file: Some(serde_json::to_vec_pretty(tests).map_err(Error::internal)?),
            at,
        })
    }
}

impl Source for Record {
    fn next(&mut self) -> Option<Result<Entry>> {
        let bytes = self.file.take()?;
        let size = Some(bytes.len() as u64);
        let open = Box::new(move || Ok(Box::new(Cursor::new(bytes)) as Box<dyn Read + Send>));
        let kind = EntryKind::File { size, may_vanish: false, open, keep: Keep::Nothing };
        Some(Ok(Entry { path: "restore-tests.json".into(), mode: 0o600, mtime: self.at, kind }))
    }
    fn finish(&mut self) -> Result<Facts> {
        Ok(self.facts.clone())
    }
    fn expected_bytes(&self) -> Option<u64> {
        self.file.as_ref().map(|f| f.len() as u64)
    }
}

/// Returns the test results in the cluster's newest readable record; empty if there is none.
pub async fn found_in(storage: &dyn Storage, all: &[Snapshot], cluster: &ClusterId) -> Tests {
    for snapshot in
        all.iter().rev().filter(|s| s.label.kind == TESTS && &s.label.cluster == cluster)
    {
        if let Ok((label, facts)) = storage.facts(&snapshot.id).await
            && label == snapshot.label
        {
            return read(&facts);
        }
    }
    Tests::new()
}

fn read(facts: &Facts) -> Tests {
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
        let tests =
            Tests::from([(good, Tested::Passed), (bad, Tested::Damaged("no \"table\"".into()))]);
        let mut record = Record::new(&tests, "e", "1", Time(1)).unwrap();
        assert!(record.next().unwrap().is_ok());
        assert!(record.next().is_none());
        let mut facts = record.finish().unwrap();
        facts.names.insert("../x".into(), "\"passed\"".into());
        facts.names.insert(BackupId::new().to_string(), "of a later version".into());
        assert_eq!(read(&facts), tests);
    }
}
