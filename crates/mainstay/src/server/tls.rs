//! The certificate for HTTPS: supplied by the user, or signed by the installation's own CA. Also
//! writes the gateway's TLS settings.
//!
//! The CA is created once and stored in the data directory. The server's certificate is issued
//! again at each start, for the server's current names. A browser must be told once to trust the
//! CA, by its fingerprint. With `--acme`, clients that ask for the public name get the public
//! certificate instead.

use super::{config::Config, now};
use mainstay_gateway::{Authority, TlsNotes};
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

/// No longer than browsers take.
const DAYS: i64 = 397;

pub struct HttpsConfig {
    pub config: Arc<ServerConfig>,
    /// When the first certificate of its chain ends.
    pub until: Time,
    /// The own CA, where it is one of those: its file and its fingerprint.
    pub own: Option<(PathBuf, String)>,
    /// Takes the public certificate, with `--acme`.
    pub acme: Option<Arc<Certificates>>,
}

/// `None` where plain HTTP is served: on loopback, and only where no certificate was given or is
/// ordered.
pub fn prepare(config: &Config, data_dir: &Path, host_name: &str) -> Result<Option<HttpsConfig>> {
    if let Some((cert, key)) = &config.tls {
        let (chain, key) = mainstay_gateway::read_certificate(cert, key)?;
        return Ok(Some(HttpsConfig {
            until: first_end(&chain)?,
            config: Arc::new(server(chain, key)?),
            own: None,
            acme: None,
        }));
    }
    if config.listen.ip().is_loopback() && config.acme.is_none() {
        return Ok(None);
    }
    let dir = authority_dir(data_dir);
    let ca = Authority::open(&dir, now())?;
    let signed = ca.sign(names(config, host_name), DAYS, now())?;
    let own = Some((Authority::certificate_file(&dir), fingerprint(ca.certificate())));
    let until = first_end(&signed.chain)?;
    let mut https = server(signed.chain, signed.key)?;
    let acme = config.acme.as_ref().map(|settings| add_public_name(&mut https, &settings.name));
    Ok(Some(HttpsConfig { until, config: Arc::new(https), own, acme }))
}

fn add_public_name(https: &mut ServerConfig, name: &str) -> Arc<Certificates> {
    let certificates = Arc::new(Certificates::new(name.into(), https.cert_resolver.clone(), now));
    https.cert_resolver = certificates.clone();
    https.alpn_protocols.push(CHALLENGE_PROTOCOL.to_vec());
    certificates
}

/// Where the CA is.
pub fn authority_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("tls")
}

/// What the gateway needs to speak TLS with clients: the CA, and the notes that it reads again
/// while it runs. Where the CA is damaged the endpoints go on without new certificates.
pub fn note_for_gateway(config: &Config, data_dir: &Path, host_name: &str) -> Result<()> {
    if let Err(e) = Authority::open(&authority_dir(data_dir), now()) {
        tracing::error!("endpoints of clusters get no new certificates: {e}");
    }
    let absolute = |file: &PathBuf| std::path::absolute(file);
    let given = config
        .tls
        .as_ref()
        .map(|(cert, key)| Ok::<_, Error>((absolute(cert)?, absolute(key)?)))
        .transpose()?;
    let names = names(config, host_name).into_iter().filter(|name| name.is_ascii()).collect();
    TlsNotes { names, given, clients: of_clients() }.write(&authority_dir(data_dir))
}

/// How the clients of all engines ask for TLS.
pub fn of_clients() -> ClientTls {
    let mut clients = ClientTls::default();
    for engine in mainstay_engines::all() {
        let of_engine = (engine.info().wire.client_tls)();
        clients.requests.extend(of_engine.requests);
        clients.protocols.extend(of_engine.protocols);
        clients.flag = clients.flag.or(of_engine.flag);
    }
    clients
}

fn first_end(chain: &[CertificateDer<'_>]) -> Result<Time> {
    let end = |certificate: &CertificateDer<'_>| {
        let (_, read) = X509Certificate::from_der(certificate)
            .map_err(|e| Error::invalid("tls_cert", format!("a certificate does not read: {e}")))?;
        Ok(Time::from_micros(read.validity().not_after.timestamp().saturating_mul(1_000_000)))
    };
    let ends = chain.iter().map(end).collect::<Result<Vec<_>>>()?;
    ends.into_iter()
        .min()
        .ok_or_else(|| Error::invalid("tls_cert", "the file holds no certificate"))
}

fn server(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
) -> Result<ServerConfig> {
    let mut config = mainstay_gateway::server_config(chain, key)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

/// Pairs of hexadecimal digits, as browsers show it.
fn fingerprint(certificate: &CertificateDer<'_>) -> String {
    let pairs: Vec<String> =
        Sha256::digest(certificate).iter().map(|byte| format!("{byte:02X}")).collect();
    pairs.join(":")
}

/// What browsers and the command line may call this server.
fn names(config: &Config, host_name: &str) -> Vec<String> {
    let public = config
        .public_url
        .as_deref()
        .and_then(|url| url.split_once("://"))
        .map(|(_, rest)| rest.split('/').next().unwrap_or(rest));
    let public = public.map(|authority| {
        authority
            .rsplit_once(':')
            .map_or(authority, |(host, _)| host)
            .trim_matches(['[', ']'])
            .to_string()
    });
    let listen = config.listen.ip();
    let address = if listen.is_unspecified() { outward() } else { Some(listen) };
    let is_name = |host: &&str| {
        !host.is_empty()
            && host.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'.')
    };
    let host_name = Some(host_name).filter(is_name).map(String::from);
    let mut names: Vec<String> =
        public.into_iter().chain(address.map(|a| a.to_string())).chain(host_name).collect();
    names.extend(config.shared_address.names());
    names.extend([
        "localhost".into(),
        Ipv4Addr::LOCALHOST.to_string(),
        Ipv6Addr::LOCALHOST.to_string(),
    ]);
    names
}

/// The address this machine has towards others. Nothing is sent.
pub(super) fn outward() -> Option<IpAddr> {
    let socket = UdpSocket::bind(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0))).ok()?;
    socket.connect(SocketAddr::from((Ipv4Addr::new(192, 0, 2, 1), 9))).ok()?;
    socket.local_addr().ok().map(|a| a.ip())
}
