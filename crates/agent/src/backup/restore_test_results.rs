//! Stores the results of restore tests next to the backups. They are encrypted, and only the latest
//! record counts.

use crate::{
    agent::{Agent, CallContext},
    backup::capture::deletion_outcome,
};
use mainstay_drivers::test_results::{TEST_RESULTS_KIND, TestResultsSource};
use mainstay_model::{Error, Result};
use mainstay_rpc::verbs::{Done, StoreTestResults};

impl Agent {
    pub(crate) async fn store_test_results(
        &self,
        verb: StoreTestResults,
        context: &CallContext,
    ) -> Result<Done> {
        if verb.label.kind != TEST_RESULTS_KIND {
            return Err(Error::invalid(
                "kind",
                format!("results of restore tests must have the kind {TEST_RESULTS_KIND}"),
            ));
        }
        let _lock = self
            .locks
            .acquire(
                format!("tests/{}/{}", verb.repository.cluster, verb.repository.storage.id),
                &context.progress,
            )
            .await?;
        let storage = self.open_repository(&verb.repository).await?;
        let record = TestResultsSource::new(
            &verb.tests,
            &verb.engine,
            &verb.engine_version,
            verb.label.created_at,
        )?;
        let stored = storage.put(&verb.label, Box::new(record), &context.progress).await?;
        let is_older = |s: &mainstay_drivers::storage::Snapshot| {
            s.label.kind == TEST_RESULTS_KIND && s.id != stored.snapshot
        };
        let old: Vec<String> =
            storage.list().await?.into_iter().filter(is_older).map(|s| s.id).collect();
        if !old.is_empty() {
            // A storage may refuse the deletion. Otherwise the next prune frees the space.
            deletion_outcome(storage.delete(&old).await)?;
        }
        Ok(Done {})
    }
}
