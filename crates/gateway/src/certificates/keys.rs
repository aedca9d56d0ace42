//! Turns a certificate and its key into the configuration of a TLS server.

use super::identity::provider;
use mainstay_model::{Error, Result, text};
use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use std::path::Path;

/// Reads the certificate chain and the key that `--tls-cert` and `--tls-key` name.
pub fn read_certificate(
    cert: &Path,
    key: &Path,
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)> {
    // A byte-order mark would hide the first of the certificates, which is the server's own.
    let read = |path: &Path, field: &str| {
        let text = std::fs::File::open(path).map_err(Error::from).and_then(text::read);
        text.map_err(|e| Error::invalid(field, format!("{} cannot be read: {e}", path.display())))
    };
    let invalid_pem = |e: rustls::pki_types::pem::Error, path: &Path, field: &str| {
        Error::invalid(field, format!("{} cannot be read as PEM: {e}", path.display()))
    };
    let chain = CertificateDer::pem_slice_iter(read(cert, "tls_cert")?.as_bytes())
        .collect::<Result<Vec<_>, _>>();
    let chain = chain.map_err(|e| invalid_pem(e, cert, "tls_cert"))?;
    let key = PrivateKeyDer::from_pem_slice(read(key, "tls_key")?.as_bytes())
        .map_err(|e| invalid_pem(e, key, "tls_key"))?;
    Ok((chain, key))
}

pub fn server_config(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<ServerConfig> {
    let builder = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(Error::internal)?;
    let unusable =
        |e| Error::invalid("tls_cert", format!("the certificate and its key cannot be used: {e}"));
    builder.with_no_client_auth().with_single_cert(chain, key).map_err(unusable)
}
