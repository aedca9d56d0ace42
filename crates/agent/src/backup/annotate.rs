//! Adds to a backup's metadata its history, the builds that ran its server, and the users that
//! Mainstay managed.

use mainstay_drivers::{
    engine::NodePlan,
    storage::{Reflinker, SnapshotSource, SourceEntry},
};
use mainstay_model::{Result, backup::BackupMetadata, build, db_user::DbUser, history::Provenance};
use std::{collections::BTreeMap, sync::Arc};

struct AnnotatedSource {
    source: Box<dyn SnapshotSource>,
    builds: Vec<String>,
    packages: BTreeMap<String, Vec<String>>,
    users: Vec<DbUser>,
    provenance: Option<Box<Provenance>>,
}

pub(crate) fn annotate_source(
    source: Box<dyn SnapshotSource>,
    plan: &NodePlan,
    packages: BTreeMap<String, Vec<String>>,
    provenance: Option<Box<Provenance>>,
) -> Box<dyn SnapshotSource> {
    let users = plan.accounts.users.iter().map(|account| account.user.clone()).collect();
    Box::new(AnnotatedSource {
        source,
        builds: build::build_ids(&plan.version).into_iter().map(String::from).collect(),
        packages,
        users,
        provenance,
    })
}

impl SnapshotSource for AnnotatedSource {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        self.source.next()
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        Ok(BackupMetadata {
            builds: self.builds.clone(),
            packages: self.packages.clone(),
            users: self.users.clone(),
            provenance: self.provenance.clone(),
            ..self.source.finish()?
        })
    }
    fn expected_bytes(&self) -> Option<u64> {
        self.source.expected_bytes()
    }
    fn offer_reflinker(&mut self, reflinker: Arc<dyn Reflinker>) {
        self.source.offer_reflinker(reflinker);
    }
    fn base_snapshot(&self) -> Option<&str> {
        self.source.base_snapshot()
    }
}
