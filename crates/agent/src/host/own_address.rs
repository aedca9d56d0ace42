//! Checks whether this machine has its host's address. A machine that lacks the address may be a
//! clone, so it must not act as that host.

use crate::{agent::Agent, lead::state::Setup};
use mainstay_rpc::Dialer;
use std::{
    io::{self, ErrorKind},
    net::{IpAddr, UdpSocket},
    sync::Arc,
};

/// Whether this machine lacks the address. The check sends no packet. It also connects the socket,
/// as the bind always succeeds with `ip_nonlocal_bind`, which keepalived often needs.
pub fn lacks_address(address: IpAddr) -> bool {
    let connected =
        UdpSocket::bind((address, 0)).and_then(|socket| socket.connect(socket.local_addr()?));
    connected.is_err_and(|e| {
        matches!(
            e.kind(),
            ErrorKind::AddrNotAvailable | ErrorKind::NetworkUnreachable | ErrorKind::InvalidInput
        )
    })
}

impl Setup {
    /// Returns the address at which this host listens for other hosts.
    pub fn own_address(&self) -> Option<IpAddr> {
        self.coordination.listen.or(self.coordination.hosts.get(self.own.as_ref()?).copied())
    }
}

impl Agent {
    /// Returns this host's address if this machine lacks it.
    pub(crate) fn missing_address(&self) -> Option<IpAddr> {
        let address = self.failover.setup.lock().own_address();
        address.filter(|address| lacks_address(*address))
    }

    /// Wraps `dial` so that it fails while this machine must not act as its host. Failover then
    /// treats the machine as cut off.
    pub(crate) fn guard_dialer(&self, dial: Dialer) -> Dialer {
        let address = self.failover.setup.lock().own_address();
        let is_retired = self.claims.is_retired();
        Arc::new(move || match is_retired || address.is_some_and(lacks_address) {
            true => Box::pin(std::future::ready(Err(io::Error::other(
                "this machine does not act as its host",
            )))),
            false => dial(),
        })
    }
}
