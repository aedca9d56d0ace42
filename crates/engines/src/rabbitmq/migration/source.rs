//! The management API of the broker that is migrated.

use super::queues::{self, DETAILS, DETAILS_PATH};
use crate::{
    http::{JsonResponse, basic_auth, elements},
    rabbitmq::config::management,
};
use mainstay_drivers::{Result, egress::EgressPolicy, engine::Node, migration::SourceDatabase};
use mainstay_engine_support::migrating::said;
use mainstay_model::{Error, ErrorCode, migration::SourceTls};
use reqwest::{Certificate, Client, Method, header::AUTHORIZATION, redirect::Policy};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

/// The only option of a source's URL.
pub(super) const MANAGEMENT_PORT: &str = "management_port";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Source<'a> {
    pub login: &'a SourceDatabase,
    client: Client,
    url: String,
}

fn management_port(options: &BTreeMap<String, String>, tls: SourceTls) -> Result<u16> {
    if let Some(unknown) = options.keys().find(|key| *key != MANAGEMENT_PORT) {
        let sentence = format!("the option {} is unknown", said(unknown));
        return Err(Error::invalid("options", sentence));
    }
    let Some(port) = options.get(MANAGEMENT_PORT) else {
        return Ok(if tls == SourceTls::Off { 15672 } else { 15671 });
    };
    let invalid = || Error::invalid("options", format!("{MANAGEMENT_PORT} must be 1 to 65535"));
    port.parse::<u16>().ok().filter(|port| *port != 0).ok_or_else(invalid)
}

impl<'a> Source<'a> {
    /// Connects to nothing yet. An error means that an option or the CA is invalid.
    pub fn new(node: &Node, login: &'a SourceDatabase) -> Result<Self> {
        let port = management_port(&login.options, login.tls)?;
        let address = SocketAddr::new(login.address, port);
        let own = management(node.plan.address, node.plan.port);
        EgressPolicy::new(vec![own]).check_address(MANAGEMENT_PORT, address)?;
        let client = Client::builder()
            .no_proxy()
            .redirect(Policy::none())
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(REQUEST_TIMEOUT)
            .resolve(&login.host, address);
        let client = match (login.tls, &login.ca) {
            (SourceTls::Off, _) => client.tls_certs_only([]),
            (SourceTls::Require, _) => client.tls_danger_accept_invalid_certs(true),
            (SourceTls::Verify, None) => client,
            (SourceTls::Verify, Some(ca)) => {
                let trusted = Certificate::from_pem_bundle(ca.as_bytes());
                client.tls_certs_only(trusted.map_err(|_| Error::invalid("ca", "is not in PEM"))?)
            }
        };
        let url = match login.tls {
            SourceTls::Off => format!("http://{address}"),
            _ if login.host.parse::<IpAddr>().is_ok() => format!("https://{address}"),
            _ => format!("https://{}:{port}", login.host),
        };
        Ok(Source { login, client: client.build().map_err(Error::internal)?, url })
    }

    pub async fn get(&self, path: &str) -> Result<Value> {
        self.call(Method::GET, path, None).await
    }

    pub async fn put(&self, path: &str, body: &Value) -> Result<()> {
        self.call(Method::PUT, path, Some(body)).await.map(drop)
    }

    /// Succeeds also if there is no such thing.
    pub async fn delete(&self, path: &str) -> Result<()> {
        self.call(Method::DELETE, path, None).await.map(drop)
    }

    async fn call(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value> {
        let deletes = method == Method::DELETE;
        let login = basic_auth(&self.login.user, self.login.password.reveal());
        let url = format!("{}/api/{path}", self.url);
        let mut request = self.client.request(method, url).header(AUTHORIZATION, login);
        if let Some(body) = body {
            request = request.json(body);
        }
        let response = request.send().await.map_err(|e| self.no_answer(&e))?;
        let status = response.status();
        let bytes = response.bytes().await.map_err(|e| self.no_answer(&e))?;
        let answer =
            JsonResponse { status, body: serde_json::from_slice(&bytes).unwrap_or_default() };
        if status.is_success() || (deletes && answer.is_not_found()) {
            return Ok(answer.body);
        }
        let refused = match answer.refuses_login() {
            true => format!("the login of {}", said(&self.login.user)),
            false => format!("/api/{path}"),
        };
        let reason = said(&answer.reason());
        let sentence = format!("the source at {} refused {refused}: {reason}", self.url);
        Err(match status.is_server_error() {
            true => Error::unavailable(ErrorCode::SourceRefused, sentence),
            false => Error::failed(ErrorCode::SourceRefused, sentence),
        })
    }

    fn no_answer(&self, e: &reqwest::Error) -> Error {
        if format!("{e:?}").contains("InvalidCertificate") {
            let sentence =
                format!("the certificate of {} is not trusted, or is for another name", self.url);
            return Error::failed(ErrorCode::CertificateRefused, sentence);
        }
        let sentence = format!("the management API of the source does not answer at {}", self.url);
        Error::unavailable(ErrorCode::SourceUnreachable, sentence)
    }

    /// Anything but a list is an error, as it must not pass for a broker without queues.
    async fn list(&self, path: &str) -> Result<Vec<Value>> {
        match self.get(path).await? {
            Value::Array(all) => Ok(all),
            _ => {
                let sentence = format!("{} is not the management API of RabbitMQ", self.url);
                Err(Error::failed(ErrorCode::SourceUnreadable, sentence))
            }
        }
    }

    /// The queues of the virtual hosts that are migrated, with their lengths. RabbitMQ leaves a
    /// slow queue out of the list of lengths, so that list alone cannot show that all are empty.
    pub async fn queues(&self) -> Result<Vec<Value>> {
        let mut all = self.list("queues?disable_stats=true").await?;
        let vhost = self.login.database.as_str();
        all.retain(|queue| vhost.is_empty() || queue["vhost"] == vhost);
        let lengths = self.list("queues?disable_stats=true&enable_queue_totals=true").await?;
        queues::merge(&mut all, &lengths, &["messages", "messages_unacknowledged"]);
        Ok(all)
    }

    /// Like `queues`, with consumers, sizes and policies if the source collects statistics.
    pub async fn queues_in_detail(&self) -> Result<Vec<Value>> {
        let mut all = self.queues().await?;
        queues::merge(&mut all, &self.list(DETAILS_PATH).await?, &DETAILS);
        Ok(all)
    }

    /// Exports the definitions of the whole broker, which only an administrator may do.
    pub async fn definitions(&self) -> Result<Value> {
        let all = self.get("definitions").await?;
        let vhost = self.login.database.as_str();
        if elements(&all["vhosts"]).any(|one| vhost.is_empty() || one["name"] == vhost) {
            return Ok(all);
        }
        let sentence = format!("the source has no virtual host {}", said(vhost));
        Err(Error::failed(ErrorCode::SourceInvalid, sentence.trim_end()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_management_port_is_the_only_option() {
        let port = |key: &str, value: &str| {
            let options = BTreeMap::from([(key.to_string(), value.to_string())]);
            management_port(&options, SourceTls::Verify).ok()
        };
        assert_eq!(port(MANAGEMENT_PORT, "443"), Some(443));
        assert_eq!(port(MANAGEMENT_PORT, "0"), None);
        assert_eq!(port("heartbeat", "5"), None);
        assert_eq!(management_port(&BTreeMap::new(), SourceTls::Off).ok(), Some(15672));
        assert_eq!(management_port(&BTreeMap::new(), SourceTls::Require).ok(), Some(15671));
    }
}
