//! TLS to an etcd that the user runs, with the certificates that the user has provided.

use super::identity::provider;
use crate::system::sockets::set_tcp_options;
use mainstay_model::leader::EtcdLogin;
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
};
use std::{io, sync::Arc};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

#[derive(Clone)]
pub struct ExternalTls(TlsConnector);

impl ExternalTls {
    /// The error names the file that cannot be used.
    pub fn new(login: &EtcdLogin) -> Result<ExternalTls, String> {
        let certificates = |pem: &str| {
            CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect::<Vec<_>>()
        };
        let mut roots = RootCertStore::empty();
        if roots.add_parsable_certificates(certificates(&login.ca)).0 == 0 {
            return Err("the CA file has no certificate in PEM format".into());
        }
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|e| e.to_string())?;
        let config = config.with_root_certificates(roots);
        let mut config = match &login.client {
            None => config.with_no_client_auth(),
            Some((chain, key)) => {
                let key = PrivateKeyDer::from_pem_slice(key.reveal().as_bytes())
                    .map_err(|_| "the key file has no private key in PEM format")?;
                config
                    .with_client_auth_cert(certificates(chain), key)
                    .map_err(|e| format!("the certificate and its key cannot be used: {e}"))?
            }
        };
        // etcd is called with gRPC, which needs HTTP/2.
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(ExternalTls(Arc::new(config).into()))
    }

    /// Connects to `host:port`. The caller must set a timeout.
    pub async fn connect(&self, address: &str) -> io::Result<TlsStream<TcpStream>> {
        let host =
            address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_string()).map_err(io::Error::other)?;
        let stream = TcpStream::connect(address).await?;
        set_tcp_options(&stream);
        self.0.connect(name, stream).await
    }
}
