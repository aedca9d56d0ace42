//! The family of an instance or tool: its main process and all descendants.
//!
//! While the main process exists, even as a zombie, its pid cannot be reused, so its session, its
//! process group and its descendants are the family. Once it is gone, only the mark identifies
//! members. If a process's mark cannot be read, its session or group ID is trusted, provided that
//! no process has reused the pid.
//!
//! The mark is a label that child processes inherit; see [`super::mark`].

use super::{
    error_context::blocking,
    mark::{MarkStatus, ProcessMark},
    procs,
    record::ProcessId,
    tracked_process,
};
use mainstay_drivers::wait::Wait;
use mainstay_model::{Error, Result};
use procfs::process::Stat;
use std::{collections::BTreeSet, time::Duration};

#[derive(Debug, Clone)]
pub(crate) struct Family {
    pub mark: ProcessMark,
    pub main: Option<ProcessId>,
}

impl Family {
    /// Returns every living member, the main process first.
    pub fn members(&self) -> Vec<ProcessId> {
        let all = procs::all();
        let direct = self.direct_pids(&all);
        let leader = self.main.as_ref().map_or(0, |member| member.pid);
        let pid_is_free = !all.iter().any(|stat| stat.pid == leader);
        let belongs = |stat: &&Stat| {
            direct.contains(&stat.pid)
                || match self.mark.status_of(stat.pid) {
                    MarkStatus::Marked => true,
                    MarkStatus::Unmarked => false,
                    MarkStatus::Hidden => {
                        pid_is_free && leader > 0 && (stat.session == leader || stat.pgrp == leader)
                    }
                }
        };
        let mut members: Vec<_> = all
            .iter()
            .filter(|stat| self.may_belong(stat))
            .filter(belongs)
            .map(ProcessId::from_stat)
            .collect();
        members.sort_by_key(|member| (member.pid != leader, member.start_ticks));
        members
    }

    /// Returns the members that the process table alone identifies while the main process lives.
    /// This is cheap enough to call every few seconds.
    pub fn direct_members(&self) -> Vec<Stat> {
        let all = procs::all();
        let direct = self.direct_pids(&all);
        all.into_iter().filter(|stat| direct.contains(&stat.pid) && self.may_belong(stat)).collect()
    }

    /// Excludes dead processes, init, Mainstay itself, and processes older than the main one.
    fn may_belong(&self, stat: &Stat) -> bool {
        let since = self.main.as_ref().map_or(0, |member| member.start_ticks);
        procs::is_alive(stat)
            && stat.pid > 1
            && stat.pid != std::process::id().cast_signed()
            && stat.starttime >= since
    }

    /// Returns the pids in the main process's session and group, with all their descendants. The
    /// set is empty if the main process is gone.
    fn direct_pids(&self, all: &[Stat]) -> BTreeSet<i32> {
        let Some(main) = self
            .main
            .as_ref()
            .filter(|main| all.iter().any(|stat| procs::is_same_process(stat, main)))
        else {
            return BTreeSet::new();
        };
        let mut direct: BTreeSet<i32> = all
            .iter()
            .filter(|stat| {
                stat.pid == main.pid || stat.session == main.pid || stat.pgrp == main.pid
            })
            .map(|stat| stat.pid)
            .collect();
        loop {
            let children: Vec<i32> = all
                .iter()
                .filter(|stat| direct.contains(&stat.ppid) && !direct.contains(&stat.pid))
                .map(|stat| stat.pid)
                .collect();
            if children.is_empty() {
                return direct;
            }
            direct.extend(children);
        }
    }

    /// Kills until no process is left. Processes may fork in the meantime, hence the loop.
    pub async fn end(&self, timeout: Duration) -> Result<()> {
        let mut wait =
            Wait::new(timeout, Duration::from_millis(2)).with_backoff(Duration::from_millis(100));
        loop {
            let family = self.clone();
            let members = blocking(move || {
                let members = family.members();
                members.iter().for_each(tracked_process::kill);
                Ok(members)
            })
            .await?;
            if members.is_empty() {
                return Ok(());
            }
            if !wait.tick().await {
                return Err(unkillable(&members));
            }
        }
    }
}

fn unkillable(members: &[ProcessId]) -> Error {
    let pids: Vec<String> = members.iter().take(8).map(|member| member.pid.to_string()).collect();
    Error::timed_out(format!(
        "process {} is still running after being killed; it is frozen or waits for a disk that does not answer; see /proc/{}/stack",
        pids.join(", "),
        pids[0]
    ))
}
