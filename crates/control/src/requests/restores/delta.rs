//! Plans a restore that overwrites the files of a cluster.

use crate::{
    App,
    ops::{
        features,
        restores::restore_delta::{DeltaRestore, SAFETY_BACKUP},
    },
    plan::{
        backups::damage,
        restores::{delta, outage::Workload, restore::RestorePlan},
    },
    requests::restores::steps::step_titles,
    services::{clusters::topology::Topology, hosts::engines},
};
use mainstay_drivers::delta::DeltaMethod;
use mainstay_model::{Error, ErrorCode, RestoreId, Result, backup::Backup, text::pluralize};
use mainstay_operations::Operation;
use mainstay_rpc::verbs::CheckDelta;

/// The options of a delta restore, which overwrites the files instead of restoring next to them.
#[derive(Debug, Clone)]
pub(super) struct Overwrite {
    pub skip_safety_backup: bool,
    /// The delta restore that this one undoes.
    pub undoes: Option<RestoreId>,
}

impl Overwrite {
    /// Turns the plan of an ordinary restore in place into that of a delta restore, or says why a
    /// delta restore is not possible.
    pub async fn adapt_plan(
        &self,
        app: &App,
        topology: &Topology,
        backup: &Backup,
        plan: &mut RestorePlan,
    ) -> Result<()> {
        let cluster = &topology.cluster;
        let refused = |why: &str| {
            Error::conflict(
                ErrorCode::NotSupported,
                format!("{why}; use an ordinary restore instead of a delta restore"),
            )
        };
        if cluster.is_multi_primary() || cluster.is_sharded() {
            return Err(refused("a delta restore needs a cluster with one primary"));
        }
        if cluster.setup.copy.as_ref().is_some_and(|copy| copy.token.is_some()) {
            return Err(refused(
                "a limited token can read this copy, and its files would be overwritten before they are masked",
            ));
        }
        // A backup with damaged pages always fails the checks. A failed backup with another copy
        // may pass them, and may be tried only if the user gives up the current data.
        if damage::is_damaged(backup) || backup.may_have_intact_copy() && !self.skip_safety_backup {
            return Err(refused(
                "this backup may fail the checks of a restore, after the current files were \
                 overwritten",
            ));
        }
        let support = app
            .agent
            .call(&CheckDelta { plan: topology.primary_plan()?, facts: backup.metadata.clone() })
            .await?;
        let method = support.method.ok_or_else(|| {
            refused(&format!("the engine {} has no delta restores", cluster.engine))
        })?;
        if self.skip_safety_backup {
            plan.loses.push(format!(
                "no safety backup of {} will be made, so this restore cannot be undone",
                cluster.name
            ));
        } else {
            if !app.observed(&topology.primary()?.id).is_serving() {
                let advice = delta::without_safety_backup();
                let why = format!(
                    "cluster {} does not run, so no safety backup can be made; start it, {advice}",
                    cluster.name
                );
                return Err(
                    Error::conflict(ErrorCode::NotRunning, why).with_actions(advice.actions)
                );
            }
        }
        // The restore is possible. The rest replaces the steps and the estimates, and adds
        // warnings.
        let steps = DeltaRestore::STEPS;
        let mut omitted = features::hidden_steps(app, cluster.id.as_str(), steps).await?;
        omitted.extend(self.skip_safety_backup.then_some(SAFETY_BACKUP));
        plan.steps = step_titles(steps, &omitted);
        // Replicas on the same host grow as much.
        let host = &topology.primary()?.host;
        let nodes = topology.nodes.iter().filter(|node| node.host == *host).count() as u64;
        let workload = Workload {
            log_bytes: plan.space_needed_bytes.saturating_sub(backup.data_bytes.unwrap_or(0)),
            nodes,
            has_safety_backup: !self.skip_safety_backup,
            ..Workload::new(support, backup, &plan.storage)
        };
        plan.expected_outage_seconds = Some(workload.outage_seconds());
        plan.notes.push(delta::describe(workload.preparation()).into());
        let restored_bytes = support.space_for(plan.space_needed_bytes);
        plan.space_needed_bytes = delta::space_needed(
            nodes * restored_bytes,
            nodes * support.data_bytes,
            support.free_bytes,
        )?;
        if support.has_reflinks {
            plan.warn(
                "blocks that the data shares with copies or snapshots need new space when they \
                 are overwritten; this is not counted",
            );
        }
        if cluster.is_masked() && backup.cluster != cluster.id {
            plan.warn(format!(
                "the masking script runs after the files were overwritten; if it fails, {} stays \
                 down until it is restored again",
                cluster.name
            ));
        }
        plan.warn_all(delta::warnings(method == DeltaMethod::Compare));
        if !self.skip_safety_backup {
            let days = app.options.replaced_data_days;
            plan.notes
                .push(format!("a safety backup will be made after writes have stopped; with it, you can undo the restore for {}", pluralize(days, "day")));
            let volatile = engines::properties(app, &cluster.engine)
                .await?
                .and_then(|facts| facts.volatile_tables);
            plan.warn_all(volatile.map(|tables| {
                format!("an undo does not bring back the rows of {tables}, as no backup has them")
            }));
        }
        Ok(())
    }
}
