//! Serves the API to the command line on the installation's other hosts. It connects to the agents'
//! port with its host's certificate, so it needs neither the API's address nor its certificate.

use crate::tls::Peer;
use axum::{
    Router,
    extract::{ConnectInfo, Request, State, connect_info::Connected},
    http::{HeaderValue, header},
    middleware::map_request_with_state,
    serve::{IncomingStream, Listener},
};
use mainstay_control::App;
use mainstay_model::{Error, HostId, Result, Secret};
use mainstay_rpc::PeerStream;
use std::{net::SocketAddr, sync::Arc};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// The host that has proved its identity on a connection.
#[derive(Debug, Clone)]
pub struct CallingHost {
    /// `None` is the first host itself, which has taken over while a command ran there.
    pub host: Option<HostId>,
    pub from: SocketAddr,
}

pub type HostConnection = (Box<dyn PeerStream>, CallingHost);

pub struct HostPort {
    pub connections: mpsc::Receiver<HostConnection>,
    /// The host and port at which the command line on this host reaches the API.
    pub authority: String,
    /// The administrator's token, which is never sent to another host.
    pub token: Secret,
}

struct Incoming(mpsc::Receiver<HostConnection>);

impl Listener for Incoming {
    type Io = Box<dyn PeerStream>;
    type Addr = CallingHost;

    async fn accept(&mut self) -> HostConnection {
        match self.0.recv().await {
            Some(connection) => connection,
            // The port is closed. The server ends with its own signal.
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> std::io::Result<CallingHost> {
        Err(std::io::ErrorKind::Unsupported.into())
    }
}

impl Connected<IncomingStream<'_, Incoming>> for CallingHost {
    fn connect_info(stream: IncomingStream<'_, Incoming>) -> Self {
        stream.remote_addr().clone()
    }
}

#[derive(Clone)]
struct Local {
    app: Arc<App>,
    authority: HeaderValue,
    authorization: HeaderValue,
}

/// Serves `router` in the background until `shutdown`.
pub(crate) fn start(
    port: HostPort,
    app: Arc<App>,
    router: Router,
    shutdown: CancellationToken,
) -> Result<()> {
    let authority = HeaderValue::try_from(port.authority).map_err(Error::internal)?;
    let bearer = format!("Bearer {}", port.token.reveal());
    let mut authorization = HeaderValue::try_from(bearer).map_err(Error::internal)?;
    authorization.set_sensitive(true);
    let local = Local { app, authority, authorization };
    let router = router.layer(map_request_with_state(local, as_local_request));
    let service = router.into_make_service_with_connect_info::<CallingHost>();
    let served = axum::serve(Incoming(port.connections), service);
    tokio::spawn(served.with_graceful_shutdown(shutdown.cancelled_owned()).into_future());
    Ok(())
}

/// Makes the request look like one of the command line on this host, but from the caller's address.
///
/// A standby has the keys to all secrets, so it acts as the administrator unless it sends a token.
/// That is decided for each request, because a connection outlasts the removal of its host.
async fn as_local_request(
    State(local): State<Local>,
    ConnectInfo(caller): ConnectInfo<CallingHost>,
    mut request: Request,
) -> Request {
    let is_standby = |id| local.app.agent.joined_host(id).is_some_and(|entry| entry.host.standby);
    if caller.host.as_ref().is_none_or(is_standby) {
        request.headers_mut().entry(header::AUTHORIZATION).or_insert(local.authorization.clone());
    }
    request.headers_mut().insert(header::HOST, local.authority.clone());
    request.extensions_mut().insert(ConnectInfo(Peer(caller.from)));
    request
}
