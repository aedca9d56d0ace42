//! A host's identity towards other hosts: its key, its certificate from the installation's CA, and
//! mutual TLS with both.
//!
//! The files are read for each connection, so that every process uses a renewed certificate at
//! once. The caller must check whether a host with a valid certificate still belongs to the
//! installation.

use crate::system::{
    files::{create_private_parent, write_atomically},
    sockets::set_tcp_options,
};
use mainstay_model::{Error, HostId, Result};
use rcgen::{KeyPair, PublicKeyData};
use rustls::{
    ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{CryptoProvider, verify_tls13_signature},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::{ParsedCertificate, WebPkiClientVerifier},
    version::TLS13,
};
use sha2::{Digest, Sha256};
use std::{
    collections::BTreeSet,
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The role that a certificate proves.
#[derive(Debug, Clone, Copy)]
pub enum Role<'a> {
    ControlPlane,
    Host(&'a HostId),
}

impl Role<'_> {
    /// Returns the role's name in certificates. It ends in `.invalid`, so no endpoint can have it.
    pub(crate) fn name(self) -> String {
        match self {
            Role::ControlPlane => "control.mainstay.invalid".into(),
            Role::Host(id) => format!("{}.host.mainstay.invalid", id.as_str().replace('_', "-")),
        }
    }

    fn server_name(self) -> io::Result<ServerName<'static>> {
        ServerName::try_from(self.name()).map_err(io::Error::other)
    }
}

/// A connected peer, with its certificate from the CA if it sent one.
#[derive(Debug, Clone)]
pub struct Peer(Option<CertificateDer<'static>>);

impl Peer {
    /// Whether the peer's certificate has this role. A peer without a certificate has none.
    pub fn is(&self, role: Role) -> bool {
        let Some(certificate) = self.0.as_ref().and_then(|c| ParsedCertificate::try_from(c).ok())
        else {
            return false;
        };
        role.server_name().is_ok_and(|name| verify_server_name(&certificate, &name).is_ok())
    }
}

/// The directory with this host's key and certificates.
#[derive(Debug, Clone)]
pub struct Identity {
    dir: PathBuf,
}

impl Identity {
    pub fn of(data_dir: &Path) -> Identity {
        Identity { dir: data_dir.join("agent/identity") }
    }

    /// Returns the paths of the chain, the key and the CA's certificate, for other programs.
    pub fn files(&self) -> [PathBuf; 3] {
        ["chain.pem", "key.pem", "ca.pem"].map(|name| self.dir.join(name))
    }

    /// Returns the public key in hexadecimal. The first call creates the key.
    pub fn public_key(&self) -> Result<String> {
        let file = self.dir.join("key.pem");
        if !file.exists() {
            create_private_parent(&file)?;
            write_atomically(
                &file,
                KeyPair::generate().map_err(Error::internal)?.serialize_pem().as_bytes(),
            )?;
        }
        let pair = KeyPair::from_pem(&std::fs::read_to_string(&file)?);
        Ok(hex::encode(
            pair.map_err(|e| Error::integrity(format!("{} cannot be read: {e}", file.display())))?
                .der_bytes(),
        ))
    }

    /// Saves `chain`: the host's certificate followed by the CA's, in PEM.
    pub fn install(&self, chain: &str) -> Result<()> {
        let certificates: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(chain.as_bytes()).collect();
        let key =
            PrivateKeyDer::from_pem_file(self.dir.join("key.pem")).map_err(Error::internal)?;
        let certificates = certificates
            .ok()
            .filter(|chain| chain.len() == 2)
            .ok_or_else(|| Error::malformed("the host's certificate is not readable"))?;
        rustls::sign::CertifiedKey::from_der(certificates, key, &provider()).map_err(|e| {
            Error::malformed(format!("the certificate is not for this host's key: {e}"))
        })?;
        let ca = chain.rfind("-----BEGIN").map_or("", |at| &chain[at..]);
        write_atomically(&self.dir.join("ca.pem"), ca.as_bytes())?;
        Ok(write_atomically(&self.dir.join("chain.pem"), chain.as_bytes())?)
    }

    /// Writes a revocation list of all certificates for these public keys, if there are any, and
    /// returns its file. It is for etcd, which reads only the serial numbers, so the host's own key
    /// signs it.
    pub fn revoke(&self, public_keys: &BTreeSet<String>) -> Result<Option<PathBuf>> {
        if public_keys.is_empty() {
            return Ok(None);
        }
        let since = rcgen::date_time_ymd(2020, 1, 1);
        let revoked = |key: Vec<u8>| rcgen::RevokedCertParams {
            serial_number: serial_number(&key),
            revocation_time: since,
            reason_code: None,
            invalidity_date: None,
        };
        let list = rcgen::CertificateRevocationListParams {
            this_update: since,
            next_update: rcgen::date_time_ymd(9999, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: public_keys
                .iter()
                .filter_map(|key| hex::decode(key).ok())
                .map(revoked)
                .collect(),
            key_identifier_method: rcgen::KeyIdMethod::Sha256,
        };
        let host_key = KeyPair::from_pem(&std::fs::read_to_string(self.dir.join("key.pem"))?)
            .map_err(Error::internal)?;
        let signed = list
            .signed_by(&rcgen::Issuer::new(rcgen::CertificateParams::default(), host_key))
            .map_err(Error::internal)?;
        let file = self.dir.join("revoked.crl");
        write_atomically(&file, signed.der())?;
        Ok(Some(file))
    }

    /// Returns this host's chain, its key, and the CA at the end of the chain as the only trusted
    /// root.
    fn read_credentials(
        &self,
    ) -> io::Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>, Arc<RootCertStore>)>
    {
        let unreadable = |e| {
            io::Error::other(format!(
                "the certificate of this host in {} cannot be read: {e}",
                self.dir.display()
            ))
        };
        let chain: Vec<_> = CertificateDer::pem_file_iter(self.dir.join("chain.pem"))
            .and_then(Iterator::collect)
            .map_err(unreadable)?;
        let key = PrivateKeyDer::from_pem_file(self.dir.join("key.pem")).map_err(unreadable)?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(chain.last().cloned());
        Ok((chain, key, Arc::new(roots)))
    }

    /// Connects with mutual TLS. Fails unless the server's certificate has this role.
    pub async fn connect(
        &self,
        address: SocketAddr,
        role: Role<'_>,
    ) -> io::Result<client::TlsStream<TcpStream>> {
        let (chain, key, roots) = self.read_credentials()?;
        let config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(io::Error::other)?;
        handshake(
            config
                .with_root_certificates(roots)
                .with_client_auth_cert(chain, key)
                .map_err(io::Error::other)?,
            address,
            role,
        )
        .await
    }

    /// Makes the server's side of the handshake. A client without a certificate is accepted too, so
    /// that a new machine can join. The caller must therefore check the [`Peer`].
    pub async fn accept(
        &self,
        stream: TcpStream,
    ) -> io::Result<(server::TlsStream<TcpStream>, Peer)> {
        let (chain, key, roots) = self.read_credentials()?;
        let clients = WebPkiClientVerifier::builder_with_provider(roots, provider())
            .allow_unauthenticated()
            .build();
        let config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(io::Error::other)?;
        let config = config
            .with_client_cert_verifier(clients.map_err(io::Error::other)?)
            .with_single_cert(chain, key);
        let mut config = config.map_err(io::Error::other)?;
        // Each connection has its own configuration, so no session could be resumed.
        config.send_tls13_tickets = 0;
        set_tcp_options(&stream);
        let stream = timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(Arc::new(config)).accept(stream))
            .await??;
        let peer = Peer(stream.get_ref().1.peer_certificates().and_then(<[_]>::first).cloned());
        Ok((stream, peer))
    }
}

