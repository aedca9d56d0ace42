//! Decides which addresses users may make this machine connect to.
//!
//! Private and loopback addresses are allowed, as only owners can enter them. Link-local addresses,
//! at which clouds hand out credentials, and Mainstay's own ports are not. A name is resolved once,
//! and the checked address is the one that is used: a second lookup could have another result.

use crate::proxy;
use mainstay_model::{Error, ErrorCode, Result, Secret, error::sanitize};
use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Addresses of clouds' metadata servers that are not link-local.
const METADATA_ADDRESSES: [IpAddr; 3] = [
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V4(Ipv4Addr::new(192, 0, 0, 192)),
];

/// How an HTTP request gets to its host.
pub enum EgressRoute {
    /// Connect without a proxy, to these resolved and checked addresses.
    Direct(Vec<SocketAddr>),
    /// Connect through the proxy with this URL.
    Proxy(&'static Secret),
}

/// Guards outgoing connections against SSRF: refuses link-local, cloud metadata and Mainstay's own
/// addresses.
#[derive(Debug, Clone, Default)]
pub struct EgressPolicy {
    own: Vec<SocketAddr>,
}

impl EgressPolicy {
    /// Creates a policy that also refuses `own`, the addresses that Mainstay itself listens on.
    pub fn new(own: Vec<SocketAddr>) -> Self {
        EgressPolicy { own }
    }

    /// Decides whether to connect directly or through a proxy. The host is checked in both cases.
    /// `field` names the input in errors.
    pub async fn route(
        &self,
        field: &str,
        scheme: &str,
        host: &str,
        port: u16,
    ) -> Result<EgressRoute> {
        route(scheme, proxy::for_host(scheme, host, port), self.resolve(field, host, port).await)
    }

    /// Resolves the host. Fails if any of its addresses is not allowed.
    pub async fn resolve(&self, field: &str, host: &str, port: u16) -> Result<Vec<SocketAddr>> {
        let found =
            tokio::time::timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host((host, port))).await;
        let unknown = |why: String| {
            Error::unavailable(
                ErrorCode::HostUnknown,
                format!("the address of {} was not found: {why}", sanitize(host)),
            )
        };
        let addresses: Vec<SocketAddr> = match found {
            Ok(Ok(addresses)) => addresses.collect(),
            Ok(Err(e)) => return Err(unknown(e.to_string())),
            Err(_) => {
                return Err(unknown(format!("no answer within {} s", RESOLVE_TIMEOUT.as_secs())));
            }
        };
        if addresses.is_empty() {
            return Err(unknown("the name has no address".into()));
        }
        addresses.iter().try_for_each(|a| self.check_address(field, *a))?;
        Ok(addresses)
    }

    /// Fails if connections to the address are not allowed. The rule is the same for storages,
    /// notifiers, migrations and providers.
    pub fn check_address(&self, field: &str, address: SocketAddr) -> Result<()> {
        let ip = unmap_ipv4(address.ip());
        let why = if is_link_local(ip) || METADATA_ADDRESSES.contains(&ip) {
            "this is a link-local or metadata address"
        } else if ip.is_unspecified() || ip.is_multicast() || ip == IpAddr::V4(Ipv4Addr::BROADCAST)
        {
            "this is not the address of a single machine"
        } else if self.own.iter().any(|own| is_own(*own, ip, address.port())) {
            "Mainstay itself listens on this address"
        } else {
            return Ok(());
        };
        let message = format!(
            "connections to {} are not allowed: {why}; use another address",
            SocketAddr::new(ip, address.port())
        );
        Err(Error::invalid(field, message).with_code(ErrorCode::AddressBlocked))
    }
}

/// Chooses the route, given `resolved`, the result of resolving and checking the host. Behind a
/// proxy, external names often do not resolve locally. They are allowed only with TLS, which no
/// metadata server speaks.
fn route(
    scheme: &str,
    proxy: Option<&'static Secret>,
    resolved: Result<Vec<SocketAddr>>,
) -> Result<EgressRoute> {
    match (proxy, resolved) {
        (None, resolved) => resolved.map(EgressRoute::Direct),
        (Some(_), Err(e)) if e.code != ErrorCode::HostUnknown => Err(e),
        (Some(_), Err(e)) if scheme != "https" => {
            Err(e.context("a name that only the proxy knows needs https"))
        }
        (Some(proxy), _) => Ok(EgressRoute::Proxy(proxy)),
    }
}

/// Returns the host and the port of an `http` or `https` URL, which must have no login, query or
/// fragment. `field` names the input in errors.
pub fn host_and_port(field: &str, url: &str) -> Result<(String, u16)> {
    let read = || {
        let (rest, usual) = url
            .strip_prefix("http://")
            .map(|rest| (rest, 80))
            .or_else(|| Some((url.strip_prefix("https://")?, 443)))?;
        let authority =
            rest.split('/').next().filter(|_| !rest.contains(['@', '?', '#', '\\', ' ']))?;
        let (host, port) = match authority.rsplit_once(':').filter(|(_, port)| !port.contains(']'))
        {
            Some((host, port)) => (host, port.parse().ok().filter(|port| *port != 0)?),
            None => (authority, usual),
        };
        Some((host.trim_matches(['[', ']']).to_string(), port)).filter(|(host, _)| !host.is_empty())
    };
    read().ok_or_else(|| {
        Error::invalid(field, "must be a URL such as http://host:port, without user and password")
    })
}

