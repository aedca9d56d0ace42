//! The HTTP proxies of this process, for buckets, providers and webhooks. The binary reads them
//! from its environment.

use ipnet::IpNet;
use mainstay_model::{Error, ErrorCode, Secret};
use std::{net::IpAddr, sync::OnceLock};

static PROXIES: OnceLock<Proxies> = OnceLock::new();

/// The proxy configuration. The URLs may contain passwords.
pub struct Proxies {
    http: Option<Secret>,
    https: Option<Secret>,
    /// The entries of `no_proxy` in lower case: `*`, a domain with its subdomains, an address or a
    /// network. An entry that ends in `:port` applies only to that port.
    exceptions: Vec<String>,
}

impl Proxies {
    /// Reads `http_proxy`, `https_proxy` and `no_proxy`, or the same names in upper case.
    pub fn from_env(variable: impl Fn(&str) -> Option<String>) -> Self {
        let value = |name: &str| {
            [name.to_owned(), name.to_uppercase()]
                .iter()
                .filter_map(|n| variable(n))
                .find(|v| !v.trim().is_empty())
        };
        let url = |name| {
            value(name).map(|url| {
                Secret::new(format!(
                    "{}{}",
                    if url.contains("://") { "" } else { "http://" },
                    url.trim()
                ))
            })
        };
        let exceptions = value("no_proxy").unwrap_or_default().to_lowercase();
        let exceptions = exceptions
            .split([',', ' '])
            .filter(|entry| !entry.is_empty())
            .map(String::from)
            .collect();
        Proxies { http: url("http_proxy"), https: url("https_proxy"), exceptions }
    }

    /// Makes these the proxies of the process. Only the first call has an effect.
    pub fn install(self) {
        let _ = PROXIES.set(self);
    }

    /// Returns the proxy for this scheme. `None` if there is none, if the host is local, or if
    /// `no_proxy` lists it.
    fn choose(&self, scheme: &str, host: &str, port: u16) -> Option<&Secret> {
        let host = host.trim_matches(['[', ']']).trim_end_matches('.').to_lowercase();
        let address = host.parse::<IpAddr>().ok().map(|address| address.to_canonical());
        let is_excepted = |entry: &String| {
            let entry =
                entry.strip_suffix(&format!(":{port}")).unwrap_or(entry).trim_matches(['[', ']']);
            let domain = entry.trim_start_matches(['*', '.']);
            let is_in_range = address
                .zip(entry.parse::<IpNet>().ok())
                .is_some_and(|(address, range)| range.contains(&address));
            entry == "*"
                || host == domain
                || is_in_range
                || address.is_none() && host.ends_with(&format!(".{domain}"))
        };
        // Through a proxy, loopback would mean the proxy's own machine.
        let is_local = host == "localhost"
            || host.ends_with(".localhost")
            || address.is_some_and(|address| address.is_loopback());
        if is_local || self.exceptions.iter().any(is_excepted) {
            return None;
        }
        if scheme == "https" { self.https.as_ref() } else { self.http.as_ref() }
    }
}

/// The URL of the proxy for requests to this host; `None` if they go there directly.
pub fn for_host(scheme: &str, host: &str, port: u16) -> Option<&'static Secret> {
    PROXIES.get()?.choose(scheme, host, port)
}

/// The error for an invalid proxy URL. It does not quote the URL, which may contain a password.
pub fn invalid_url_error(scheme: &str) -> Error {
    Error::failed(
        ErrorCode::ProxyInvalid,
        format!("{scheme}_proxy of Mainstay's process must be a URL such as http://host:port"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceptions_and_loopback_are_reached_directly() {
        let proxies = Proxies::from_env(|name| match name {
            "https_proxy" => Some(" ".into()),
            "HTTPS_PROXY" => Some("proxy:3128".into()),
            "no_proxy" => Some(".Corp.example, 10.0.0.0/8,minio:9000,[fd00::1],*.lan".into()),
            _ => None,
        });
        let proxy = |host| proxies.choose("https", host, 9000).map(Secret::reveal);
        for direct in [
            "corp.example",
            "s3.corp.example",
            "10.1.2.3",
            "minio",
            "[fd00::1]",
            "nas.lan",
            "localhost",
            "127.0.0.1",
            "[::1]",
        ] {
            assert_eq!(proxy(direct), None, "{direct}");
        }
        for far in ["s3.example.com", "notcorp.example", "192.0.2.7", "minio.example.com"] {
            assert_eq!(proxy(far), Some("http://proxy:3128"), "{far}");
        }
        assert!(proxies.choose("https", "minio", 443).is_some());
        assert!(proxies.choose("http", "s3.example.com", 80).is_none());
    }
}
