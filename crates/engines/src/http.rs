//! For engines that are managed through JSON over HTTP.

use mainstay_drivers::Result;
use mainstay_model::Error;
use reqwest::{Certificate, Client, Identity, Method, Response, StatusCode, header::AUTHORIZATION, redirect::Policy};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::Value;
use std::{net::SocketAddr, os::fd::AsFd, path::PathBuf, time::Duration};

/// The code of an error if no server listens.
pub(crate) const NO_SERVER: &str = "no_server";
/// The code of an error if the server listens and does not answer.
pub(crate) const SILENT: &str = "engine_silent";
const SILENCE: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) enum At {
    Tcp(SocketAddr),
    Socket(PathBuf),
    Enclosed(Enclosed),
}

/// An isolated server that cannot listen on a Unix socket. It is called from within the network of its process; where that is
/// ours, only mutual TLS keeps others out.
#[derive(Clone)]
pub(crate) struct Enclosed {
    pub address: SocketAddr,
    pub pid: u32,
    /// In PEM: its CA, and our certificate with its key.
    pub ca: String,
    pub identity: String,
}

#[derive(Clone)]
pub(crate) struct Api {
    /// Of the node, for errors.
    pub name: String,
    pub at: At,
    pub authorization: String,
    /// How long it may send nothing.
    pub silence: Duration,
}

pub(crate) struct Answer {
    pub status: StatusCode,
    /// `Null` unless it is JSON.
    pub body: Value,
}

impl Api {
    pub fn new(name: &str, at: At, authorization: String) -> Api {
        Api { name: name.into(), at, authorization, silence: SILENCE }
    }

    pub fn within(&self, silence: Duration) -> Api {
        Api { silence, ..self.clone() }
    }

    pub async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Response> {
        let client = Client::builder().no_proxy().redirect(Policy::none()).tls_certs_only([]).read_timeout(self.silence);
        let (client, server) = match &self.at {
            At::Tcp(address) => (client, format!("http://{address}")),
            At::Socket(path) => (client.unix_socket(path.clone()), "http://localhost".into()),
            At::Enclosed(Enclosed { address, ca, identity, .. }) => {
                let (ca, identity) = (Certificate::from_pem(ca.as_bytes()), Identity::from_pem(identity.as_bytes()));
                let client = client.tls_certs_only([ca.map_err(Error::internal)?]).identity(identity.map_err(Error::internal)?);
                (client, format!("https://{address}"))
            }
        };
        let client = client.connect_timeout(self.silence).build().map_err(Error::internal)?;
        let request = client.request(method, format!("{server}{path}")).header(AUTHORIZATION, &self.authorization);
        let request = if let Some(body) = body { request.json(body) } else { request };
        request.send().await.map_err(|e| self.broken(&e))
    }

    /// Whatever its status is.
    pub async fn answer(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Answer> {
        let At::Enclosed(Enclosed { pid, .. }) = self.at else { return self.answer_here(method, path, body).await };
        let (api, path, body, (tell, told)) = (self.clone(), path.to_string(), body.cloned(), tokio::sync::oneshot::channel());
        // A thread of its own, as it cannot come back.
        std::thread::spawn(move || {
            if let Ok(network) = std::fs::File::open(format!("/proc/{pid}/ns/net")) {
                // Who may not enter a network could not have made one.
                let _ = move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network));
            }
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Error::from);
            let _ = tell.send(runtime.and_then(|runtime| runtime.block_on(api.answer_here(method, &path, body.as_ref()))));
        });
        told.await.map_err(Error::internal)?
    }

    async fn answer_here(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Answer> {
        let response = self.send(method, path, body).await?;
        let status = response.status();
        let bytes = response.bytes().await.map_err(|e| self.broken(&e))?;
        Ok(Answer { status, body: serde_json::from_slice(&bytes).unwrap_or_default() })
    }

    /// The body of a success.
    pub async fn ask(&self, doing: &str, method: Method, path: &str, body: Option<&Value>) -> Result<Value> {
        let answer = self.answer(method, path, body).await?;
        if answer.status.is_success() { Ok(answer.body) } else { Err(self.refused(doing, &answer)) }
    }

    pub fn refused(&self, doing: &str, answer: &Answer) -> Error {
        let sentence = format!("{} refused while Mainstay was {doing}: {}", self.name, answer.reason());
        match answer.status {
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => Error::unavailable("engine_busy", sentence),
            _ => Error::failed("engine_refused", sentence),
        }
    }

    pub fn broken(&self, e: &reqwest::Error) -> Error {
        match () {
            () if e.is_timeout() => Error::unavailable(SILENT, format!("{} did not answer within {:?}", self.name, self.silence)),
            () if e.is_connect() => Error::unavailable(NO_SERVER, format!("{} does not accept connections", self.name)),
            () => Error::unavailable(NO_SERVER, format!("{} closed the connection before it had answered", self.name)),
        }
    }
}

impl Answer {
    pub fn refuses_login(&self) -> bool {
        self.status == StatusCode::UNAUTHORIZED
    }

    pub fn reason(&self) -> String {
        let places = ["/reason", "/message", "/error", "/error/root_cause/0/reason", "/error/reason"];
        let said = places.iter().find_map(|place| self.body.pointer(place)?.as_str());
        said.map_or_else(|| format!("HTTP status {}", self.status), |said| said.chars().take(400).collect())
    }
}

/// The elements of an array; none of anything else.
pub(crate) fn each(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Empty unless it is a string.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
