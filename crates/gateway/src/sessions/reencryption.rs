//! Forwards a session whose client asks the node for TLS. The gateway makes one handshake with the
//! client and another with the node, so that it can read the login between them. Both get the same
//! messages as without the gateway.

use crate::{
    certificates::nodes::NodeTls,
    transport::{
        backend::Backend,
        login_watch::{LoginWatch, Watched},
        tls::{EofTolerant, HANDSHAKE_TIMEOUT},
    },
};
use mainstay_model::fleet::NODE_MARKER_NAME;
use rustls::pki_types::ServerName;
use std::{io, sync::Arc};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional_with_sizes},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{TlsAcceptor, TlsConnector};

pub(super) struct Reencryption {
    pub(super) tls: Arc<NodeTls>,
    /// The length of the client's request for TLS, which is in plain text.
    pub(super) request_bytes: usize,
    pub(super) watch: LoginWatch,
    /// Is called if the node has another certificate than `tls`.
    pub(super) on_outdated: Box<dyn FnOnce() + Send>,
}

impl Reencryption {
    pub(super) async fn forward(
        self,
        client: &mut TcpStream,
        backend: &mut Backend,
        buffer_bytes: usize,
    ) -> io::Result<()> {
        let Reencryption { tls, request_bytes, mut watch, on_outdated } = self;
        let handshakes = async {
            let mut request = vec![0; request_bytes];
            client.read_exact(&mut request).await?;
            backend.write_all(&request).await?;
            backend.flush().await?;
            watch.observe(&request, &[]);
            let name = ServerName::try_from(NODE_MARKER_NAME).map_err(io::Error::other)?;
            io::Result::Ok(tokio::join!(
                TlsAcceptor::from(tls.for_clients.clone()).accept(client),
                TlsConnector::from(tls.for_node.clone()).connect(name, backend)
            ))
        };
        let (client, node) = timeout(HANDSHAKE_TIMEOUT, handshakes).await??;
        let is_outdated = match &node {
            Ok(node) => {
                node.get_ref().1.peer_certificates().and_then(<[_]>::first)
                    != Some(&tls.certificate)
            }
            Err(e) => e.get_ref().is_some_and(|cause| cause.is::<rustls::Error>()),
        };
        if is_outdated {
            on_outdated();
        }
        let mut client = EofTolerant(client?);
        let mut node = Watched::new(EofTolerant(node?));
        node.watch_login(watch);
        copy_bidirectional_with_sizes(&mut client, &mut node, buffer_bytes, buffer_bytes)
            .await
            .map(drop)
    }
}
