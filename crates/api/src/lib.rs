//! The REST API: parses and authorizes requests, calls `control` and formats the responses. No
//! other crate handles HTTP requests.
//!
//! Every route is defined once, in the table of `mainstay_api_types::routes`, with its method,
//! path, permissions, request and response. The router, the authorization and the OpenAPI document
//! are built from that table.

mod attempts;
mod audit;
mod auth;
mod body;
mod cookies;
mod dashboard;
mod docs;
mod endpoint;
mod exposition;
mod feed;
mod guard;
mod handler;
mod host_port;
mod hosts;
mod idempotency;
mod last_used;
mod limit_gauges;
mod limits;
mod manual;
mod problem;
mod rate;
mod redaction;
mod remedies;
mod revocation;
mod routes;
mod shared;
mod spreadsheet;
mod static_files;
mod table;
mod terminal;
mod tls;

pub use endpoint::{Endpoint, RouteAccess};
pub use host_port::{CallingHost, HostConnection, HostPort};

use crate::{feed::follow, rate::Rate, shared::ApiState};
use axum::{
    Router,
    extract::connect_info::Connected,
    serve::{IncomingStream, Listener},
};
use futures::future::BoxFuture;
use mainstay_control::App;
use mainstay_model::{Error, ErrorCode, Result};
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

#[derive(Default)]
pub struct Options {
    /// Allowed host and origin in addition to loopback.
    pub public_url: Option<String>,
    /// Serves HTTPS if set, otherwise HTTP.
    pub tls: Option<Arc<rustls::ServerConfig>>,
    /// The connections of the command line on other hosts.
    pub host_port: Option<HostPort>,
}

/// All routes.
pub fn endpoints() -> Vec<Endpoint> {
    table::nouns().into_iter().flat_map(|n| n.endpoints).collect()
}

/// The OpenAPI 3.1 document.
pub fn openapi() -> utoipa::openapi::OpenApi {
    docs::document(&table::nouns())
}

/// Builds the router of the whole server, and starts the task behind the event stream. `listen` is
/// the address that the API is served at. It is an allowed host.
pub fn router(
    app: Arc<App>,
    options: &Options,
    listen: Option<SocketAddr>,
    shutdown: CancellationToken,
) -> Router {
    let shared = ApiState {
        app,
        shutdown,
        hosts: Arc::new(hosts::Hosts::new(options.public_url.as_deref(), listen)),
        failures: Arc::new(Rate::new(FAILURES)),
        strangers: Arc::new(Rate::new(FAILURES)),
        tries: Arc::new(Rate::new(TRIES)),
        tries_for: Arc::new(Rate::new(TRIES_FOR)),
        sso_requests: Arc::new(Rate::new(SSO_REQUESTS)),
        openings: Arc::new(Rate::new(OPENINGS)),
        secure: options.tls.is_some()
            || options.public_url.as_ref().is_some_and(|url| url.starts_with("https://")),
        touched: Arc::default(),
        feed: Arc::default(),
    };
    follow::start(&shared);
    guard::router(shared)
}

/// Failed attempts per address and minute.
const FAILURES: u32 = 30;
/// Wrong passwords per address and minute.
const TRIES: u32 = 20;
/// Wrong passwords per user name and minute, from all addresses. The limit is higher than that of
/// an address, so that one attacker cannot lock out a user.
const TRIES_FOR: u32 = 200;

/// Steps of single sign-on per address and minute. Each makes Mainstay call the identity provider.
const SSO_REQUESTS: u32 = 120;

/// Consoles that one user or token can open per minute.
const OPENINGS: u32 = 30;

/// How long running responses can continue after a shutdown. A stalled download must not block it.
const LINGER: Duration = Duration::from_secs(5);

/// Serves until `shutdown`, which also ends event streams.
pub fn serve(
    listener: TcpListener,
    app: Arc<App>,
    options: Options,
    shutdown: CancellationToken,
) -> BoxFuture<'static, Result<()>> {
    // A `pub async fn` would be compiled into the unit tests too, with every handler.
    Box::pin(serve_until(listener, app, options, shutdown))
}

async fn serve_until(
    listener: TcpListener,
    app: Arc<App>,
    options: Options,
    shutdown: CancellationToken,
) -> Result<()> {
    {
        // Requests that an earlier process left in progress will never finish, so their keys are
        // freed.
        let mut tx = app.store.begin_write().await?;
        mainstay_store::idempotency::abandon_all(&mut tx).await?;
        mainstay_store::commit(tx).await?;
    }
    let router = router(app.clone(), &options, listener.local_addr().ok(), shutdown.clone());
    if let Some(port) = options.host_port {
        host_port::start(port, app.clone(), router.clone(), shutdown.clone())?;
    }
    let served = match options.tls {
        Some(config) => run(tls::Tls::new(listener, config), router, shutdown).await,
        None => run(listener, router, shutdown).await,
    };
    // The server itself does not wait for upgraded connections.
    app.terminals.connections.close();
    let _ = tokio::time::timeout(LINGER, app.terminals.connections.wait()).await;
    served
}

/// Serves until `shutdown`, and then waits at most [`LINGER`] for the running responses.
async fn run<L>(listener: L, router: Router, shutdown: CancellationToken) -> Result<()>
where
    L: Listener<Addr = SocketAddr>,
    tls::Peer: for<'a> Connected<IncomingStream<'a, L>>,
{
    let service = router.into_make_service_with_connect_info::<tls::Peer>();
    let late = shutdown.clone();
    let served = axum::serve(listener, service)
        .with_graceful_shutdown(async move { shutdown.cancelled().await });
    tokio::select! {
        served = async { served.await } => served.map_err(|e| Error::failed(ErrorCode::Serve, format!("the API stopped serving: {e}"))),
        () = async { late.cancelled().await; tokio::time::sleep(LINGER).await } => Ok(()),
    }
}
