//! Freezes the processes of a primary whose gate has closed. This is needed because a local client
//! can bypass the gate at the node's own address, and the agent that would stop the node may hang.
//! A node whose lease is renewed after all continues without a crash.
//!
//! A *gate* lets connections to a primary through until its lease ends: see `transport::gates`.

use procfs::{
    net::TcpState,
    process::{FDTarget, Process, Stat, all_processes},
};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

/// Start times by PID, so that a PID that was reused gets no signal.
pub(crate) type Processes = BTreeMap<i32, u64>;

/// The processes that listen on each address. This reads the open files of all processes, which is
/// slow on a busy machine.
pub(crate) fn listeners(addresses: &BTreeSet<SocketAddr>) -> BTreeMap<SocketAddr, Processes> {
    let sockets = procfs::net::tcp().into_iter().chain(procfs::net::tcp6()).flatten();
    let sockets = sockets.filter(|socket| {
        socket.state == TcpState::Listen && addresses.contains(&socket.local_address)
    });
    let by_inode: BTreeMap<u64, SocketAddr> =
        sockets.map(|socket| (socket.inode, socket.local_address)).collect();
    let mut found: BTreeMap<_, _> =
        addresses.iter().map(|address| (*address, Processes::new())).collect();
    // The search is skipped if nothing listens on these addresses.
    for (process, stat) in other_processes().take_while(|_| !by_inode.is_empty()) {
        for fd in process.fd().into_iter().flatten().flatten() {
            if let FDTarget::Socket(inode) = fd.target
                && let Some(address) = by_inode.get(&inode)
            {
                found.entry(*address).or_default().insert(stat.pid, stat.starttime);
            }
        }
    }
    found
}

/// Sends the signal to these processes, then to their descendants, and returns all of them.
pub(crate) fn signal_trees(mut generation: Processes, signal: Signal) -> Processes {
    let mut all = Processes::new();
    while !generation.is_empty() {
        signal_each(&generation, signal);
        all.extend(&generation);
        // Children are listed after the signal, so that no new fork is missed.
        generation = other_processes()
            .filter(|(_, stat)| generation.contains_key(&stat.ppid))
            .map(|(_, stat)| (stat.pid, stat.starttime))
            .collect();
    }
    all
}

/// Sends the signal to each process that still exists.
pub(crate) fn signal_each(processes: &Processes, signal: Signal) {
    let alive = processes.iter().filter(|(pid, started)| {
        Process::new(**pid).and_then(|p| p.stat()).is_ok_and(|s| s.starttime == **started)
    });
    alive.filter_map(|(pid, _)| Pid::from_raw(*pid)).for_each(|pid| _ = kill_process(pid, signal));
}

/// Lists all processes except this one, which listens on the addresses of nodes on other hosts.
fn other_processes() -> impl Iterator<Item = (Process, Stat)> {
    let processes = all_processes()
        .into_iter()
        .flatten()
        .flatten()
        .filter(|process| process.pid.cast_unsigned() != std::process::id());
    processes.filter_map(|process| process.stat().ok().map(|stat| (process, stat)))
}
