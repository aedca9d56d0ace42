//! Isolated servers that cannot listen on a Unix socket. As root they have a network of their own,
//! which the agent enters.

use crate::host_files;
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
};
use mainstay_model::{Error, ErrorCode};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use sha2::{Digest, Sha256};
use std::{net::IpAddr, os::fd::AsFd, path::Path};

/// The node's own address. An isolated instance has one that no cluster gets, as it may share the
/// network with the node.
pub fn address(node: &Node) -> IpAddr {
    let sum = Sha256::digest(node.paths.data.as_os_str().as_encoded_bytes());
    if node.exposure == Exposure::Served {
        node.plan.address
    } else {
        [127, 200 + sum[0] % 50, sum[1], 1 + sum[2] % 250].into()
    }
}

/// The process of the isolated instance, which works in `paths.run`.
pub async fn process(node: &Node) -> Result<u32> {
    let prefix = format!("{}.", node.plan.id);
    let mut all = node
        .runtime
        .list()
        .await?
        .into_iter()
        .filter(|instance| instance.id.0.starts_with(&prefix));
    let found = all.find_map(|instance| instance.pid.filter(|pid| works_in(*pid, &node.paths.run)));
    found.map(i32::unsigned_abs).ok_or_else(|| {
        Error::unavailable(
            ErrorCode::NoServer,
            format!("{} does not accept connections", node.plan.name),
        )
    })
}

/// Only root sees the directory of a program that has capabilities. Everybody sees its arguments,
/// which name a file there.
#[allow(clippy::disallowed_methods, reason = "only names are compared")]
fn works_in(pid: i32, dir: &Path) -> bool {
    match std::fs::read_link(format!("/proc/{pid}/cwd")) {
        Ok(at) => dir.canonicalize().is_ok_and(|dir| dir == at),
        Err(_) => host_files::read(format!("/proc/{pid}/cmdline")).is_ok_and(|all| {
            let is_there = |file: &str| Path::new(file).parent() == Some(dir);
            String::from_utf8_lossy(&all)
                .split('\0')
                .any(|word| word.find('/').is_some_and(|at| is_there(&word[at..])))
        }),
    }
}

/// On a thread of its own, as that cannot come back.
pub async fn in_network_of<T: Send + 'static>(
    pid: u32,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let (tell, told) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        if let Ok(network) = host_files::open(format!("/proc/{pid}/ns/net")) {
            // Who may not enter a network could not have made one.
            let _ = move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network));
        }
        let _ = tell.send(work());
    });
    told.await.map_err(Error::internal)?
}
