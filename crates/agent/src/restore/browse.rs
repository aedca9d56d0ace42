//! Keeps a restored backup open for a while, as an isolated instance. Users read and copy from it,
//! and never write to it.
//!
//! Restored data is staged: it is written to a directory next to the node's data, which a label
//! names. A marker file records how far the restore has come. An isolated instance is a temporary
//! server on that directory, which clients cannot reach.

use crate::{
    agent::{Agent, CallContext},
    backup::download::ChunkWriter,
    host::files::blocking,
    node::{
        heartbeat::{cancellable_with_heartbeat, with_heartbeat},
        lifecycle::{IfUnknown, staging_lock_key},
        locks::cancelled,
        volumes::Label,
    },
    restore::{
        disk_watch::RestorePurpose, markers::Stage, partial::is_partial,
        stage_restore::isolated_instance_id,
    },
};
use mainstay_drivers::{
    engine::{Exposure, Node, NodePlan},
    runtime::{InstanceState, StopMode},
    wait::Wait,
};
use mainstay_model::{Error, ErrorCode, ErrorKind, Result, backup_contents::BackupContents};
use mainstay_rpc::verbs::{Done, ExportTable, ListContents, OpenStagedData, QueryStagedData};
use std::{fs::File, io, os::fd::OwnedFd, time::Duration};

/// The time limit of one query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The key of the lock that keeps an opened backup from closing when its time is over.
pub(super) fn reading_lock_key(plan: &NodePlan) -> String {
    format!("{} reading", plan.id)
}

impl Agent {
    /// Keeps the backup open for the verb's time. The isolated instance always ends with the call.
    pub(crate) async fn open_staged_data(
        &self,
        verb: OpenStagedData,
        context: &CallContext,
    ) -> Result<Done> {
        let label = Label::parse(&verb.label)?;
        // The node's lock is needed only to check the call and save the plan.
        drop(self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?);
        let _lock = self.locks.acquire(staging_lock_key(&verb.plan.id), &context.progress).await?;
        let wait = Wait::new(Duration::from_secs(verb.seconds), POLL_INTERVAL);
        let work = Box::pin(with_heartbeat(
            &context.progress,
            "the backup is open",
            self.keep_open(&verb.plan, &label, wait, context),
        ));
        let result = self
            .watch_disk(&verb.plan.id, RestorePurpose::Additional, &context.progress, work)
            .await;
        let ended = self
            .remove_isolated_instance(&isolated_instance_id(&verb.plan.id, &label), StopMode::Kill)
            .await;
        result?;
        ended.map(|()| Done {})
    }

    /// Starts the isolated instance, and returns when `wait` has expired. Fails earlier if the
    /// instance ends or the call is cancelled.
    async fn keep_open(
        &self,
        plan: &NodePlan,
        label: &Label,
        mut wait: Wait,
        context: &CallContext,
    ) -> Result<()> {
        context.progress.start_phase("starting the backup in isolation");
        self.start_restored(plan, label, context).await?;
        context.progress.start_phase("the backup is open");
        while !wait.is_expired() {
            if context.progress.is_cancelled() {
                return Err(cancelled());
            }
            self.opened_node(plan, label).await?;
            let _ = wait.tick().await;
        }
        let last_reader = self.locks.acquire(reading_lock_key(plan), &context.progress);
        cancellable_with_heartbeat(&context.progress, "closing the backup", last_reader)
            .await
            .map(drop)
    }

    /// Returns the isolated instance as a node. Fails unless the backup is restored and its
    /// instance runs.
    pub(super) async fn opened_node(&self, plan: &NodePlan, label: &Label) -> Result<Node> {
        // The instance also runs while the restore is checked, so the marker has to be ready too.
        let is_restored = self.markers.get(&plan.id, label)?.is_some_and(|m| m.is_ready());
        if !is_restored
            || self.config.runtime.inspect(&isolated_instance_id(&plan.id, label)).await?.state
                != InstanceState::Running
        {
            return Err(Error::conflict(
                ErrorCode::NotOpen,
                "the backup is not open: it is still being restored, or was closed",
            ));
        }
        // The record has the version that made the backup. The cluster's version may be newer by
        // now.
        let plan = NodePlan { version: self.registry.get(&plan.id)?.plan.version, ..plan.clone() };
        Ok(Node {
            paths: self.volumes.staging_paths(&plan.id, label),
            exposure: Exposure::Isolated,
            ..self.node(&plan).await?
        })
    }

    pub(crate) async fn list_contents(
        &self,
        verb: ListContents,
        _: &CallContext,
    ) -> Result<BackupContents> {
        let source = self.opened_node(&verb.plan, &Label::parse(&verb.label)?).await?;
        let contents = self.extractor(&verb.plan.engine)?.list_contents(&source).await?;
        Ok(BackupContents { partial: self.is_opened_in_part(&verb.plan, &verb.label)?, ..contents })
    }

    /// Whether only the files of one table or database were restored.
    fn is_opened_in_part(&self, plan: &NodePlan, label: &str) -> Result<bool> {
        let marker = self.markers.get(&plan.id, &Label::parse(label)?)?;
        Ok(marker.is_some_and(
            |marker| matches!(&marker.stage, Stage::Ready { reply } if is_partial(reply)),
        ))
    }

    /// Runs a query as the cluster's user, who can change nothing here.
    pub(crate) async fn query_staged_data(
        &self,
        verb: QueryStagedData,
        _: &CallContext,
    ) -> Result<String> {
        let source = self.opened_node(&verb.plan, &Label::parse(&verb.label)?).await?;
        if self.is_opened_in_part(&verb.plan, &verb.label)? {
            return Err(Error::conflict(
                ErrorCode::NoQueries,
                "the backup was opened for one table; open it without a table to run queries",
            ));
        }
        let engine = self.engine(&verb.plan.engine)?;
        let unsupported = || {
            Error::conflict(
                ErrorCode::NoQueries,
                format!("{} does not support queries here", engine.info().title),
            )
        };
        let queries = engine.capabilities().assertion_queries.ok_or_else(unsupported)?;
        super::checks::run_query(queries, &source, &verb.query, QUERY_TIMEOUT).await
    }

    /// Exports a table, and sends the file as chunks while it is written.
    pub(crate) async fn export_table(
        &self,
        verb: ExportTable,
        context: &CallContext,
    ) -> Result<Done> {
        let source = self.opened_node(&verb.plan, &Label::parse(&verb.label)?).await?;
        let (reader, writer) = io::pipe()?;
        let mut reader = File::from(OwnedFd::from(reader));
        let writer = File::from(OwnedFd::from(writer));
        let mut chunks = ChunkWriter::new(context.streams.clone());
        let sending = blocking(move || {
            io::copy(&mut reader, &mut chunks)?;
            Ok(io::Write::flush(&mut chunks)?)
        });
        let writing =
            self.extractor(&verb.plan.engine)?.export(&source, &verb.name, verb.format, writer);
        let (written, sent) = tokio::join!(writing, sending);
        // The error of sending comes first: if the client is gone, the tool cannot write either,
        // and its error says little.
        sent?;
        match written {
            // The engine's own error for an omitted file reads like damage.
            Err(e)
                if !matches!(
                    e.kind,
                    ErrorKind::NotFound | ErrorKind::Invalid | ErrorKind::Conflict
                ) && self.is_opened_in_part(&verb.plan, &verb.label)? =>
            {
                Err(e.with_hint(
                    "the backup was opened for one table, so other tables cannot be read",
                ))
            }
            written => written.map(|()| Done {}),
        }
    }
}
