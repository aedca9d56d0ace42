//! Allowed host names, and origins that changes can come from.
//!
//! Protection against DNS rebinding and CSRF: a foreign page could point its own domain to this
//! server and send requests from a visitor's browser. Requests for unknown host names are refused,
//! and so are changes requested by pages of another origin.

use axum::http::{HeaderMap, Method, Uri, header, uri::Authority};
use mainstay_model::{Error, ErrorCode, ErrorKind, Result};
use std::net::{IpAddr, SocketAddr};

#[derive(Debug, Default)]
pub struct Hosts {
    /// Listen address and `--public-url`, both with their port, in lower case.
    own: Vec<String>,
    /// The whole `--public-url`, without a trailing slash.
    public: Option<String>,
    /// Whether the server listens on all addresses. All IP addresses are allowed then, as they
    /// cannot be rebound like names.
    any_address: bool,
}

impl Hosts {
    pub fn new(public_url: Option<&str>, listen: Option<SocketAddr>) -> Self {
        let public = public_url
            .map(|url| authority_of(url).unwrap_or(url).trim_end_matches('/').to_ascii_lowercase());
        Hosts {
            own: public.into_iter().chain(listen.map(|a| a.to_string())).collect(),
            public: public_url.map(|url| url.trim_end_matches('/').to_string()),
            any_address: listen.is_some_and(|a| a.ip().is_unspecified()),
        }
    }

    /// Base URL of links: the public URL, otherwise the host of the request.
    pub fn base(&self, headers: &HeaderMap, secure: bool) -> String {
        let host = headers.get(header::HOST).and_then(|v| v.to_str().ok()).unwrap_or("localhost");
        let scheme = if secure { "https" } else { "http" };
        self.public.clone().unwrap_or_else(|| format!("{scheme}://{host}"))
    }

    /// Whether the request may come through a proxy, so that the peer address is not that of the
    /// client.
    pub fn may_be_forwarded(&self, headers: &HeaderMap) -> bool {
        self.public.is_some()
            || ["forwarded", "x-forwarded-for", "via"]
                .iter()
                .any(|name| headers.contains_key(*name))
    }

    /// Whether `named`, a host with an optional port, is an address of this server. Loopback is
    /// allowed with any port, as the port may be forwarded.
    fn is_ours(&self, named: &str) -> bool {
        if self.own.iter().any(|own| own.eq_ignore_ascii_case(named)) {
            return true;
        }
        let Some(authority) = named.parse::<Authority>().ok() else { return false };
        let host = authority.host();
        // Only a host and a port are allowed, without a user or trailing characters.
        let rest = named.strip_prefix(host).unwrap_or("?");
        if !(rest.is_empty()
            || rest.strip_prefix(':').is_some_and(|port| port.parse::<u16>().is_ok()))
        {
            return false;
        }
        let bare = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
        bare.eq_ignore_ascii_case("localhost")
            || bare
                .parse::<IpAddr>()
                .is_ok_and(|ip| ip.is_loopback() || self.any_address && !ip.is_unspecified())
    }

    /// An origin is allowed if it matches the host of the request or, behind a proxy, the public
    /// URL.
    fn is_own_origin(&self, origin: &str, host: &str) -> bool {
        let same = |authority: &str| {
            authority.eq_ignore_ascii_case(host)
                || self.own.iter().any(|own| own.eq_ignore_ascii_case(authority))
        };
        authority_of(origin).is_some_and(same)
    }

    /// Fails if the request names an unknown host, or if a page of another site requests a change.
    pub fn check(&self, method: &Method, uri: &Uri, headers: &HeaderMap) -> Result<()> {
        // A header that is not text becomes "?", which matches no host and no origin.
        let text = |name: &str| headers.get(name).map(|v| v.to_str().unwrap_or("?"));
        let absolute = uri.authority().map(Authority::as_str);
        let host = text(header::HOST.as_str()).or(absolute).unwrap_or_default();
        if !self.is_ours(host) || absolute.is_some_and(|a| !self.is_ours(a)) {
            let message = "this server does not accept the host name of the request; allow it with `up --public-url`";
            return Err(Error::new(ErrorKind::Invalid, ErrorCode::WrongHost, message));
        }
        // A WebSocket can change data, although its handshake is a GET.
        let is_safe_method = matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
            && !is_handshake(headers);
        let is_foreign_origin = text("origin").is_some_and(|o| !self.is_own_origin(o, host));
        let is_cross_site =
            text("sec-fetch-site").is_some_and(|s| s != "same-origin" && s != "none");
        if !is_safe_method && (is_foreign_origin || is_cross_site) {
            return Err(Error::forbidden(
                "changes requested by a page of another site are refused",
            )
            .with_code(ErrorCode::Csrf));
        }
        Ok(())
    }
}

