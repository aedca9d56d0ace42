//! Runs a user's script on restored data, in an isolated instance, before that data can replace a
//! node's. The marker of the directory records that the script has run to its end, and a masked
//! copy takes no data of another cluster without that record.
//!
//! A masked copy is a cluster that holds the data of another one only after its script has removed
//! the sensitive values.

use crate::{
    agent::{Agent, CallContext},
    node::{
        heartbeat::with_heartbeat,
        lifecycle::{IfUnknown, staging_lock_key},
        volumes::Label,
    },
    restore::{
        disk_watch::RestorePurpose,
        markers::{Marker, Stage},
        stage_restore::isolated_instance_id,
    },
};
use mainstay_drivers::{
    engine::{Exposure, Node, NodePlan},
    runtime::{InstanceId, StopMode},
    script::{MaskReport, Masking, RowChange, ScriptRunner},
};
use mainstay_model::{Error, ErrorCode, Result, backup::Check, text::pluralize};
use mainstay_rpc::verbs::MaskStagedData;

/// The name of the check that the marker has once the script has run. Its detail holds the notes,
/// from the second line on.
const SCRIPT_CHECK: &str = "script";
/// How many statements the result lists. It is stored with its operation, so further statements are
/// only summed up.
const MAX_LISTED_STATEMENTS: usize = 200;

impl Agent {
    /// Runs the script on the restored data in the directory `verb.label`, and returns notes on
    /// what it changed. If the script has already run there, it returns the notes of that run.
    pub(crate) async fn mask_staged_data(
        &self,
        verb: MaskStagedData,
        context: &CallContext,
    ) -> Result<Vec<String>> {
        let label = Label::parse(&verb.label)?;
        // `lock_node` validates the call and saves the plan. The work holds only the staging lock.
        drop(self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?);
        let _lock = self.locks.acquire(staging_lock_key(&verb.plan.id), &context.progress).await?;
        let missing = || {
            Error::conflict(
                ErrorCode::RestoreUnfinished,
                format!("there is no restored data in \"{}\"", label.as_str()),
            )
        };
        let marker = self.markers.get(&verb.plan.id, &label)?.ok_or_else(missing)?;
        let Stage::Ready { mut reply } = marker.stage else { return Err(missing()) };
        if let Some(check) = reply.checks.iter().find(|c| c.name == SCRIPT_CHECK) {
            return Ok(check.detail.lines().skip(1).map(String::from).collect());
        }
        if verb.is_masked_already {
            reply.checks.push(Check::new(SCRIPT_CHECK, true, "the script ran in another copy"));
            let ready = Marker { stage: Stage::Ready { reply }, ..marker };
            self.markers.put(&verb.plan.id, &label, ready).await?;
            return Ok(vec![]);
        }
        let owner = self.owner_of(&verb.plan).await?;
        let paths = self.volumes.prepare_staging(&verb.plan, &label, owner.as_ref())?;
        let node = Node { paths, exposure: Exposure::Isolated, ..self.node(&verb.plan).await? };
        let instance = isolated_instance_id(&verb.plan.id, &label);
        let masking = Masking {
            script: verb.script.clone(),
            keep_databases: verb.keep_databases.clone(),
            source_names: reply.facts.names.clone(),
            source_settings: verb.source_settings.clone(),
        };
        // Data that a script has changed in part is restored again, so no statement runs twice.
        let unfinished = Marker {
            snapshot: marker.snapshot,
            source: marker.source,
            until: marker.until,
            stage: Stage::Checked,
        };
        self.markers.put(&verb.plan.id, &label, unfinished.clone()).await?;
        let work = Box::pin(self.run_script(&node, &instance, &masking, context));
        let result = self
            .watch_disk(&verb.plan.id, RestorePurpose::Additional, &context.progress, work)
            .await;
        // The isolated instance always ends here.
        let ended = self.remove_isolated_instance(&instance, StopMode::Kill).await;
        self.clear_isolated_files(&verb.plan.id, &label).await?;
        let report = result?;
        ended?;
        if !verb.allow_no_changes {
            require_changes(&report.changes)?;
        }
        let mut notes = describe_changes(&report.changes);
        notes.extend(report.notes);
        reply.checks.push(Check::new(
            SCRIPT_CHECK,
            true,
            format!("the script ran\n{}", notes.join("\n")),
        ));
        self.markers
            .put(&verb.plan.id, &label, Marker { stage: Stage::Ready { reply }, ..unfinished })
            .await?;
        Ok(notes)
    }

