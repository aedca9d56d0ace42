//! `mainstay gateway`: the process that serves the clusters' endpoints. It keeps running when
//! Mainstay stops.

use super::{data_dir, finish, ignore_hangups, now, shutdown_on_signals, tls};
use mainstay_gateway::{Identity, Options, TlsOptions, TunnelOptions};
use mainstay_model::Result;
use std::path::Path;

/// The most sessions of all clusters together. The limit on open files may lower it.
const MAX_SESSIONS: usize = 20_000;

pub(crate) async fn run(data_dir: &Path) -> Result<()> {
    let socket = data_dir::gateway_socket(data_dir)?;
    ignore_hangups()?;
    // The gateway closes a primary's connections if it handles the renewal of the primary's lease
    // too late, so it gets a higher CPU priority. That applies to the whole process session, and is
    // therefore set only if this process leads its session.
    let own = rustix::process::getpid();
    if rustix::process::getsid(None) == Ok(own) {
        mainstay_drivers::priority::favour_session(own);
    }
    // If Mainstay is killed while clients are paused, this task starts `mainstay finish` for them.
    let watching = tokio::spawn(finish::watch(data_dir.into(), socket.clone()));
    let tls = TlsOptions { dir: tls::authority_dir(data_dir), clock: now };
    let tunnels = Some(TunnelOptions {
        file: data_dir.join("agent/tunnels.json"),
        identity: Identity::of(data_dir),
    });
    let options = Options {
        socket,
        tunnels,
        state_file: data_dir.join("agent/routes.json"),
        clock: now,
        max_sessions: MAX_SESSIONS,
        tls: Some(tls),
        engines: mainstay_engines::all(),
    };
    let shutdown = shutdown_on_signals()?;
    let served = match std::env::var_os(mainstay_agent::REPLACES_GATEWAY) {
        Some(_) => mainstay_gateway::replace(options, shutdown).await,
        None => mainstay_gateway::run(options, shutdown).await,
    };
    watching.abort();
    served
}
