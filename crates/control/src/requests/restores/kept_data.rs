//! Describes in the plan of an in-place restore what happens to the current data, based on the
//! latest probes.

use crate::{
    App,
    plan::restores::restore::RestorePlan,
    services::{clusters::topology::Topology, hosts::engines, nodes::destroy},
};
use mainstay_model::{Result, cluster::DesiredState, text::pluralize};

/// Adds to the plan what remains of the current data after an ordinary restore in place: whether it
/// is kept for an undo, and whether a safety backup is made.
pub(super) async fn describe(app: &App, topology: &Topology, plan: &mut RestorePlan) -> Result<()> {
    let target = &topology.cluster;
    let primary = topology.primary()?;
    if !target.has_own_failover() && app.observed(&primary.id).needs_data() {
        plan.warn(format!(
            "{} has no data, so no safety backup can be made, and the restore cannot be undone",
            primary.name
        ));
        return Ok(());
    }
    plan.notes.push(format!(
        "the current data will be kept for {}; undo the restore to return to it",
        pluralize(app.options.replaced_data_days, "day")
    ));
    if target.desired_state == DesiredState::Stopped {
        plan.warn(format!(
            "cluster {} is stopped, so no safety backup can be made; the cluster runs after the \
             restore",
            target.name
        ));
        return Ok(());
    }
    plan.notes.push(
        "a safety backup will be made first if the database can be read; to get back later \
         writes, undo the restore"
            .into(),
    );
    let note = engines::backup_note(app, &target.engine).await?;
    plan.warn_all(
        note.map(|note| format!("the safety backup is made of the running cluster. {note}")),
    );
    Ok(())
}

/// Returns a warning for each replica that may have more than the primary. `is_given_up` says that
/// the old data is overwritten instead of kept. Nodes that vote or form shards need no warning, as
/// they keep their data like the primary.
pub(super) async fn replica_warnings(
    app: &App,
    topology: &Topology,
    is_given_up: bool,
) -> Result<Vec<String>> {
    if topology.cluster.is_sharded()
        || crate::services::nodes::multi_primary::needs_quorum(app, &topology.cluster).await?
    {
        return Ok(vec![]);
    }
    let fate = if is_given_up {
        "overwritten".into()
    } else {
        format!("kept for {}", pluralize(app.options.replaced_data_days, "day"))
    };
    let mut warnings = vec![];
    for replica in topology.replicas() {
        let risk =
            destroy::coverage_from_last_probes(app, topology, replica).await?.risk(&replica.name);
        warnings.extend(risk.map(|risk| format!("{risk}; its old data will be {fate}")));
    }
    Ok(warnings)
}
