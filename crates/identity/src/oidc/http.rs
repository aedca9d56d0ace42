//! Requests to the identity provider: with TLS, without redirects, and with limits on time and
//! size.

use mainstay_drivers::{
    egress::{EgressPolicy, EgressRoute},
    proxy,
};
use mainstay_model::{Error, ErrorCode, Result, error::sanitize};
use openidconnect::{AsyncHttpClient, HttpRequest, HttpResponse};
use parking_lot::Mutex;
use reqwest::{Certificate, Client, Proxy, Request, Url, redirect::Policy};
use std::{collections::HashMap, net::IpAddr, pin::Pin, time::Duration};

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_REPLY_BYTES: usize = 1 << 20;

pub(super) struct ProviderHttp {
    egress: EgressPolicy,
    certificates: Vec<Certificate>,
    /// One client for each origin. It connects only to the addresses that were checked for that
    /// origin.
    clients: Mutex<HashMap<String, Client>>,
}

impl ProviderHttp {
    pub fn new(egress: EgressPolicy, ca: Option<&str>) -> Result<Self> {
        let certificates = match ca.map(|pem| Certificate::from_pem_bundle(pem.as_bytes())) {
            None => vec![],
            Some(Ok(all)) if !all.is_empty() => all,
            Some(_) => return Err(Error::invalid("ca", "this is not a PEM certificate")),
        };
        Ok(ProviderHttp { egress, certificates, clients: Mutex::default() })
    }

    /// Sends the request. A 5xx status counts as a provider that is down; the caller handles every
    /// other status.
    pub async fn send(&self, request: HttpRequest) -> Result<HttpResponse> {
        let request = Request::try_from(request).map_err(|e| Error::internal(e.without_url()))?;
        let origin = request.url().origin().ascii_serialization();
        let url = request.url().clone();
        let client = self.client(&url, &origin).await?;
        let mut reply = client.execute(request).await.map_err(|e| request_error(&origin, &e))?;
        if reply.status().is_server_error() {
            return Err(unreachable_error(
                &origin,
                &format!("it answers with HTTP status {}", reply.status().as_u16()),
            ));
        }
        let mut response = HttpResponse::new(Vec::new());
        *response.status_mut() = reply.status();
        *response.headers_mut() = reply.headers().clone();
        while let Some(chunk) = reply.chunk().await.map_err(|e| request_error(&origin, &e))? {
            if response.body().len() + chunk.len() > MAX_REPLY_BYTES {
                return Err(unexpected_reply(&format!(
                    "it is larger than {MAX_REPLY_BYTES} bytes"
                )));
            }
            response.body_mut().extend_from_slice(&chunk);
        }
        Ok(response)
    }

    async fn client(&self, url: &Url, origin: &str) -> Result<Client> {
        require_tls(url)?;
        let known = self.clients.lock().get(origin).cloned();
        if let Some(client) = known {
            return Ok(client);
        }
        let port = url.port_or_known_default().unwrap_or_default();
        let route = self.egress.route("issuer", url.scheme(), host(url), port).await.map_err(
            |e| match e.code {
                ErrorCode::HostUnknown => unreachable_error(origin, &e.message),
                _ => e,
            },
        )?;
        let client = self.build_client(url, route)?;
        self.clients.lock().insert(origin.to_string(), client.clone());
        Ok(client)
    }

    fn build_client(&self, url: &Url, route: EgressRoute) -> Result<Client> {
        let agent = concat!("Mainstay/", env!("CARGO_PKG_VERSION"));
        let builder = Client::builder()
            .redirect(Policy::none())
            .no_proxy()
            .timeout(TIMEOUT)
            .user_agent(agent);
        let builder = match route {
            EgressRoute::Direct(addresses) => builder.resolve_to_addrs(host(url), &addresses),
            EgressRoute::Proxy(proxy_url) => builder.proxy(
                Proxy::all(proxy_url.reveal())
                    .map_err(|_| proxy::invalid_url_error(url.scheme()))?,
            ),
        };
        let builder = match url.scheme() {
            "https" => mainstay_https::trust(builder, self.certificates.iter().cloned()),
            _ => builder.tls_certs_only(Vec::<Certificate>::new()),
        };
        builder.build().map_err(|e| Error::internal(e.without_url()))
    }
}

impl<'c> AsyncHttpClient<'c> for ProviderHttp {
    type Error = Error;
    type Future = Pin<Box<dyn Future<Output = Result<HttpResponse>> + Send + 'c>>;

    fn call(&'c self, request: HttpRequest) -> Self::Future {
        Box::pin(self.send(request))
    }
}

/// Returns the host, without the brackets of an IPv6 address.
fn host(url: &Url) -> &str {
    url.host_str().unwrap_or_default().trim_matches(['[', ']'])
}

/// Refuses plain HTTP, except to a provider on this machine.
pub(super) fn require_tls(url: &Url) -> Result<()> {
    let is_loopback =
        host(url) == "localhost" || host(url).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    if url.scheme() == "https" || (url.scheme() == "http" && is_loopback) {
        return Ok(());
    }
    Err(Error::invalid(
        "issuer",
        format!(
            "the identity provider must use https, but has the address {}",
            sanitize(url.as_str())
        ),
    ))
}

fn unreachable_error(origin: &str, reason: &str) -> Error {
    let message = format!(
        "the identity provider at {origin} cannot be reached: {reason}; try again later, or tell an administrator"
    );
    Error::unavailable(ErrorCode::SsoUnreachable, message)
}

fn request_error(origin: &str, e: &reqwest::Error) -> Error {
    if e.is_timeout() {
        return unreachable_error(
            origin,
            &format!("it did not answer within {} s", TIMEOUT.as_secs()),
        );
    }
    // The root cause is the most useful one to a user.
    let mut reason: &dyn std::error::Error = e;
    while let Some(inner) = reason.source() {
        reason = inner;
    }
    unreachable_error(origin, &reason.to_string())
}

pub(super) fn unexpected_reply(reason: &str) -> Error {
    Error::unavailable(
        ErrorCode::SsoProtocol,
        format!("the reply of the identity provider cannot be used: {}", printable(reason)),
    )
}

/// Makes a provider's text safe to include in a message.
pub(super) fn printable(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(400).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_for_loopback_only() {
        let is_allowed = |url: &str| require_tls(&url.parse().unwrap()).is_ok();
        for good in [
            "https://login.example/realms/a",
            "http://127.0.0.1:8080",
            "http://localhost",
            "http://[::1]:8080",
        ] {
            assert!(is_allowed(good), "{good}");
        }
        for bad in [
            "http://login.example",
            "http://10.0.0.1",
            "http://localhost.example",
            "javascript:1",
            "ftp://127.0.0.1",
        ] {
            assert!(!is_allowed(bad), "{bad}");
        }
    }
}
