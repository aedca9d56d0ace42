//! Checks a new connection against the route and the session limit, then starts its session or
//! refuses it.

use super::{refusal, session::Session, tracked_session::TrackedSession};
use crate::{
    routing::{cluster::Cluster, policy::EndpointRole},
    system::sockets::{reset, set_tcp_options},
};
use mainstay_model::{connection::ConnectionOutcome, route::RouteTarget};
use std::{net::IpAddr, sync::Arc, time::Duration};
use tokio::{net::TcpStream, time::Instant};

pub(crate) fn admit(cluster: &Arc<Cluster>, client: TcpStream, peer: IpAddr, role: EndpointRole) {
    // Subscribe before the check, so that any later change of the route is seen.
    let mut changes = cluster.policy.subscribe();
    let policy = changes.borrow_and_update().clone();
    if *policy.target(role) == RouteTarget::Closed {
        return record_and_reset(cluster, client, peer, role, ConnectionOutcome::Unavailable);
    }
    if !policy.admits(role, peer) {
        cluster.record(role, peer, None, ConnectionOutcome::NotAllowed);
        return send_refusal(cluster, client, policy.refusal(role));
    }
    let Ok(permit) = cluster.permits.clone().try_acquire_owned() else {
        return record_and_reset(
            cluster,
            client,
            peer,
            role,
            ConnectionOutcome::TooManyConnections,
        );
    };
    let session = Session {
        cluster: cluster.clone(),
        role,
        peer,
        tls: None,
        registration: None,
        accepted: Instant::now(),
        changes,
        _permit: permit,
        policy,
    };
    cluster.network.threads.spawn(client, |client| serve(session, client));
}

/// Connects the client to a node, and forwards its bytes. A session to the primary is tracked if
/// its engine supports that.
async fn serve(mut session: Session, client: TcpStream) {
    set_tcp_options(&client);
    let Some((backend, at)) = session.connect_backend(Some(&client), Duration::ZERO).await else {
        return record_and_reset(
            &session.cluster,
            client,
            session.peer,
            session.role,
            ConnectionOutcome::Unavailable,
        );
    };
    let protocol =
        session.policy.route.protocol.as_ref().filter(|_| session.role.leads_to_primary());
    match protocol.and_then(|protocol| session.cluster.new_tracker(protocol)) {
        Some(tracker) => {
            Box::pin(TrackedSession::forward(&mut session, client, (backend, at), tracker)).await
        }
        None => session.forward(client, backend, &at).await,
    }
}

/// Sends the refusal to a client outside the allow-list, or resets it if that is not possible.
fn send_refusal(cluster: &Cluster, client: TcpStream, refusal: &[u8]) {
    match refusal::PERMITS.try_acquire() {
        Ok(permit) if !refusal.is_empty() => {
            let certificates = cluster.certificates.clone();
            let refusal = refusal.to_vec();
            tokio::spawn(async move {
                refusal::send(client, &certificates, &refusal).await;
                drop(permit);
            });
        }
        _ => reset(client),
    }
}

fn record_and_reset(
    cluster: &Cluster,
    client: TcpStream,
    peer: IpAddr,
    role: EndpointRole,
    outcome: ConnectionOutcome,
) {
    cluster.record(role, peer, None, outcome);
    reset(client);
}
