//! Connects to a migration source at its validated IP address. The certificate is verified against
//! the host name that the user gave.

use crate::connect::Session;
use mainstay_drivers::{Result, migration::SourceDatabase};
use mainstay_engine_support::{
    host_files,
    migrating::{SOURCE, said, trusted_certificates},
};
use mainstay_model::{Error, ErrorCode, migration::SourceTls};
use redis::{AsyncConnectionConfig, ProtocolVersion, RedisConnectionInfo, aio::AsyncPushSender};
use std::{fmt::Display, sync::Arc, time::Duration};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::{
    TlsConnector,
    rustls::{
        self, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
        client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        crypto::{
            WebPkiSupportedAlgorithms, aws_lc_rs, verify_tls12_signature, verify_tls13_signature,
        },
        pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject},
    },
};

const CONNECT: Duration = Duration::from_secs(5);
/// Large values take their time.
pub(super) const ANSWER: Duration = Duration::from_secs(300);

pub(super) async fn session(source: &SourceDatabase) -> Result<Session> {
    open(source, ProtocolVersion::RESP2, AsyncConnectionConfig::new()).await
}

/// One that the server may send messages to.
pub(super) async fn listening(
    source: &SourceDatabase,
    to: impl AsyncPushSender,
) -> Result<Session> {
    open(source, ProtocolVersion::RESP3, AsyncConnectionConfig::new().set_push_sender(to)).await
}

async fn open(
    source: &SourceDatabase,
    protocol: ProtocolVersion,
    config: AsyncConnectionConfig,
) -> Result<Session> {
    let mut login = RedisConnectionInfo::default().set_protocol(protocol).set_skip_set_lib_name();
    if !source.user.is_empty() {
        login = login.set_username(&source.user);
    }
    if !source.password.reveal().is_empty() {
        login = login.set_password(source.password.reveal());
    }
    let config = config.set_response_timeout(Some(ANSWER));
    let opening = async {
        let stream =
            TcpStream::connect((source.address, source.port)).await.map_err(unreachable)?;
        stream.set_nodelay(true)?;
        if source.tls == SourceTls::Off {
            return Session::over(SOURCE, stream, &login, config).await;
        }
        let name = ServerName::try_from(source.host.clone()).map_err(unreachable)?;
        let stream = TlsConnector::from(Arc::new(tls(source).await?))
            .connect(name, stream)
            .await
            .map_err(unreachable)?;
        Session::over(SOURCE, stream, &login, config).await
    };
    timeout(CONNECT, opening).await.unwrap_or_else(|_| Err(unreachable("no answer to the login")))
}

fn unreachable(why: impl Display) -> Error {
    Error::unavailable(
        ErrorCode::SourceUnreachable,
        format!("{SOURCE} cannot be reached: {}", said(&why.to_string())),
    )
}

async fn tls(source: &SourceDatabase) -> Result<ClientConfig> {
    let provider = aws_lc_rs::default_provider();
    let any = AnyCertificate(provider.signature_verification_algorithms);
    let config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .map_err(Error::internal)?;
    if source.tls == SourceTls::Require {
        return Ok(config
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(any))
            .with_no_client_auth());
    }
    let pem = match &source.ca {
        Some(ca) => ca.clone().into_bytes(),
        None => host_files::read(trusted_certificates()).unwrap_or_default(),
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&pem).flatten());
    Ok(config.with_root_certificates(roots).with_no_client_auth())
}

/// For `--tls require`: the connection is encrypted, whoever is at its other end.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

type Verdict<T> = std::result::Result<T, rustls::Error>;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Verdict<ServerCertVerified> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        of: &[u8],
        by: &CertificateDer<'_>,
        is: &DigitallySignedStruct,
    ) -> Verdict<HandshakeSignatureValid> {
        verify_tls12_signature(of, by, is, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        of: &[u8],
        by: &CertificateDer<'_>,
        is: &DigitallySignedStruct,
    ) -> Verdict<HandshakeSignatureValid> {
        verify_tls13_signature(of, by, is, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
