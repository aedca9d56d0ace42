//! A client for the management API of the source broker.

use super::queues::{self, DETAIL_FIELDS, DETAILS_PATH};
use crate::{
    http::{JsonResponse, basic_auth, elements},
    rabbitmq::config::management_address,
};
use mainstay_drivers::{Result, egress::EgressPolicy, engine::Node, migration::SourceDatabase};
use mainstay_engine_support::migrating::sanitize_server_message;
use mainstay_model::{Error, ErrorCode, Sensitive, migration::SourceTls};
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
        let message = format!("the option {} is unknown", sanitize_server_message(unknown));
        return Err(Error::invalid("options", message));
    }
    let Some(port) = options.get(MANAGEMENT_PORT) else {
        return Ok(if tls == SourceTls::Off { 15672 } else { 15671 });
    };
    let invalid = || Error::invalid("options", format!("{MANAGEMENT_PORT} must be 1 to 65535"));
    port.parse::<u16>().ok().filter(|port| *port != 0).ok_or_else(invalid)
}

impl<'a> Source<'a> {
    /// Builds the client without connecting. Fails if an option or the CA is invalid.
    pub fn new(node: &Node, login: &'a SourceDatabase) -> Result<Self> {
        let port = management_port(&login.options, login.tls)?;
        let address = SocketAddr::new(login.address, port);
        let own_address = management_address(node.plan.address, node.plan.port);
        EgressPolicy::new(vec![own_address]).check_address(MANAGEMENT_PORT, address)?;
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

    /// Deletes a resource. One that does not exist counts as deleted.
    pub async fn delete(&self, path: &str) -> Result<()> {
        self.call(Method::DELETE, path, None).await.map(drop)
    }

    async fn call(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Value> {
        let is_delete = method == Method::DELETE;
        let login = basic_auth(&self.login.user, self.login.password.reveal());
        let url = format!("{}/api/{path}", self.url);
        let mut request = self.client.request(method, url).header(AUTHORIZATION, login);
        if let Some(body) = body {
            request = request.json(body);
        }
        let response = request.send().await.map_err(|e| self.transport_error(&e))?;
        let status = response.status();
        let bytes = response.bytes().await.map_err(|e| self.transport_error(&e))?;
        let parsed =
            JsonResponse { status, body: serde_json::from_slice(&bytes).unwrap_or_default() };
        if status.is_success() || (is_delete && parsed.is_not_found()) {
            return Ok(parsed.body);
        }
        let subject = match parsed.refuses_login() {
            true => format!("the login of {}", sanitize_server_message(&self.login.user)),
            false => format!("/api/{path}"),
        };
        let reason = Sensitive(sanitize_server_message(&parsed.reason()));
        let message = format!("the source at {} refused {subject}: {reason}", self.url);
        Err(match status.is_server_error() {
            true => Error::unavailable(ErrorCode::SourceRefused, message),
            false => Error::failed(ErrorCode::SourceRefused, message),
        })
    }

    fn transport_error(&self, e: &reqwest::Error) -> Error {
        if format!("{e:?}").contains("InvalidCertificate") {
            let message =
                format!("the certificate of {} is not trusted, or is for another name", self.url);
            return Error::failed(ErrorCode::CertificateRefused, message);
        }
        let message = format!("the management API of the source does not answer at {}", self.url);
        Error::unavailable(ErrorCode::SourceUnreachable, message)
    }

    /// Gets a list. Any other response is an error, because it must not look like a broker without
    /// queues.
    async fn list(&self, path: &str) -> Result<Vec<Value>> {
        match self.get(path).await? {
            Value::Array(entries) => Ok(entries),
            _ => {
                let message = format!("{} is not the management API of RabbitMQ", self.url);
                Err(Error::failed(ErrorCode::SourceUnreadable, message))
            }
        }
    }

    /// Lists the queues of the migrated virtual hosts, with their lengths. RabbitMQ leaves a slow
    /// queue out of the list of lengths, so that list alone cannot show that all queues are empty.
    pub async fn queues(&self) -> Result<Vec<Value>> {
        let mut source_queues = self.list("queues?disable_stats=true").await?;
        let vhost = self.login.database.as_str();
        source_queues.retain(|queue| vhost.is_empty() || queue["vhost"] == vhost);
        let lengths = self.list("queues?disable_stats=true&enable_queue_totals=true").await?;
        queues::copy_fields(&mut source_queues, &lengths, &["messages", "messages_unacknowledged"]);
        Ok(source_queues)
    }

    /// Does the same as `queues`, and adds consumers, sizes and policies if the source collects
    /// statistics.
    pub async fn queues_in_detail(&self) -> Result<Vec<Value>> {
        let mut source_queues = self.queues().await?;
        queues::copy_fields(&mut source_queues, &self.list(DETAILS_PATH).await?, &DETAIL_FIELDS);
        Ok(source_queues)
    }

    /// Exports the definitions of the whole broker, which only an administrator may do.
    pub async fn definitions(&self) -> Result<Value> {
        let exported = self.get("definitions").await?;
        let vhost = self.login.database.as_str();
        if elements(&exported["vhosts"]).any(|entry| vhost.is_empty() || entry["name"] == vhost) {
            return Ok(exported);
        }
        let message = format!("the source has no virtual host {}", sanitize_server_message(vhost));
        Err(Error::failed(ErrorCode::SourceInvalid, message.trim_end()))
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
