//! The health check for load balancers and keepalived: whether clients should be sent to the
//! endpoints of this host.
//!
//! The check needs no authentication, so a request causes no work and the answer contains no names.

use crate::agent::Agent;
use futures::{StreamExt, stream::FuturesUnordered};
use mainstay_gateway::boot_time;
use mainstay_model::{ErrorCode, fleet::HEALTH_PORT};
use mainstay_rpc::verbs::IsFirstHostAlertHandled;
use std::{net::IpAddr, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::{Semaphore, watch},
    time::{sleep, timeout},
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
const LISTEN_RETRY_DELAY: Duration = Duration::from_secs(30);
const MAX_CONNECTIONS: usize = 64;

/// The result of the check, with the reason if the host is unhealthy.
type Health = Result<(), &'static str>;

impl Agent {
    /// Serves the check, and never returns. A host without other hosts opens no port.
    pub(crate) async fn serve_health(&self) {
        loop {
            sleep(CHECK_INTERVAL).await;
            let Some(address) = self.address_among_hosts() else { continue };
            let listener = match TcpListener::bind((address, HEALTH_PORT)).await {
                Ok(listener) => listener,
                Err(e) => {
                    tracing::warn!(
                        "the health check cannot listen on port {HEALTH_PORT} of {address}: {e}"
                    );
                    sleep(LISTEN_RETRY_DELAY).await;
                    continue;
                }
            };
            let (health, current) = watch::channel(self.check_health().await);
            let check = async {
                while self.address_among_hosts() == Some(address) {
                    sleep(CHECK_INTERVAL).await;
                    _ = health.send_replace(self.check_health().await);
                }
            };
            tokio::select! { () = check => {}, () = accept_connections(listener, current) => {} }
        }
    }

    /// Returns this host's address, if the installation has other hosts.
    fn address_among_hosts(&self) -> Option<IpAddr> {
        let setup = self.failover.setup.lock();
        setup.own_address().filter(|_| setup.coordination.hosts.len() > 1)
    }

    /// Whether etcd has answered within the last lease period. `None` if there is no etcd.
    pub(crate) fn is_etcd_answering(&self) -> Option<bool> {
        let coordination = self.failover.setup.lock().coordination.clone();
        coordination.has_etcd().then(|| {
            self.failover
                .etcd_answered_at
                .lock()
                .is_some_and(|at| boot_time() < at + coordination.lease_ms())
        })
    }

    /// A host is healthy if its gateway answers and it is not cut off from the other hosts.
    async fn check_health(&self) -> Health {
        timeout(RESPONSE_TIMEOUT, self.config.endpoint.ping())
            .await
            .ok()
            .and_then(Result::ok)
            .ok_or("the gateway does not answer")?;
        if self.is_etcd_answering() != Some(false) {
            return Ok(());
        }
        // Without a majority of etcd, hosts that reach each other still serve. The cheap call below
        // is only a ping: its answer is ignored, and a peer that refuses it counts as reachable.
        let peers: Vec<_> = self.failover.peers.lock().values().cloned().collect();
        let is_reachable = |peer: mainstay_rpc::AgentClient| async move {
            !peer
                .call(&IsFirstHostAlertHandled {})
                .await
                .is_err_and(|e| e.code == ErrorCode::AgentUnreachable)
        };
        let reaches_any = peers
            .into_iter()
            .map(is_reachable)
            .collect::<FuturesUnordered<_>>()
            .any(std::future::ready);
        if timeout(RESPONSE_TIMEOUT, reaches_any).await == Ok(true) {
            Ok(())
        } else {
            Err("this host reaches no other host")
        }
    }
}

/// Answers each connection with the latest result. Connections beyond the limit are closed at once.
async fn accept_connections(listener: TcpListener, health: watch::Receiver<Health>) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(Duration::from_millis(50)).await;
            continue;
        };
        let Ok(permit) = permits.clone().try_acquire_owned() else { continue };
        let health = *health.borrow();
        tokio::spawn(async move {
            // The permit is held until the response is sent or has timed out.
            drop((timeout(RESPONSE_TIMEOUT, respond(stream, health)).await, permit))
        });
    }
}

/// Sends the result of the check, whatever method and path the request has.
async fn respond(mut stream: TcpStream, health: Health) -> std::io::Result<()> {
    let mut request = [0; 4096];
    let read = stream.read(&mut request).await?;
    let (status, text) =
        health.map_or_else(|reason| ("503 Service Unavailable", reason), |()| ("200 OK", "ok"));
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
        text.len() + 1
    );
    let body =
        if request[..read].starts_with(b"HEAD ") { String::new() } else { format!("{text}\n") };
    stream.write_all((head + &body).as_bytes()).await?;
    stream.shutdown().await?;
    // Closing with unread bytes would reset the connection.
    tokio::io::copy(&mut stream.take(1 << 16), &mut tokio::io::sink()).await.map(drop)
}
