//! Reserves ports for servers that cannot listen on port 0 and report their port, or that restart
//! at the same address.

use std::net::{IpAddr, SocketAddr};
use tokio::net::TcpSocket;

/// Returns a port that the kernel assigns to no other socket until this process ends. The port
/// stays bound without listening: connections are refused, and a server that sets `SO_REUSEADDR`,
/// as all engines do, can listen on it.
pub fn reserve_port(address: impl Into<IpAddr>) -> u16 {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(SocketAddr::new(address.into(), 0)).unwrap();
    Box::leak(Box::new(socket)).local_addr().unwrap().port()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{Ipv4Addr, TcpListener, TcpStream};

    #[test]
    fn a_reserved_port_stays_bound_between_two_servers() {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, reserve_port(Ipv4Addr::LOCALHOST)));
        for _ in 0..2 {
            assert_eq!(
                TcpSocket::new_v4().unwrap().bind(address).unwrap_err().kind(),
                std::io::ErrorKind::AddrInUse
            );
            assert!(TcpStream::connect(address).is_err());
            let _server = TcpListener::bind(address).unwrap();
            TcpStream::connect(address).unwrap();
        }
    }
}