    /// Fails if the node belongs to a masked copy, and the directory has another cluster's data on
    /// which the script has not run to its end. A directory without a marker was the node's data
    /// before.
    pub(super) fn require_masked(&self, plan: &NodePlan, label: &Label) -> Result<()> {
        let Some(marker) = self.markers.get(&plan.id, label)? else { return Ok(()) };
        let has_run = match &marker.stage {
            Stage::Ready { reply } => reply.checks.iter().any(|check| check.name == SCRIPT_CHECK),
            _ => false,
        };
        if !plan.masked || marker.source == plan.cluster || has_run {
            return Ok(());
        }
        let message = format!(
            "{} is a masked copy, and its script has not run to its end on the restored data; abandon the operation if it is stuck, and restore again",
            plan.cluster_name
        );
        Err(Error::conflict(ErrorCode::RestoreUnfinished, message))
    }

    /// Starts the isolated instance, runs the script and stops the instance. After a failure, the
    /// caller must end the instance.
    async fn run_script(
        &self,
        node: &Node,
        instance: &InstanceId,
        masking: &Masking,
        context: &CallContext,
    ) -> Result<MaskReport> {
        let engine = self.engine(&node.plan.engine)?;
        let progress = &context.progress;
        let unsupported = || {
            Error::conflict(
                ErrorCode::NoScripts,
                format!("{} does not support scripts on restored data", engine.info().title),
            )
        };
        let scripts: &dyn ScriptRunner = engine.capabilities().scripts.ok_or_else(unsupported)?;
        let mut service = engine.service_for(node).await?;
        service.spec.restarts = 0;
        self.start_isolated(node, instance, &service, progress).await?;
        progress.start_phase("running the script on the restored data");
        let running = scripts.mask(node, masking);
        let report =
            with_heartbeat(progress, "running the script on the restored data", running).await?;
        self.stop_cleanly(instance, context).await?;
        Ok(report)
    }
}

/// Fails if the script changed no row, as it has then probably missed what it was written to mask.
fn require_changes(changes: &[RowChange]) -> Result<()> {
    if changes.iter().any(|change| change.rows != Some(0)) {
        return Ok(());
    }
    let message = "the script changed no row, so the copied data is not used; correct the script, \
                    or create the copy or its token with --allow-no-changes";
    Err(Error::failed(ErrorCode::ScriptFailed, message).with_field("script"))
}

/// Returns one sentence for each statement.
fn describe_changes(changes: &[RowChange]) -> Vec<String> {
    let (listed, others) = changes.split_at(changes.len().min(MAX_LISTED_STATEMENTS));
    let describe_change = |RowChange { line, keyword, rows }: &RowChange| match rows {
        Some(rows) => {
            format!("line {line} of the script ({keyword}) changed {}", pluralize(*rows, "row"))
        }
        None => format!("line {line} of the script ({keyword}) deleted all rows"),
    };
    let mut lines: Vec<String> = listed.iter().map(describe_change).collect();
    if let Some(first) = others.first() {
        let rows: u64 = others.iter().filter_map(|change| change.rows).sum();
        let changed = pluralize(rows, "row");
        lines.push(format!("from line {} on, the script changed {changed}", first.line));
    }
    if changes.is_empty() {
        lines.push("the script has no statement that changes rows".into());
    }
    lines
}
