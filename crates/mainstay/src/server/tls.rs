//! The certificate for HTTPS: supplied by the user, or signed by the installation's own CA. Also
//! writes the gateway's TLS settings.
//!
//! The CA is created once and stored in the data directory. The server's certificate is issued
//! again at each start, for the server's current names. A browser must be told once to trust the
//! CA, by its fingerprint. With `--acme`, clients that ask for the public name get the public
//! certificate instead.

use super::{config::Config, now};
use mainstay_gateway::{Authority, TlsSettings};
use mainstay_identity::acme::{CHALLENGE_PROTOCOL, Certificates};
use mainstay_model::{Error, Result, Time, route::ClientTls};
use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer},
};
use sha2::{Digest, Sha256};
use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    path::{Path, PathBuf},
    sync::Arc,
};
use x509_parser::prelude::{FromDer, X509Certificate};

/// The longest validity that browsers accept.
const VALIDITY_DAYS: i64 = 397;

pub struct HttpsConfig {
    pub config: Arc<ServerConfig>,
    /// The earliest expiry of a certificate in the chain.
    pub until: Time,
    /// The file and the fingerprint of Mainstay's own CA, if that has signed the certificate.
    pub own_ca: Option<(PathBuf, String)>,
    /// Receives the public certificate if `--acme` is given.
    pub acme: Option<Arc<Certificates>>,
}

/// Prepares HTTPS for the API. Returns `None` for plain HTTP, which is served only on a loopback
/// address and if no certificate is given or ordered.
pub fn prepare(config: &Config, data_dir: &Path, host_name: &str) -> Result<Option<HttpsConfig>> {
    if let Some((cert, key)) = &config.tls {
        let (chain, key) = mainstay_gateway::read_certificate(cert, key)?;
        return Ok(Some(HttpsConfig {
            until: earliest_expiry(&chain)?,
            config: Arc::new(server_config(chain, key)?),
            own_ca: None,
            acme: None,
        }));
    }
    if config.listen.ip().is_loopback() && config.acme.is_none() {
        return Ok(None);
    }
    let dir = authority_dir(data_dir);
    let ca = Authority::open(&dir, now())?;
    let signed = ca.sign(server_names(config, host_name), VALIDITY_DAYS, now())?;
    let own_ca = Some((Authority::certificate_file(&dir), fingerprint(ca.certificate())));
    let until = earliest_expiry(&signed.chain)?;
    let mut https = server_config(signed.chain, signed.key)?;
    let acme = config.acme.as_ref().map(|settings| add_public_name(&mut https, &settings.name));
    Ok(Some(HttpsConfig { until, config: Arc::new(https), own_ca, acme }))
}

fn add_public_name(https: &mut ServerConfig, name: &str) -> Arc<Certificates> {
    let certificates = Arc::new(Certificates::new(name.into(), https.cert_resolver.clone(), now));
    https.cert_resolver = certificates.clone();
    https.alpn_protocols.push(CHALLENGE_PROTOCOL.to_vec());
    certificates
}

/// Returns the directory of the CA.
pub fn authority_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("tls")
}

/// Creates what the gateway needs for TLS with clients: the CA, and the settings that it rereads
/// while it runs. If the CA is damaged, the endpoints continue without new certificates.
pub fn prepare_for_gateway(config: &Config, data_dir: &Path, host_name: &str) -> Result<()> {
    if let Err(e) = Authority::open(&authority_dir(data_dir), now()) {
        tracing::error!("endpoints of clusters get no new certificates: {e}");
    }
    let absolute = |file: &PathBuf| std::path::absolute(file);
    let given = config
        .tls
        .as_ref()
        .map(|(cert, key)| Ok::<_, Error>((absolute(cert)?, absolute(key)?)))
        .transpose()?;
    let names =
        server_names(config, host_name).into_iter().filter(|name| name.is_ascii()).collect();
    TlsSettings { names, given, clients: client_tls() }.write(&authority_dir(data_dir))
}

/// Returns the ways in which the clients of all engines ask for TLS.
pub fn client_tls() -> ClientTls {
    let mut clients = ClientTls::default();
    for engine in mainstay_engines::all() {
        let engine_tls = (engine.info().wire.client_tls)();
        clients.requests.extend(engine_tls.requests);
        clients.protocols.extend(engine_tls.protocols);
        clients.flag = clients.flag.or(engine_tls.flag);
    }
    clients
}

fn earliest_expiry(chain: &[CertificateDer<'_>]) -> Result<Time> {
    let expiry = |certificate: &CertificateDer<'_>| {
        let (_, parsed) = X509Certificate::from_der(certificate)
            .map_err(|e| Error::invalid("tls_cert", format!("a certificate does not read: {e}")))?;
        Ok(Time::from_micros(parsed.validity().not_after.timestamp().saturating_mul(1_000_000)))
    };
    let expiries = chain.iter().map(expiry).collect::<Result<Vec<_>>>()?;
    expiries
        .into_iter()
        .min()
        .ok_or_else(|| Error::invalid("tls_cert", "the file holds no certificate"))
}

fn server_config(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<ServerConfig> {
    let mut config = mainstay_gateway::server_config(chain, key)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

/// Formats a certificate's SHA-256 fingerprint as browsers show it.
fn fingerprint(certificate: &CertificateDer<'_>) -> String {
    let pairs: Vec<String> =
        Sha256::digest(certificate).iter().map(|byte| format!("{byte:02X}")).collect();
    pairs.join(":")
}

/// Returns the host of a URL, without the brackets of an IPv6 address.
fn url_host(url: &str) -> Option<String> {
    let authority = url.split_once("://")?.1.split('/').next()?;
    let host = match authority.strip_prefix('[') {
        Some(bracketed) => bracketed.split(']').next(),
        None => authority.split(':').next(),
    };
    host.map(String::from)
}

/// Returns the names and addresses under which clients may reach this server.
fn server_names(config: &Config, host_name: &str) -> Vec<String> {
    let public = config.public_url.as_deref().and_then(url_host);
    let listen = config.listen.ip();
    let address = if listen.is_unspecified() { outward_address() } else { Some(listen) };
    let is_name = |host: &&str| {
        !host.is_empty()
            && host.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'.')
    };
    let host_name = Some(host_name).filter(is_name).map(String::from);
    let mut names: Vec<String> = public
        .into_iter()
        .chain(address.map(|address| address.to_string()))
        .chain(host_name)
        .collect();
    names.extend(config.shared_address.names());
    names.extend([
        "localhost".into(),
        Ipv4Addr::LOCALHOST.to_string(),
        Ipv6Addr::LOCALHOST.to_string(),
    ]);
    names
}

/// Returns this machine's address on its default route. No packet is sent.
pub(super) fn outward_address() -> Option<IpAddr> {
    let socket = UdpSocket::bind(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0))).ok()?;
    // This address is reserved for documentation, so only the default route leads to it.
    socket.connect(SocketAddr::from((Ipv4Addr::new(192, 0, 2, 1), 9))).ok()?;
    socket.local_addr().ok().map(|address| address.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_its_host_with_and_without_a_port() {
        for (url, host) in [
            ("https://[2001:db8::1]", "2001:db8::1"),
            ("https://[2001:db8::1]:8420/", "2001:db8::1"),
            ("https://db.example:8420/path", "db.example"),
            ("https://db.example", "db.example"),
        ] {
            assert_eq!(url_host(url).as_deref(), Some(host));
        }
    }
}
