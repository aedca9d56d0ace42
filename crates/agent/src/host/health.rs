//! The health check for load balancers and keepalived: whether clients should be sent to the
//! endpoints of this host.
//!
//! Anybody may ask, so a request causes no work and the answer names nothing.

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

const CHECK_EVERY: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(3);
const LISTEN_AGAIN: Duration = Duration::from_secs(30);
const MOST_CALLERS: usize = 64;

/// The error says why not.
type Health = Result<(), &'static str>;

impl Agent {
    /// Never returns. A host that is alone opens no port.
    pub(crate) async fn serve_health(&self) {
        loop {
            sleep(CHECK_EVERY).await;
            let Some(address) = self.address_among_hosts() else { continue };
            let listener = match TcpListener::bind((address, HEALTH_PORT)).await {
                Ok(listener) => listener,
                Err(e) => {
                    tracing::warn!(
                        "the health check cannot listen on port {HEALTH_PORT} of {address}: {e}"
                    );
                    sleep(LISTEN_AGAIN).await;
                    continue;
                }
            };
            let (health, current) = watch::channel(self.health().await);
            let check = async {
                while self.address_among_hosts() == Some(address) {
                    sleep(CHECK_EVERY).await;
                    _ = health.send_replace(self.health().await);
                }
            };
            tokio::select! { () = check => {}, () = accept(listener, current) => {} }
        }
    }

    fn address_among_hosts(&self) -> Option<IpAddr> {
        let setup = self.failover.setup.lock();
        setup.own_address().filter(|_| setup.coordination.hosts.len() > 1)
    }

    /// `None` without an etcd.
    pub(crate) fn etcd_answers(&self) -> Option<bool> {
        let coordination = self.failover.setup.lock().coordination.clone();
        coordination.has_etcd().then(|| {
            self.failover
                .etcd_heard_at
                .lock()
                .is_some_and(|at| boot_time() < at + coordination.lease_ms())
        })
    }

    async fn health(&self) -> Health {
        timeout(TIMEOUT, self.config.endpoint.is_outdated())
            .await
            .ok()
            .and_then(Result::ok)
            .ok_or("the gateway does not answer")?;
        if self.etcd_answers() != Some(false) {
            return Ok(());
        }
        // Without a majority of etcd, hosts that reach each other still serve. A refusal is an
        // answer too.
        let peers: Vec<_> = self.failover.peers.lock().values().cloned().collect();
        let ask = |peer: mainstay_rpc::AgentClient| async move {
            !peer
                .call(&IsFirstHostAlertHandled {})
                .await
                .is_err_and(|e| e.code == ErrorCode::AgentUnreachable)
        };
        let answers =
            peers.into_iter().map(ask).collect::<FuturesUnordered<_>>().any(std::future::ready);
        if timeout(TIMEOUT, answers).await == Ok(true) {
            Ok(())
        } else {
            Err("this host reaches no other host")
        }
    }
}

async fn accept(listener: TcpListener, health: watch::Receiver<Health>) {
    let callers = Arc::new(Semaphore::new(MOST_CALLERS));
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(Duration::from_millis(50)).await;
            continue;
        };
        let (Ok(permit), health) = (callers.clone().try_acquire_owned(), *health.borrow()) else {
            continue;
        };
        tokio::spawn(async move { drop((timeout(TIMEOUT, answer(stream, health)).await, permit)) });
    }
}

/// The same for every method and path.
async fn answer(mut stream: TcpStream, health: Health) -> std::io::Result<()> {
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
