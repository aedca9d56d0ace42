//! Reaches the API from another host of the installation: on the agents' port of the leading host,
//! with mutual TLS. Nothing is sent unless the installation's CA has signed the server's certificate
//! for the control plane.

use crate::{Client, builder, node_certificates};
use mainstay_model::{Error, ErrorCode, Result, fleet::AGENT_PORT};
use reqwest::{
    Certificate, Identity,
    dns::{Addrs, Name, Resolve, Resolving},
};
use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

/// The name that only the control plane has in its certificate.
const NAME: &str = "control.mainstay.invalid";
/// A lost leader does not refuse connections, and the next attempt may find its successor.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// What a host needs to reach the leading one.
pub struct LeaderRoute {
    /// This host's certificate chain and key, in PEM.
    pub identity: Vec<u8>,
    /// The certificate of the installation's CA, in PEM.
    pub ca: Vec<u8>,
    /// Returns the leader's address. It is called for each connection, as the leader may change.
    pub find_address: Box<dyn Fn() -> Option<IpAddr> + Send + Sync>,
}

struct Resolver(Box<dyn Fn() -> Option<IpAddr> + Send + Sync>);

impl Resolve for Resolver {
    fn resolve(&self, _: Name) -> Resolving {
        let address = (self.0)().map(|ip| SocketAddr::new(ip, AGENT_PORT));
        let addresses: Addrs = Box::new(address.into_iter());
        Box::pin(std::future::ready(Ok(addresses)))
    }
}

impl Client {
    /// Creates a client for the leading host.
    pub fn of_leader(route: LeaderRoute, token: Option<&str>) -> Result<Client> {
        let damaged = |e| {
            Error::integrity("the certificate of this host is damaged; join the host again")
                .with_internal_detail(e)
        };
        let http = node_certificates::refuse(builder())
            .connect_timeout(CONNECT_TIMEOUT)
            .http1_only()
            .identity(Identity::from_pem(&route.identity).map_err(damaged)?)
            .tls_certs_only(Certificate::from_pem_bundle(&route.ca).map_err(damaged)?)
            .dns_resolver(Resolver(route.find_address));
        Client::build(http, &url(), token)
    }

    /// Whether [`Client::of_leader`] has made this client. No browser can open its URL.
    pub fn is_of_leader(&self) -> bool {
        self.server == url()
    }
}

fn url() -> String {
    format!("https://{NAME}:{AGENT_PORT}")
}

/// Returns the error for a failed connection, if that was to the leading host.
pub(crate) fn unreachable(e: &reqwest::Error) -> Option<Error> {
    let message = format!(
        "the leading host does not answer on port {AGENT_PORT}, or no longer accepts this host; \
         `mainstay status` says what to do"
    );
    let is_to_leader = e.url()?.host_str() == Some(NAME);
    is_to_leader.then(|| Error::unavailable(ErrorCode::ServerUnreachable, message))
}
