//! Multi-primary mode. A process is a member of its group once it has bootstrapped the group or
//! found a running member. Writes reach all members instantly.

use super::{
    FakeEngine, accounts_of,
    database::{Database, log_length, position_of, read_db, read_log, write_db, write_log},
    failures::is_responsive,
    voters::VOTES,
};
use crate::fake_runtime::Process;
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, ManagedServer as _, Node, ServiceSpec},
    multi_primary::{ClusterBootstrap, MultiPrimary, QuorumStatus},
    progress::Progress,
    runtime::InstanceId,
};
use mainstay_model::{Error, ErrorCode, node::WalPosition};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

/// The argument that names the group of a process.
pub const GROUP: &str = "--group";
/// The argument of the process that bootstraps its group.
const BOOTSTRAP: &str = "--first";
/// The key in a process's memory while it is a member of its group.
pub const MEMBER: &str = "member";

#[async_trait]
impl MultiPrimary for FakeEngine {
    fn notes(&self) -> &'static [&'static str] {
        &["Every node takes lines.", "Two lines written at once may be in any order."]
    }

    fn bootstrap(&self) -> Option<&dyn ClusterBootstrap> {
        (!self.faults.is_on(VOTES)).then_some(self as &dyn ClusterBootstrap)
    }

    async fn admit_member(&self, node: &Node) -> Result<()> {
        // The caller repeats this call, and one that comes too early must not fail.
        self.change_voters(node, |voters| voters.insert(node.plan.id.to_string())).or(Ok(()))
    }

    async fn remove_member(&self, node: &Node, leaving: &ClusterPeer) -> Result<()> {
        self.change_voters(node, |voters| voters.remove(leaving.node.as_str()))
    }

    async fn join(&self, node: &Node, member: &ClusterPeer, _: &Progress) -> Result<()> {
        self.faults.before("engine.join").await?;
        let source = self.server_at(member).ok_or_else(|| {
            Error::unavailable(ErrorCode::Upstream, format!("{} does not answer", member.name))
        })?;
        std::fs::create_dir_all(&node.paths.data)?;
        write_log(&node.paths.data, &read_log(&source.data))?;
        self.faults.before("engine.join.half").await?;
        let db = Database {
            slots: BTreeSet::new(),
            accounts: accounts_of(node),
            ..read_db(&source.data)?
        };
        write_db(&node.paths.data, &db)?;
        self.copy_membership(node, &source.id, &source.data)?;
        self.faults.after("engine.join")
    }

    async fn membership(&self, node: &Node) -> Result<QuorumStatus> {
        self.faults.before("engine.membership").await?;
        let _guard = self.files_lock.lock();
        self.replicate()?;
        let belongs = |id: &str| self.is_active_member(&InstanceId(id.into()));
        let others = node
            .plan
            .peers
            .iter()
            .flatten()
            .filter(|peer| belongs(peer.node.as_str()))
            .map(|peer| peer.name.clone())
            .collect();
        let serves = belongs(node.plan.id.as_str());
        let position = Some(position_of(&read_db(&node.paths.data)?, log_length(&node.paths.data)));
        Ok(QuorumStatus {
            serves,
            others,
            position,
            detail: (!serves).then(|| "it found no other node".into()),
        })
    }
}

#[async_trait]
impl ClusterBootstrap for FakeEngine {
    fn bootstrap_service(&self, node: &Node) -> ServiceSpec {
        let mut service = self.service(node);
        service.spec.args.extend([BOOTSTRAP.to_string(), "yes".to_string()]);
        service.spec.restarts = 0;
        service
    }

    async fn last_position(&self, node: &Node) -> Result<WalPosition> {
        self.faults.before("engine.last_position").await?;
        Ok(position_of(&read_db(&node.paths.data)?, log_length(&node.paths.data)))
    }
}

impl FakeEngine {
    pub(super) fn is_active_member(&self, id: &InstanceId) -> bool {
        self.runtime
            .processes()
            .get(id)
            .is_some_and(|p| is_responsive(p) && p.memory.contains_key(MEMBER))
    }

    /// Returns the data directories of all members of this node's group, or none if the node is not
    /// a member.
    pub(super) fn member_dirs(&self, id: &InstanceId) -> Vec<PathBuf> {
        let processes = self.runtime.processes();
        let group =
            processes.get(id).filter(|_| self.is_active_member(id)).and_then(|p| p.argument(GROUP));
        processes
            .iter()
            .filter(|(id, p)| {
                group.is_some() && p.argument(GROUP) == group && self.is_active_member(id)
            })
            .filter_map(|(_, p)| p.argument("--data").map(PathBuf::from))
            .collect()
    }

    /// Admits each running process whose group has a member, and copies the longest log of the
    /// group to it. With the switch `VOTES`, a majority of the voters decides instead.
    pub(super) fn sync_members(&self) -> Result<()> {
        let program = self.program();
        let processes = self
            .runtime
            .processes()
            .into_iter()
            .filter(|(_, p)| is_responsive(p) && p.spec.program == program);
        let processes: Vec<(InstanceId, Process)> =
            processes.filter(|(_, p)| p.argument(GROUP).is_some()).collect();
        if self.faults.is_on(VOTES) {
            return self.apply_quorum(&processes);
        }
        let is_in_group =
            |p: &Process| p.memory.contains_key(MEMBER) || p.argument(BOOTSTRAP).is_some();
        for (id, process) in &processes {
            let members = processes
                .iter()
                .map(|(_, p)| p)
                .filter(|p| p.argument(GROUP) == process.argument(GROUP) && is_in_group(p));
            let Some(newest) = members
                .filter_map(|p| p.argument("--data").map(Path::new))
                .max_by_key(|data| log_length(data))
            else {
                continue;
            };
            let Some(data) = process.argument("--data").map(Path::new) else { continue };
            catch_up(data, newest)?;
            self.runtime.remember(id, MEMBER, Some("yes"));
        }
        Ok(())
    }
}

/// Copies the rows, the history and the accounts from `newest` to `data`.
pub(super) fn catch_up(data: &Path, newest: &Path) -> Result<()> {
    if data != newest && read_log(data) != read_log(newest) {
        write_log(data, &read_log(newest))?;
    }
    let source = read_db(newest)?;
    write_db(
        data,
        &Database {
            history: source.history,
            timeline: source.timeline,
            accounts: source.accounts,
            ..read_db(data)?
        },
    )
}
