//! Listens on addresses that are on no interface when Mainstay starts, such as that of a VPN after
//! a boot. The databases do not wait for them.

use rustix::net::sockopt;
use std::{
    io,
    net::{IpAddr, SocketAddr, UdpSocket},
};
use tokio::net::{TcpListener, TcpSocket};

const BACKLOG: u32 = 1024;

pub fn is_missing(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_err_and(|e| e.kind() == io::ErrorKind::AddrNotAvailable)
}

/// Listens on an address that the machine does not have yet. Connections arrive as soon as it does.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    if address.is_ipv4() {
        sockopt::set_ip_freebind(&socket, true)
    } else {
        sockopt::set_ipv6_freebind(&socket, true)
    }?;
    socket.bind(address)?;
    tracing::warn!(
        "{} is not an address of this machine now; Mainstay starts, and answers at {address} as soon as it is",
        address.ip()
    );
    socket.listen(BACKLOG)
}
