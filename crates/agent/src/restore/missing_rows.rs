//! Adds the rows of a restored backup that the tables of a live node lack. The backup runs as an
//! isolated instance, which is a temporary server that clients cannot reach. It is either opened for
//! browsing already, or started for the call.

use crate::{
    agent::{Agent, CallContext},
    node::{
        heartbeat::cancellable_with_heartbeat,
        lifecycle::{IfUnknown, staging_lock_key},
        volumes::Label,
    },
    restore::{
        browse::reading_lock_key, disk_watch::RestorePurpose, stage_restore::isolated_instance_id,
    },
};
use mainstay_drivers::{
    engine::{Node, NodePlan},
    extract::{MissingRowsSpec, RowRestorer},
    runtime::StopMode,
};
use mainstay_model::{Error, ErrorCode, Result, backup_contents::MissingRows};
use mainstay_rpc::verbs::{
    CheckMissingRows, CommitMissingRows, Done, EndMissingRows, FindMissingRows,
};

/// Returns the key of the open transaction. `rows.stage` is a name that is unique to one restore.
fn transaction_key(target: &NodePlan, rows: &MissingRowsSpec) -> String {
    format!("{} {}", target.id, rows.stage)
}

impl Agent {
    fn row_restorer(&self, engine: &str) -> Result<&dyn RowRestorer> {
        let title = self.engine(engine)?.info().title;
        self.extractor(engine)?.missing_rows().ok_or_else(|| {
            let reason = format!("{title} has no tables to which missing rows can be added");
            Error::conflict(ErrorCode::NoExtract, reason)
        })
    }

    pub(crate) async fn check_missing_rows(
        &self,
        verb: CheckMissingRows,
        _: &CallContext,
    ) -> Result<Done> {
        let restorer = self.row_restorer(&verb.target.engine)?;
        restorer.check_tables(&self.running_node(&verb.target).await?, &verb.rows).await?;
        Ok(Done {})
    }

    /// Counts the missing rows. With `verb.insert`, it inserts them, and keeps the transaction open
    /// for [`Agent::commit_missing_rows`].
    pub(crate) async fn find_missing_rows(
        &self,
        verb: FindMissingRows,
        context: &CallContext,
    ) -> Result<MissingRows> {
        let label = Label::parse(&verb.label)?;
        if verb.is_open {
            let _lock = self.locks.acquire(reading_lock_key(&verb.plan), &context.progress).await?;
            let source = self.opened_node(&verb.plan, &label).await?;
            return self.compare_rows(&verb, &source, context).await;
        }
        // The node's lock is needed only to check the call and save the plan.
        drop(self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?);
        let _lock = self.locks.acquire(staging_lock_key(&verb.plan.id), &context.progress).await?;
        if !self.markers.get(&verb.plan.id, &label)?.is_some_and(|m| m.is_ready()) {
            let reason = format!("the backup was not restored to {}", verb.plan.name);
            return Err(Error::conflict(ErrorCode::NotRestored, reason));
        }
        let work = Box::pin(async {
            context.progress.start_phase("starting the backup in isolation");
            let source = self.start_restored(&verb.plan, &label, context).await?;
            self.compare_rows(&verb, &source, context).await
        });
        let found = self
            .watch_disk(&verb.plan.id, RestorePurpose::Additional, &context.progress, work)
            .await;
        let ended = self
            .remove_isolated_instance(&isolated_instance_id(&verb.plan.id, &label), StopMode::Kill)
            .await;
        let found = found?;
        ended.map(|()| found)
    }

    async fn compare_rows(
        &self,
        verb: &FindMissingRows,
        source: &Node,
        context: &CallContext,
    ) -> Result<MissingRows> {
        const ACTION: &str = "comparing the rows";
        let progress = &context.progress;
        let restorer = self.row_restorer(&verb.target.engine)?;
        let target = self.running_node(&verb.target).await?;
        if !verb.insert {
            let count = restorer.count_rows(source, &target, &verb.rows, progress);
            return cancellable_with_heartbeat(progress, ACTION, count).await;
        }
        let key = transaction_key(&verb.target, &verb.rows);
        // Dropping a transaction rolls it back. A repeated call would otherwise wait for the locks
        // of its own earlier transaction.
        drop(self.transactions.take(&key));
        let insert = restorer.insert_rows(source, &target, &verb.rows, progress);
        let (inserted, transaction) = cancellable_with_heartbeat(progress, ACTION, insert).await?;
        self.transactions.keep(key, transaction);
        Ok(inserted)
    }

    /// Commits the inserted rows. Returns `false` if their transaction is no longer open.
    pub(crate) async fn commit_missing_rows(
        &self,
        verb: CommitMissingRows,
        _: &CallContext,
    ) -> Result<bool> {
        match self.transactions.take(&transaction_key(&verb.target, &verb.rows)) {
            Some(transaction) => transaction.commit().await.map(|()| true),
            None => Ok(false),
        }
    }

    pub(crate) async fn end_missing_rows(
        &self,
        verb: EndMissingRows,
        _: &CallContext,
    ) -> Result<Done> {
        drop(self.transactions.take(&transaction_key(&verb.target, &verb.rows)));
        let target = self.running_node(&verb.target).await?;
        self.row_restorer(&verb.target.engine)?.clean_up(&target, &verb.rows).await?;
        Ok(Done {})
    }
}
