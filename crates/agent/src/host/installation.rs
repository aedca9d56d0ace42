//! The identity of this installation: its ID and its block of loopback addresses.

use crate::host::files::{read_json, write_json};
use mainstay_model::{Error, ErrorCode, Result};
use serde::{Deserialize, Serialize};
use std::{
    net::{Ipv4Addr, TcpListener},
    path::Path,
};

/// The identity of this data directory. It is created once and never changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Installation {
    /// Distinguishes this data directory's nodes from all others.
    pub id: String,
    /// The first block `127.A.B.0/24` for nodes and endpoints, with A from 64 to 127.
    pub block: Ipv4Addr,
}

impl Installation {
    pub fn open(file: &Path) -> Result<Installation> {
        if let Some(saved) = read_json(file)? {
            return Ok(saved);
        }
        let created =
            Installation { id: hex::encode(rand::random::<[u8; 16]>()), block: pick_free_block()? };
        write_json(file, &created)?;
        Ok(created)
    }
}

/// Picks a random block that is not in use.
fn pick_free_block() -> Result<Ipv4Addr> {
    let taken = listening_blocks();
    for _ in 0..1_000 {
        let second_octet = rand::random_range(64..=127);
        let third_octet = rand::random_range(0..=255);
        let is_free = !taken.contains(&(second_octet, third_octet))
            && TcpListener::bind((Ipv4Addr::new(127, second_octet, third_octet, 1), 0)).is_ok();
        if is_free {
            return Ok(Ipv4Addr::new(127, second_octet, third_octet, 0));
        }
    }
    Err(Error::failed(
        ErrorCode::NoLoopbackBlock,
        "no free loopback address block from 127.64.0.0 to 127.127.255.0 was found on this host",
    ))
}

/// Returns the second and third octet of each loopback address with a socket, from the kernel's
/// table.
fn listening_blocks() -> Vec<(u8, u8)> {
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap_or_default();
    // The second column is `ADDRESS:PORT` in hexadecimal, with the address in the machine's byte
    // order.
    let local_address = |line: &str| {
        u32::from_str_radix(line.split_whitespace().nth(1)?.split(':').next()?, 16).ok()
    };
    let address = |n: u32| Ipv4Addr::from(n.to_ne_bytes());
    table
        .lines()
        .filter_map(local_address)
        .map(address)
        .filter(Ipv4Addr::is_loopback)
        .map(|ip| (ip.octets()[1], ip.octets()[2]))
        .collect()
}