/// Whether this is a WebSocket handshake. Browsers send cookies with it from any page and without a
/// CORS check.
pub fn is_handshake(headers: &HeaderMap) -> bool {
    headers.contains_key(header::UPGRADE) || headers.contains_key(header::SEC_WEBSOCKET_KEY)
}

/// Host and port of a URL. `null`, the origin of pages without one, has none.
fn authority_of(url: &str) -> Option<&str> {
    url.split_once("://").map(|(_, rest)| rest.split('/').next().unwrap_or(rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;

    fn check(
        hosts: &Hosts,
        method: Method,
        headers: &[(&'static str, &'static str)],
    ) -> Result<()> {
        let headers: HeaderMap = headers
            .iter()
            .map(|(k, v)| (k.parse().unwrap(), HeaderValue::from_static(v)))
            .collect();
        hosts.check(&method, &Uri::from_static("/api/v1/clusters"), &headers)
    }

    #[test]
    fn names_that_are_not_ours_are_refused() {
        let hosts =
            Hosts::new(Some("https://db.example:8443/"), Some("10.1.2.3:8420".parse().unwrap()));
        for ok in [
            "127.0.0.1:8420",
            "localhost",
            "LOCALHOST:1",
            "[::1]:8420",
            "DB.example:8443",
            "127.3.4.5",
            "10.1.2.3:8420",
        ] {
            assert!(hosts.is_ours(ok), "{ok}");
        }
        for bad in [
            "",
            "?",
            "evil.example",
            "127.0.0.1.evil.example",
            "db.example",
            "10.1.2.3",
            "10.0.0.1:8420",
            "localhost.evil.example",
            "localhost@evil.example",
            "evil@localhost",
            "[::1]evil",
            "0.0.0.0",
        ] {
            assert!(!hosts.is_ours(bad), "{bad}");
        }
    }

    #[test]
    fn an_absolute_address_counts_too() {
        let headers = HeaderMap::from_iter([(header::HOST, HeaderValue::from_static("localhost"))]);
        let e = Hosts::default().check(
            &Method::GET,
            &Uri::from_static("http://evil.example/api/docs"),
            &headers,
        );
        assert_eq!(e.unwrap_err().code, "wrong_host");
    }

    #[test]
    fn requests_of_other_sites_may_only_look() {
        let hosts = Hosts::new(Some("https://db.example"), None);
        let own = ("host", "127.0.0.1:8420");
        for is_foreign_origin in [
            "https://evil.example",
            "null",
            "http://127.0.0.1:9999",
            "http://127.0.0.1:8420.evil.example",
        ] {
            assert_eq!(
                check(&hosts, Method::POST, &[own, ("origin", is_foreign_origin)])
                    .unwrap_err()
                    .code,
                "csrf",
                "{is_foreign_origin}"
            );
            assert!(check(&hosts, Method::GET, &[own, ("origin", is_foreign_origin)]).is_ok());
        }
        for ours in ["http://127.0.0.1:8420", "https://db.example"] {
            assert!(check(&hosts, Method::DELETE, &[own, ("origin", ours)]).is_ok(), "{ours}");
        }
        assert_eq!(
            check(&hosts, Method::POST, &[own, ("sec-fetch-site", "same-site")]).unwrap_err().code,
            "csrf"
        );
        let upgrade = ("upgrade", "websocket");
        for is_foreign_origin in
            ["https://evil.example", "null", "http://127.0.0.1:9999", "http://localhost:8420"]
        {
            assert_eq!(
                check(&hosts, Method::GET, &[own, upgrade, ("origin", is_foreign_origin)])
                    .unwrap_err()
                    .code,
                "csrf",
                "{is_foreign_origin}"
            );
        }
        assert!(
            check(&hosts, Method::GET, &[own, upgrade, ("origin", "http://127.0.0.1:8420")])
                .is_ok()
        );
        assert_eq!(
            check(&hosts, Method::GET, &[own, upgrade, ("sec-fetch-site", "cross-site")])
                .unwrap_err()
                .code,
            "csrf"
        );
        assert!(check(&hosts, Method::POST, &[own, ("sec-fetch-site", "same-origin")]).is_ok());
    }
}
