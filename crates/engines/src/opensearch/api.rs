//! Clients for a node's REST API, including the one that logs in as Mainstay's administrator.

use super::config::{ADMIN, PID_FILE, USER};
use crate::{
    derived_credentials::{ED25519, certificates, token},
    http::{Api, HttpTarget, IsolatedServer, basic_auth},
};
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
    files,
};
use mainstay_engine_support::host_files;
use mainstay_model::{Error, ErrorCode, Secret};
use reqwest::Method;
use serde_json::{Value, json};

pub(crate) fn admin(node: &Node) -> Result<Api> {
    api(node, ADMIN, format!("Bearer {}", token(node, json!({ "sub": ADMIN, "roles": ADMIN }))))
}

/// Returns a client that logs in with a password.
pub(super) fn with_password(node: &Node, name: &str, password: &Secret) -> Result<Api> {
    api(node, USER, basic_auth(name, password.reveal()))
}

/// Whether the server accepts the password, whatever rights the login has. The server is not set up
/// to block a login after failures.
pub(super) async fn accepts_login(node: &Node, name: &str, password: &Secret) -> Result<bool> {
    let api = with_password(node, name, password)?;
    let answer = api.fetch(Method::GET, "/_plugins/_security/authinfo", None).await?;
    if answer.status.is_success() || answer.refuses_login() {
        Ok(answer.status.is_success())
    } else {
        Err(api.refused("trying a login", &answer))
    }
}

/// In an isolated instance, the client has the certificate of that name.
pub(crate) fn api(node: &Node, certificate: &str, authorization: String) -> Result<Api> {
    if node.exposure == Exposure::Served {
        return Ok(Api::new(
            &node.plan.name,
            HttpTarget::Tcp((node.plan.address, node.plan.port).into()),
            authorization,
        ));
    }
    let sockets = host_files::canonicalize(&node.paths.sockets).unwrap_or_default();
    let first_line = |file: &str| {
        Some(files::read_to_string(sockets.join(file)).ok()?.lines().next()?.to_string())
    };
    let found =
        (|| Some((first_line("http.ports")?.parse().ok()?, first_line(PID_FILE)?.parse().ok()?)))();
    let (address, pid) = found.ok_or_else(|| {
        Error::unavailable(
            ErrorCode::NoServer,
            format!("{} does not accept connections", node.plan.name),
        )
    })?;
    let [ca, certificate, key] =
        certificates(node, certificate, ED25519).map_err(Error::internal)?;
    Ok(Api::new(
        &node.plan.name,
        HttpTarget::IsolatedTls(IsolatedServer { address, pid, ca, identity: certificate + &key }),
        authorization,
    ))
}

pub(super) async fn get(api: &Api, doing: &str, path: &str) -> Result<Value> {
    api.call(doing, Method::GET, path, None).await
}