/// Converts an IPv4-mapped or NAT64 address to its IPv4 address.
fn unmap_ipv4(ip: IpAddr) -> IpAddr {
    let IpAddr::V6(v6) = ip else { return ip };
    let s = v6.segments();
    match s[..6] {
        // The well-known NAT64 prefix, `64:ff9b::/96`.
        [0x64, 0xff9b, 0, 0, 0, 0] => {
            Ipv4Addr::from(u32::from(s[6]) << 16 | u32::from(s[7])).into()
        }
        _ => ip.to_canonical(),
    }
}

fn is_link_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(v4) => v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    }
}

fn is_own(own: SocketAddr, ip: IpAddr, port: u16) -> bool {
    own.port() == port && (own.ip() == ip || own.ip().is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_one_host() {
        let read =
            |url| host_and_port("url", url).ok().map(|(host, port)| format!("{host} {port}"));
        for (url, found) in [
            ("http://a:9600/", "a 9600"),
            ("https://a.b/x:1", "a.b 443"),
            ("http://[::1]", "::1 80"),
            ("http://[::1]:2", "::1 2"),
        ] {
            assert_eq!(read(url).as_deref(), Some(found));
        }
        for url in [
            "a:9600",
            "ftp://a",
            "http://",
            "http://u:p@a",
            "http://a:0",
            "http://a:x",
            "http://a#@b",
            "http://a\\@b",
        ] {
            assert_eq!(read(url), None, "{url}");
        }
    }

    fn judged(text: &str) -> Result<()> {
        let own = vec!["127.0.0.1:8420".parse().unwrap(), "127.70.1.2:5432".parse().unwrap()];
        EgressPolicy::new(own).check_address("url", text.parse().unwrap())
    }

    #[test]
    fn metadata_and_own_ports_are_refused_however_they_are_written() {
        for bad in [
            "169.254.169.254:80",
            "169.254.0.1:443",
            "[fe80::1]:80",
            "[fd00:ec2::254]:80",
            "[::ffff:169.254.169.254]:80",
            "[64:ff9b::a9fe:a9fe]:80",
            "100.100.100.200:80",
            "[64:ff9b::6464:64c8]:80",
            "192.0.0.192:80",
            "[::ffff:192.0.0.192]:80",
            "0.0.0.0:25",
            "[::]:25",
            "[::ffff:0.0.0.0]:25",
            "224.0.0.1:80",
            "255.255.255.255:80",
            "127.0.0.1:8420",
            "[::ffff:127.0.0.1]:8420",
            "127.70.1.2:5432",
        ] {
            let e = judged(bad).expect_err(bad);
            assert_eq!(
                (e.code.as_str(), e.field.as_deref()),
                ("address_blocked", Some("url")),
                "{bad}"
            );
        }
    }

    #[test]
    fn private_and_loopback_ones_are_fine() {
        for good in [
            "127.0.0.1:25",
            "10.0.0.1:8420",
            "192.168.1.1:443",
            "[::1]:25",
            "[fd00::1]:25",
            "93.184.216.34:443",
            "127.70.1.2:25",
        ] {
            assert_eq!(judged(good), Ok(()), "{good}");
        }
    }

    #[test]
    fn a_proxy_is_no_way_around_the_rules() {
        let proxy = Some(&*Box::leak(Box::new(Secret::new("http://proxy:3128"))));
        let unknown = || Err(Error::unavailable(ErrorCode::HostUnknown, "no address"));
        for scheme in ["http", "https"] {
            assert!(
                route(scheme, proxy, judged("169.254.169.254:80").map(|()| vec![]))
                    .is_err_and(|e| e.code == "address_blocked")
            );
            assert!(matches!(route(scheme, proxy, Ok(vec![])), Ok(EgressRoute::Proxy(_))));
        }
        assert!(route("https", proxy, unknown()).is_ok());
        assert!(route("http", proxy, unknown()).is_err());
        assert!(route("https", None, unknown()).is_err());
    }

    #[tokio::test]
    async fn what_a_name_means_is_judged() {
        let outgoing = EgressPolicy::new(vec!["127.0.0.1:8420".parse().unwrap()]);
        let e = outgoing.resolve("url", "localhost", 8420).await.expect_err("localhost is here");
        assert_eq!(e.code, "address_blocked");
        assert!(outgoing.resolve("url", "localhost", 25).await.is_ok_and(|a| !a.is_empty()));
        assert!(
            outgoing
                .resolve("url", "no-such-host.invalid", 25)
                .await
                .is_err_and(|e| e.is_transient())
        );
    }
}
