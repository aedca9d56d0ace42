//! The certificates of nodes that speak TLS themselves, as those of MySQL do.
//!
//! With a node's certificate and key, the gateway can end a client's TLS in the node's place, and so
//! see who logs in. It must be that very certificate: a MariaDB client without a CA file checks
//! that the server knows the certificate which the client has seen.
//!
//! They are kept only in memory. The control plane sends them again every few seconds.

use super::{identity::provider, keys::server_config};
use mainstay_model::{
    ClusterId, Error, Result, Secret, cluster::SocketAddress, route::CertificatesByNode,
};
use parking_lot::Mutex;
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    client::Resumption,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use std::{collections::HashMap, sync::Arc};

/// What the gateway needs to stand between a client and one node.
pub(crate) struct NodeTls {
    pem: Secret,
    pub(crate) certificate: CertificateDer<'static>,
    pub(crate) for_clients: Arc<ServerConfig>,
    /// It trusts only the CA that has signed the node's certificate.
    pub(crate) for_node: Arc<ClientConfig>,
}

impl NodeTls {
    /// `pem` has the node's certificate, the CA's certificate and the node's key.
    fn parse(pem: Secret) -> Result<NodeTls> {
        let bytes = pem.reveal().as_bytes();
        let chain: Vec<_> = CertificateDer::pem_slice_iter(bytes).flatten().collect();
        let (Ok(key), [certificate, ca]) = (PrivateKeyDer::from_pem_slice(bytes), &chain[..])
        else {
            return Err(Error::malformed("a node's certificate must come with its CA and its key"));
        };
        let mut roots = RootCertStore::empty();
        roots.add(ca.clone()).map_err(Error::internal)?;
        let mut for_node = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(Error::internal)?
            .with_root_certificates(roots)
            .with_no_client_auth();
        // In a resumed session, the node would not show which certificate it has now.
        for_node.resumption = Resumption::disabled();
        Ok(NodeTls {
            certificate: certificate.clone(),
            for_clients: Arc::new(server_config(chain, key)?),
            for_node: Arc::new(for_node),
            pem,
        })
    }
}

#[derive(Default)]
pub(crate) struct NodeCertificateCache(Mutex<HashMap<(ClusterId, SocketAddress), Arc<NodeTls>>>);

impl NodeCertificateCache {
    /// Changes only the entries of the listed nodes.
    pub(crate) fn update(
        &self,
        cluster: &ClusterId,
        certificates: CertificatesByNode,
    ) -> Result<()> {
        for (node, pem) in certificates {
            let Some(pem) = pem else {
                self.remove(cluster, &node);
                continue;
            };
            if self.get(cluster, &node).is_none_or(|known| known.pem != pem) {
                let parsed = Arc::new(NodeTls::parse(pem)?);
                self.0.lock().insert((cluster.clone(), node), parsed);
            }
        }
        Ok(())
    }

    pub(crate) fn get(&self, cluster: &ClusterId, node: &SocketAddress) -> Option<Arc<NodeTls>> {
        self.0.lock().get(&(cluster.clone(), node.clone())).cloned()
    }

    pub(crate) fn remove(&self, cluster: &ClusterId, node: &SocketAddress) {
        self.0.lock().remove(&(cluster.clone(), node.clone()));
    }

    pub(crate) fn remove_cluster(&self, cluster: &ClusterId) {
        self.0.lock().retain(|(other, _), _| other != cluster);
    }
}
