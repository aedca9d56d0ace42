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
/// In no backup.
const FILE: &str = "council.json";

#[derive(Clone, Serialize, Deserialize)]
struct Council {
    id: String,
    changes: u32,
    voters: BTreeSet<String>,
}

impl Council {
    /// New and restored data begin one of their own.
    fn of(node: &InstanceId, data: &Path) -> Result<Council> {
        if let Ok(text) = std::fs::read(data.join(FILE)) {
            return serde_json::from_slice(&text).map_err(Error::internal);
        }
        let own =
            Council { id: NodeId::new().to_string(), changes: 0, voters: [node.0.clone()].into() };
        own.write(data).map(|()| own)
    }

    fn write(&self, data: &Path) -> Result<()> {
        Ok(std::fs::write(data.join(FILE), serde_json::to_vec(self).map_err(Error::internal)?)?)
    }
}

impl FakeEngine {
    pub(super) fn join_council(
        &self,
        node: &Node,
        member: &InstanceId,
        theirs: &Path,
    ) -> Result<()> {
        let _world = self.world.lock();
        if self.faults.is_on(VOTES) {
            Council::of(member, theirs)?.write(&node.paths.data)
        } else {
            Ok(())
        }
    }

    /// At a running node; it takes a majority. `change` returns whether it changed anything.
    pub(super) fn change_voters(
        &self,
        node: &Node,
        change: impl FnOnce(&mut BTreeSet<String>) -> bool,
    ) -> Result<()> {
        if !self.faults.is_on(VOTES) {
            return Ok(());
        }
        let _world = self.world.lock();
        self.gather()?;
        let mut council = Council::of(&InstanceId(node.plan.id.to_string()), &node.paths.data)?;
        if !council.voters.iter().any(|voter| self.belongs(&InstanceId(voter.clone()))) {
            return Err(Error::unavailable("no_majority".into(), "no majority of the nodes runs"));
        }
        council.changes += u32::from(change(&mut council.voters));
        council.write(&node.paths.data)?;
        self.gather()
    }

    pub(super) fn vote(&self, running: &[(InstanceId, Process)]) -> Result<()> {
        let mut all = vec![];
        for (id, process) in running {
            let data = Path::new(process.argument("--data").unwrap_or_default());
            all.push((id, data, Council::of(id, data)?));
        }
        for (id, data, own) in &all {
            let same = || all.iter().filter(|(.., council)| council.id == own.id);
            let council = same()
                .map(|(.., council)| council)
                .max_by_key(|council| council.changes)
                .unwrap_or(own);
            let votes: Vec<_> = same()
                .filter(|(id, ..)| council.voters.contains(&id.0))
                .map(|(_, data, _)| *data)
                .collect();
            let newest = votes
                .iter()
                .max_by_key(|data| log_length(data))
                .filter(|_| votes.len() * 2 > council.voters.len());
            if let Some(newest) = newest {
                catch_up(data, newest)?;
            }
            council.write(data)?;
            self.runtime.remember(
                id,
                MEMBER,
                (newest.is_some() && council.voters.contains(&id.0)).then_some("yes"),
            );
        }
        Ok(())
    }
}
