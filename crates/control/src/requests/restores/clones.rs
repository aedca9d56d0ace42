//! Decides whether a new copy starts from reflinks of its running source instead of a new backup.
//!
//! A *copy* is a cluster with the data of another one, its *source*. Reflinks are copy-on-write
//! clones of files. Making them reads no data, so the copy is verified later against a backup.

use super::{PlannedRestore, PreparedRestore, Target};
use crate::{
    App,
    ops::restores::{fresh_backup, restore_new},
    plan::{backups::damage, nodes::candidate},
    services::{clusters::topology, restores::copy_verification},
};
use mainstay_model::{
    Error, Result,
    cluster::Cluster,
    cluster_copy::{CopyVerification, VerificationState},
};
use mainstay_operations::{LockMode, Operation};
use mainstay_rpc::verbs::CheckDelta;

/// Decides whether an unmasked copy can start from reflinks of a node's files, and returns the
/// verification that the copy then needs. That takes a current and verified node, which made the
/// source's last good backup. With `None`, the copy is made from a new backup, which waits for the
/// source or says what is wrong with it.
pub(crate) async fn plan(
    app: &App,
    source: &Cluster,
    planned: &PlannedRestore,
) -> Result<Option<CopyVerification>> {
    let Some(node) = &planned.shares_with else { return Ok(None) };
    let last = app.last_good_backup(&source.id).await?;
    // The verification compares the node's files with that backup.
    let Some(backup) = last.filter(|backup| {
        let facts = backup.metadata.as_ref();
        facts.is_some_and(|facts| {
            facts.node == node.name && damage::describe_damage(facts).is_none()
        }) && copy_verification::comparable_copy(backup).is_some()
    }) else {
        return Ok(None);
    };
    let topology = topology::load(app, &source.id).await?;
    let primary = topology.primary()?;
    let seen = app.observed(&node.id);
    let is_current = if node.id == primary.id {
        seen.is_serving()
    } else {
        candidate::can_be_backup_source(&seen, &app.observed(&primary.id))
    };
    if !is_current
        || node.phase.is_some()
        || node.unverified.is_some()
        || source.pending_verification().is_some()
        || app.runner.blocker(source.id.as_str(), LockMode::Shared).await?.is_some()
    {
        return Ok(None);
    }
    let check = CheckDelta { plan: topology.plan(node)?, facts: backup.metadata };
    let is_supported = app.agent.call(&check).await.is_ok_and(|support| support.has_live_clones);
    Ok(is_supported.then(|| CopyVerification {
        source_node: node.id.clone(),
        backup: backup.id,
        state: VerificationState::Pending,
    }))
}

impl PreparedRestore {
    /// Changes the prepared restore so that the new copy starts from reflinks. Returns `false` and
    /// changes nothing unless it is a new copy whose nodes are all on the host of the source node.
    pub async fn start_from_clones(
        &mut self,
        app: &App,
        verification: CopyVerification,
    ) -> Result<bool> {
        let source = app.node(&verification.source_node).await?;
        let Target::New { cluster, nodes, .. } = &mut self.target else { return Ok(false) };
        let is_beside = nodes.iter().all(|node| node.host == source.host);
        let Some(copy) = cluster.setup.copy.as_mut().filter(|_| is_beside) else {
            return Ok(false);
        };
        // No backup is restored. The row names the one that the verification uses, and `until`
        // shows that the data is of the present time.
        self.row.backup = verification.backup.clone();
        self.row.until = Some(app.now());
        let mut then: restore_new::State =
            serde_json::from_value(self.submit.state.take()).map_err(Error::internal)?;
        then.backup = verification.backup.clone();
        then.cloned_node = Some(source.id);
        let state = fresh_backup::State { backup_operation: None, then };
        self.submit.kind = fresh_backup::CopyLatest::KIND;
        self.submit.state = serde_json::to_value(state).map_err(Error::internal)?;
        copy.verification = Some(verification);
        Ok(true)
    }
}
