//! Finds the process that listens on an address, for example to explain "address already in use".

use procfs::{
    net::TcpState,
    process::{FDTarget, Stat},
};
use std::net::{IpAddr, SocketAddr};

/// The process that listens on `addr`, or on its port on the wildcard address, as pid and name.
/// `None` if there is none, or if it belongs to another user and we are not root.
pub fn holder_of(addr: SocketAddr) -> Option<(u32, String)> {
    let stat = find_listener(|at| clashes(at, addr))?;
    Some((u32::try_from(stat.pid).ok()?, stat.comm))
}

/// The process that listens on exactly `addr`, unless it is `expected` or a child of it.
pub fn unexpected_listener_at(addr: SocketAddr, expected: Option<i32>) -> Option<(i32, String)> {
    let stat = find_listener(|at| at == addr)?;
    let is_expected = expected == Some(stat.pid) || expected == Some(stat.ppid);
    (!is_expected).then_some((stat.pid, stat.comm))
}

fn find_listener(is_wanted: impl Fn(SocketAddr) -> bool) -> Option<Stat> {
    let mut sockets = procfs::net::tcp().into_iter().chain(procfs::net::tcp6()).flatten();
    let inode = sockets.find(|s| s.state == TcpState::Listen && is_wanted(s.local_address))?.inode;
    procfs::process::all_processes().ok()?.flatten().find_map(|process| {
        let mut descriptors = process.fd().ok()?.flatten();
        let has_socket = descriptors.any(|d| matches!(d.target, FDTarget::Socket(i) if i == inode));
        if has_socket { process.stat().ok() } else { None }
    })
}

/// Whether two listeners conflict: they have the same port, and the same address or a wildcard. The
/// IPv6 wildcard covers IPv4 too.
fn clashes(a: SocketAddr, b: SocketAddr) -> bool {
    let a_ip = a.ip().to_canonical();
    let b_ip = b.ip().to_canonical();
    let covers =
        |wide: IpAddr, other: IpAddr| wide.is_unspecified() && (wide.is_ipv6() || other.is_ipv4());
    a.port() == b.port() && (a_ip == b_ip || covers(a_ip, b_ip) || covers(b_ip, a_ip))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn names_this_process_and_nobody_for_a_free_port() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let (pid, name) = holder_of(addr).expect("somebody listens");
        assert_eq!(pid, std::process::id());
        assert!(!name.is_empty());
        let me = pid.cast_signed();
        assert_eq!(
            (
                unexpected_listener_at(addr, Some(me)),
                unexpected_listener_at(addr, Some(-1)).map(|(pid, _)| pid)
            ),
            (None, Some(me))
        );
        drop(listener);
        assert_eq!(holder_of(addr), None);
    }

    #[test]
    fn a_wildcard_listener_is_found_too() {
        let listener = TcpListener::bind("[::]:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        for host in ["127.0.0.1", "::1"] {
            assert_eq!(
                holder_of(SocketAddr::new(host.parse().unwrap(), port)).unwrap().0,
                std::process::id()
            );
        }
    }

    #[test]
    fn addresses_clash_where_binding_would_fail() {
        for (a, b, expected) in [
            ("127.0.0.1:5", "127.0.0.1:5", true),
            ("127.0.0.1:5", "127.0.0.1:6", false),
            ("127.0.0.1:5", "127.0.0.2:5", false),
            ("0.0.0.0:5", "127.0.0.2:5", true),
            ("[::]:5", "127.0.0.2:5", true),
            ("0.0.0.0:5", "[::1]:5", false),
            ("[::ffff:127.0.0.1]:5", "127.0.0.1:5", true),
        ] {
            assert_eq!(clashes(a.parse().unwrap(), b.parse().unwrap()), expected, "{a} {b}");
        }
    }
}
