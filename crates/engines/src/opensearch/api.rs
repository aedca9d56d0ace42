//! Clients for a node's REST API, including the one that logs in as Mainstay's administrator.

use super::config::{ADMIN, PID_FILE, USER};
use crate::{
    derived_credentials::{ED25519_KEY_PREFIX, derive_certificates, sign_token},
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

/// Returns a client that is logged in as Mainstay's administrator, with a signed token.
pub(crate) fn admin_api(node: &Node) -> Result<Api> {
    api(
        node,
        ADMIN,
        format!("Bearer {}", sign_token(node, json!({ "sub": ADMIN, "roles": ADMIN }))),
    )
}

/// Returns a client that logs in with a password.
pub(super) fn password_api(node: &Node, name: &str, password: &Secret) -> Result<Api> {
    api(node, USER, basic_auth(name, password.reveal()))
}

/// Whether the server accepts the password, whatever permissions the login has. The server is not
/// configured to lock a login after failed attempts.
pub(super) async fn accepts_login(node: &Node, name: &str, password: &Secret) -> Result<bool> {
    let api = password_api(node, name, password)?;
    let response = api.fetch(Method::GET, "/_plugins/_security/authinfo", None).await?;
    if response.status.is_success() || response.refuses_login() {
        Ok(response.status.is_success())
    } else {
        Err(api.refusal_error("trying a login", &response))
    }
}

/// Returns a client for the node. For an isolated instance, it has a client certificate with the
/// name `certificate_name`.
pub(crate) fn api(node: &Node, certificate_name: &str, authorization: String) -> Result<Api> {
    if node.exposure == Exposure::Served {
        return Ok(Api::new(
            &node.plan.name,
            HttpTarget::Tcp((node.plan.address, node.plan.port).into()),
            authorization,
        ));
    }
    // An isolated server chooses its own port, and writes its address and process ID to files.
    let sockets = host_files::canonicalize(&node.paths.sockets).unwrap_or_default();
    let first_line = |file: &str| {
        Some(files::read_to_string(sockets.join(file)).ok()?.lines().next()?.to_string())
    };
    let read_listener =
        || Some((first_line("http.ports")?.parse().ok()?, first_line(PID_FILE)?.parse().ok()?));
    let listener = read_listener();
    let (address, pid) = listener.ok_or_else(|| {
        Error::unavailable(
            ErrorCode::NoServer,
            format!("{} does not accept connections", node.plan.name),
        )
    })?;
    let [ca, certificate, key] =
        derive_certificates(node, certificate_name, ED25519_KEY_PREFIX).map_err(Error::internal)?;
    Ok(Api::new(
        &node.plan.name,
        HttpTarget::IsolatedTls(IsolatedServer { address, pid, ca, identity: certificate + &key }),
        authorization,
    ))
}

pub(super) async fn get(api: &Api, action: &str, path: &str) -> Result<Value> {
    api.call(action, Method::GET, path, None).await
}
