//! The identity of this installation: its ID and its block of loopback addresses.

use crate::host::files::{read_json, write_json};
use mainstay_model::{Error, ErrorCode, Result};
use serde::{Deserialize, Serialize};
use std::{
    net::{Ipv4Addr, TcpListener},
    path::Path,
};

/// Created once and never changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Installation {
    /// Distinguishes this data directory's nodes from all others.
    pub id: String,
    /// The first block `127.A.B.0/24` for nodes and endpoints, with A from 64 to 127.
    pub block: Ipv4Addr,
}

impl Installation {
    pub fn open(file: &Path) -> Result<Installation> {
        if let Some(kept) = read_json(file)? {
            return Ok(kept);
        }
        let drawn =
            Installation { id: hex::encode(rand::random::<[u8; 16]>()), block: draw_block()? };
        write_json(file, &drawn)?;
        Ok(drawn)
    }
}

/// A random block that is not in use.
fn draw_block() -> Result<Ipv4Addr> {
    let taken = listening_blocks();
    for _ in 0..1_000 {
        let a = rand::random_range(64..=127);
        let b = rand::random_range(0..=255);
        let free =
            !taken.contains(&(a, b)) && TcpListener::bind((Ipv4Addr::new(127, a, b, 1), 0)).is_ok();
        if free {
            return Ok(Ipv4Addr::new(127, a, b, 0));
        }
    }
    Err(Error::failed(
        ErrorCode::NoLoopbackBlock,
        "no free loopback address block from 127.64.0.0 to 127.127.255.0 was found on this host",
    ))
}

/// Blocks below 127/8 with listening sockets, from the kernel's table.
fn listening_blocks() -> Vec<(u8, u8)> {
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap_or_default();
    let local = |line: &str| {
        u32::from_str_radix(line.split_whitespace().nth(1)?.split(':').next()?, 16).ok()
    };
    let address = |n: u32| Ipv4Addr::from(n.to_ne_bytes());
    table
        .lines()
        .filter_map(local)
        .map(address)
        .filter(Ipv4Addr::is_loopback)
        .map(|a| (a.octets()[1], a.octets()[2]))
        .collect()
}
