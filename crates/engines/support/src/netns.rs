//! Reaches isolated servers that cannot listen on a Unix socket. Under root they run in their own
//! network namespace, which the agent enters.

use crate::host_files;
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
};
use mainstay_model::{Error, ErrorCode};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use sha2::{Digest, Sha256};
use std::{net::IpAddr, os::fd::AsFd, path::Path};

/// Returns the address that the node listens on. An isolated instance, a temporary server that
/// clients cannot reach, gets one that no cluster uses, because it may share the network with the
/// node's regular server.
pub fn address(node: &Node) -> IpAddr {
    // An isolated instance's address is derived from its data directory. It is in the loopback
    // range from 127.200.0.1 to 127.249.255.250.
    let sum = Sha256::digest(node.paths.data.as_os_str().as_encoded_bytes());
    if node.exposure == Exposure::Served {
        node.plan.address
    } else {
        [127, 200 + sum[0] % 50, sum[1], 1 + sum[2] % 250].into()
    }
}

/// Returns the PID of the node's isolated instance, whose working directory is `paths.run`.
pub async fn process(node: &Node) -> Result<u32> {
    let prefix = format!("{}.", node.plan.id);
    let mut instances = node
        .runtime
        .list()
        .await?
        .into_iter()
        .filter(|instance| instance.id.0.starts_with(&prefix));
    let found = instances
        .find_map(|instance| instance.pid.filter(|pid| has_working_dir(*pid, &node.paths.run)));
    found.map(i32::unsigned_abs).ok_or_else(|| {
        Error::unavailable(
            ErrorCode::NoServer,
            format!("{} does not accept connections", node.plan.name),
        )
    })
}

/// Whether the process has `dir` as its working directory. Only root can read that of a program
/// with capabilities, so the fallback is the command line, which names a file in `dir`.
#[allow(clippy::disallowed_methods, reason = "only names are compared")]
fn has_working_dir(pid: i32, dir: &Path) -> bool {
    match std::fs::read_link(format!("/proc/{pid}/cwd")) {
        Ok(cwd) => dir.canonicalize().is_ok_and(|dir| dir == cwd),
        Err(_) => host_files::read(format!("/proc/{pid}/cmdline")).is_ok_and(|command_line| {
            let is_in_dir = |file: &str| Path::new(file).parent() == Some(dir);
            String::from_utf8_lossy(&command_line)
                .split('\0')
                .any(|word| word.find('/').is_some_and(|start| is_in_dir(&word[start..])))
        }),
    }
}

/// Runs `work` in the network namespace of the process. It uses a new thread, because a thread
/// cannot return to its former namespace.
pub async fn in_network_of<T: Send + 'static>(
    pid: u32,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        if let Ok(network) = host_files::open(format!("/proc/{pid}/ns/net")) {
            // An agent that may not enter a namespace could not have created one either.
            let _ = move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network));
        }
        let _ = sender.send(work());
    });
    receiver.await.map_err(Error::internal)?
}
