//! For engines that are managed through JSON over HTTP.

use mainstay_drivers::Result;
use mainstay_model::Error;
use reqwest::{Client, Method, Response, StatusCode, header::AUTHORIZATION, redirect::Policy};
use serde_json::Value;
use std::{net::SocketAddr, path::PathBuf, time::Duration};

/// The code of an error if no server listens.
pub(crate) const NO_SERVER: &str = "no_server";
/// The code of an error if the server listens and does not answer.
pub(crate) const SILENT: &str = "engine_silent";
const SILENCE: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) enum At {
    Tcp(SocketAddr),
    Socket(PathBuf),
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
        let (client, host) = match &self.at {
            At::Tcp(address) => (client, address.to_string()),
            At::Socket(path) => (client.unix_socket(path.clone()), "localhost".into()),
        };
        let client = client.connect_timeout(self.silence).build().map_err(Error::internal)?;
        let request = client.request(method, format!("http://{host}{path}")).header(AUTHORIZATION, &self.authorization);
        let request = if let Some(body) = body { request.json(body) } else { request };
        request.send().await.map_err(|e| self.broken(&e))
    }

    /// Whatever its status is.
    pub async fn answer(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Answer> {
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
        let said = ["reason", "message", "error"].iter().find_map(|key| self.body[key].as_str());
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
