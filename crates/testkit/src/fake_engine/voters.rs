//! With the switch [`VOTES`], nodes serve only while a majority of the members that are recorded in
//! their data is running.

use super::{
    FakeEngine,
    database::log_length,
    members::{MEMBER, catch_up},
};
use crate::fake_runtime::Process;
use mainstay_drivers::{Result, engine::Node, runtime::InstanceId};
use mainstay_model::{Error, NodeId};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, path::Path};

pub const VOTES: &str = "engine.votes";
/// The file that holds a node's [`Membership`]. Backups do not include it.
const FILE: &str = "council.json";

/// The voters of a cluster as one node knows them. The copy with the most `changes` is current.
#[derive(Clone, Serialize, Deserialize)]
struct Membership {
    id: String,
    changes: u32,
    voters: BTreeSet<String>,
}

impl Membership {
    /// Reads the node's membership. New or restored data starts a cluster with this node as its
    /// only voter.
    fn load(node: &InstanceId, data: &Path) -> Result<Membership> {
        if let Ok(text) = std::fs::read(data.join(FILE)) {
            return serde_json::from_slice(&text).map_err(Error::internal);
        }
        let initial = Membership {
            id: NodeId::new().to_string(),
            changes: 0,
            voters: [node.0.clone()].into(),
        };
        initial.write(data).map(|()| initial)
    }

    fn write(&self, data: &Path) -> Result<()> {
        Ok(std::fs::write(data.join(FILE), serde_json::to_vec(self).map_err(Error::internal)?)?)
    }
}

impl FakeEngine {
    /// Copies the membership of a running member to a joining node.
    pub(super) fn copy_membership(
        &self,
        node: &Node,
        member: &InstanceId,
        member_data: &Path,
    ) -> Result<()> {
        let _guard = self.files_lock.lock();
        if self.faults.is_on(VOTES) {
            Membership::load(member, member_data)?.write(&node.paths.data)
        } else {
            Ok(())
        }
    }

    /// Changes the voters at a running node, which needs a majority. `change` returns whether it
    /// changed anything.
    pub(super) fn change_voters(
        &self,
        node: &Node,
        change: impl FnOnce(&mut BTreeSet<String>) -> bool,
    ) -> Result<()> {
        if !self.faults.is_on(VOTES) {
            return Ok(());
        }
        let _guard = self.files_lock.lock();
        self.sync_members()?;
        let mut membership =
            Membership::load(&InstanceId(node.plan.id.to_string()), &node.paths.data)?;
        if !membership.voters.iter().any(|voter| self.is_active_member(&InstanceId(voter.clone())))
        {
            return Err(Error::unavailable("no_majority".into(), "no majority of the nodes runs"));
        }
        membership.changes += u32::from(change(&mut membership.voters));
        membership.write(&node.paths.data)?;
        self.sync_members()
    }

    /// Spreads the newest membership, and lets the voters serve if a majority of them runs.
    pub(super) fn apply_quorum(&self, running: &[(InstanceId, Process)]) -> Result<()> {
        let mut nodes = vec![];
        for (id, process) in running {
            let data = Path::new(process.argument("--data").unwrap_or_default());
            nodes.push((id, data, Membership::load(id, data)?));
        }
        for (id, data, stored) in &nodes {
            // Running nodes belong to one cluster if their memberships have the same ID.
            let same_cluster =
                || nodes.iter().filter(|(.., membership)| membership.id == stored.id);
            let membership = same_cluster()
                .map(|(.., membership)| membership)
                .max_by_key(|membership| membership.changes)
                .unwrap_or(stored);
            let voter_dirs: Vec<_> = same_cluster()
                .filter(|(id, ..)| membership.voters.contains(&id.0))
                .map(|(_, data, _)| *data)
                .collect();
            let has_majority = voter_dirs.len() * 2 > membership.voters.len();
            let newest = voter_dirs.iter().max_by_key(|data| log_length(data));
            if has_majority && let Some(newest) = newest {
                catch_up(data, newest)?;
            }
            membership.write(data)?;
            let serves = has_majority && membership.voters.contains(&id.0);
            self.runtime.remember(id, MEMBER, serves.then_some("yes"));
        }
        Ok(())
    }
}
