//! A host's identity towards other hosts: its key, its certificate from the installation's CA, and
//! mutual TLS with both.
//!
//! The files are read for each connection, so that every process uses a renewed certificate at
//! once. The caller must check whether a host with a valid certificate still belongs to the
//! installation.

use crate::system::{
    files::{private_parent, write_atomically},
    sockets::tune,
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

const CONNECT_LIMIT: Duration = Duration::from_secs(3);
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);

/// What a certificate is good for.
#[derive(Debug, Clone, Copy)]
pub enum Role<'a> {
    ControlPlane,
    Host(&'a HostId),
}

impl Role<'_> {
    /// A name that the DNS never has, so no certificate of an endpoint has it either.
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

/// Who has connected: a peer with a certificate of the CA, or without any.
#[derive(Debug, Clone)]
pub struct Peer(Option<CertificateDer<'static>>);

impl Peer {
    pub fn is(&self, role: Role) -> bool {
        let Some(certificate) = self.0.as_ref().and_then(|c| ParsedCertificate::try_from(c).ok())
        else {
            return false;
        };
        role.server_name().is_ok_and(|name| verify_server_name(&certificate, &name).is_ok())
    }
}

#[derive(Debug, Clone)]
pub struct Identity {
    dir: PathBuf,
}

impl Identity {
    pub fn of(data_dir: &Path) -> Identity {
        Identity { dir: data_dir.join("agent/identity") }
    }

    /// Its chain, its key and the CA's certificate, for other programs.
    pub fn files(&self) -> [PathBuf; 3] {
        ["chain.pem", "key.pem", "ca.pem"].map(|name| self.dir.join(name))
    }

    /// Hexadecimal. The key is made at the first call.
    pub fn public_key(&self) -> Result<String> {
        let file = self.dir.join("key.pem");
        if !file.exists() {
            private_parent(&file)?;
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

    /// `chain` is the host's certificate and that of the CA, in PEM.
    pub fn install(&self, chain: &str) -> Result<()> {
        let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain.as_bytes()).collect();
        let key =
            PrivateKeyDer::from_pem_file(self.dir.join("key.pem")).map_err(Error::internal)?;
        let read = read
            .ok()
            .filter(|chain| chain.len() == 2)
            .ok_or_else(|| Error::malformed("the host's certificate is not readable"))?;
        rustls::sign::CertifiedKey::from_der(read, key, &provider()).map_err(|e| {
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
        let own = KeyPair::from_pem(&std::fs::read_to_string(self.dir.join("key.pem"))?)
            .map_err(Error::internal)?;
        let signed = list
            .signed_by(&rcgen::Issuer::new(rcgen::CertificateParams::default(), own))
            .map_err(Error::internal)?;
        let file = self.dir.join("revoked.crl");
        write_atomically(&file, signed.der())?;
        Ok(Some(file))
    }

    fn read(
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

    /// An error unless whoever answers there has this role.
    pub async fn connect(
        &self,
        to: SocketAddr,
        role: Role<'_>,
    ) -> io::Result<client::TlsStream<TcpStream>> {
        let (chain, key, roots) = self.read()?;
        let config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(io::Error::other)?;
        handshake(
            config
                .with_root_certificates(roots)
                .with_client_auth_cert(chain, key)
                .map_err(io::Error::other)?,
            to,
            role,
        )
        .await
    }

    pub async fn accept(
        &self,
        stream: TcpStream,
    ) -> io::Result<(server::TlsStream<TcpStream>, Peer)> {
        let (chain, key, roots) = self.read()?;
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
        config.send_tls13_tickets = 0;
        tune(&stream);
        let stream =
            timeout(HANDSHAKE_LIMIT, TlsAcceptor::from(Arc::new(config)).accept(stream)).await??;
        let peer = Peer(stream.get_ref().1.peer_certificates().and_then(<[_]>::first).cloned());
        Ok((stream, peer))
    }
}

/// For a machine that has no certificate yet: connects to the control plane whose CA has this
/// fingerprint, and to no other.
pub async fn connect_to_join(
    to: SocketAddr,
    fingerprint: &str,
) -> io::Result<client::TlsStream<TcpStream>> {
    let config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(io::Error::other)?;
    let config = config
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(PinnedCaVerifier(fingerprint.into())));
    handshake(config.with_no_client_auth(), to, Role::ControlPlane).await
}

/// Of every certificate for this public key, also of those that earlier versions signed.
pub(crate) fn serial_number(public_key: &[u8]) -> rcgen::SerialNumber {
    let mut number = Sha256::digest(public_key)[..20].to_vec();
    number[0] &= 0x7f;
    number.into()
}

pub(crate) fn fingerprint(certificate: &CertificateDer<'_>) -> String {
    hex::encode(Sha256::digest(certificate))
}

async fn handshake(
    mut config: ClientConfig,
    to: SocketAddr,
    role: Role<'_>,
) -> io::Result<client::TlsStream<TcpStream>> {
    // etcd wants to hear it; agents and gateways do not listen.
    config.alpn_protocols = vec![b"h2".to_vec()];
    let silent = |_| io::Error::new(io::ErrorKind::TimedOut, "no answer");
    let stream = timeout(CONNECT_LIMIT, TcpStream::connect(to)).await.map_err(silent)??;
    tune(&stream);
    timeout(
        HANDSHAKE_LIMIT,
        TlsConnector::from(Arc::new(config)).connect(role.server_name()?, stream),
    )
    .await
    .map_err(silent)?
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
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let ca = others.iter().find(|c| fingerprint(c) == self.0);
        let mut roots = RootCertStore::empty();
        roots.add(
            ca.ok_or_else(|| {
                rustls::Error::General("the server is not the one that made this token".into())
            })?
            .clone(),
        )?;
        let own = ParsedCertificate::try_from(own)?;
        verify_server_cert_signed_by_trust_anchor(
            &own,
            &roots,
            &[],
            now,
            provider().signature_verification_algorithms.all,
        )?;
        verify_server_name(&own, name).map(|()| ServerCertVerified::assertion())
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