/// Connects a machine that has no certificate yet to the control plane. The server's CA must have
/// this fingerprint.
pub async fn connect_to_join(
    address: SocketAddr,
    fingerprint: &str,
) -> io::Result<client::TlsStream<TcpStream>> {
    let config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(io::Error::other)?;
    let config = config
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(PinnedCaVerifier(fingerprint.into())));
    handshake(config.with_no_client_auth(), address, Role::ControlPlane).await
}

/// Returns the serial number of every certificate for this key, including those that earlier
/// versions signed.
pub(crate) fn serial_number(public_key: &[u8]) -> rcgen::SerialNumber {
    let mut number = Sha256::digest(public_key)[..20].to_vec();
    // A serial number must be positive, and has at most 20 bytes.
    number[0] &= 0x7f;
    number.into()
}

pub(crate) fn fingerprint(certificate: &CertificateDer<'_>) -> String {
    hex::encode(Sha256::digest(certificate))
}

async fn handshake(
    mut config: ClientConfig,
    address: SocketAddr,
    role: Role<'_>,
) -> io::Result<client::TlsStream<TcpStream>> {
    // etcd requires ALPN; agents and gateways ignore it.
    config.alpn_protocols = vec![b"h2".to_vec()];
    let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, "no answer");
    let stream =
        timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await.map_err(timed_out)??;
    set_tcp_options(&stream);
    timeout(
        HANDSHAKE_TIMEOUT,
        TlsConnector::from(Arc::new(config)).connect(role.server_name()?, stream),
    )
    .await
    .map_err(timed_out)?
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

/// Trusts the CA that the server sends along, if it has this fingerprint.
#[derive(Debug)]
struct PinnedCaVerifier(String);

impl ServerCertVerifier for PinnedCaVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let ca = intermediates.iter().find(|c| fingerprint(c) == self.0);
        let mut roots = RootCertStore::empty();
        roots.add(
            ca.ok_or_else(|| {
                rustls::Error::General("the server is not the one that made this token".into())
            })?
            .clone(),
        )?;
        let end_entity = ParsedCertificate::try_from(end_entity)?;
        verify_server_cert_signed_by_trust_anchor(
            &end_entity,
            &roots,
            &[],
            now,
            provider().signature_verification_algorithms.all,
        )?;
        verify_server_name(&end_entity, name).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Signature {
        Err(rustls::Error::General("hosts speak TLS 1.3".into()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Signature {
        verify_tls13_signature(
            message,
            certificate,
            signed,
            &provider().signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

type Signature = Result<HandshakeSignatureValid, rustls::Error>;
