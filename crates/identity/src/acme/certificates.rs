//! Chooses the certificate for each TLS connection to the API.
//!
//! Only a client that asks for the public name gets the public certificate, and only while that is
//! valid. All others get the one of Mainstay's own CA, which the command line on this machine
//! trusts.

use super::failure::Failure;
use mainstay_model::{Secret, Time};
use parking_lot::Mutex;
use rcgen::{CertificateParams, CustomExtension, KeyPair};
use rustls::{
    crypto::aws_lc_rs::default_provider,
    pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, pem::PemObject},
    server::{ClientHello, ParsedCertificate, ResolvesServerCert},
    sign::CertifiedKey,
};
use std::sync::Arc;
use x509_parser::parse_x509_certificate;

/// The ALPN protocol of the challenge TLS-ALPN-01 (RFC 8737).
pub const CHALLENGE_PROTOCOL: &[u8] = b"acme-tls/1";

type AnyError = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug)]
pub struct Certificates {
    name: String,
    fallback: Arc<dyn ResolvesServerCert>,
    public: Mutex<Option<AcmeKey>>,
    challenge: Mutex<Option<Arc<CertifiedKey>>>,
    clock: fn() -> Time,
}

#[derive(Debug)]
pub(super) struct AcmeKey {
    key: Arc<CertifiedKey>,
    pub(super) until: Time,
}

impl Certificates {
    pub fn new(
        name: String,
        fallback: Arc<dyn ResolvesServerCert>,
        clock: fn() -> Time,
    ) -> Certificates {
        Certificates {
            name,
            fallback,
            public: Mutex::default(),
            challenge: Mutex::default(),
            clock,
        }
    }

    /// Starts serving a stored certificate.
    pub fn load(&self, chain: &str, key: &Secret) -> Result<(), Failure> {
        self.serve(self.read(chain, key)?);
        Ok(())
    }

    pub(super) fn read(&self, chain: &str, key: &Secret) -> Result<AcmeKey, Failure> {
        parse(&self.name, chain, key).map_err(|e| {
            Failure::new(format!("the certificate of the CA cannot be used ({e}); check the CA"))
        })
    }

    pub(super) fn serve(&self, public: AcmeKey) {
        *self.public.lock() = Some(public);
    }

    /// Creates the certificate for TLS-ALPN-01. `digest` is the SHA-256 of the key authorization.
    pub(super) fn begin_challenge(&self, digest: &[u8]) -> Result<(), AnyError> {
        let mut params = CertificateParams::new(vec![self.name.clone()])?;
        params.custom_extensions = vec![CustomExtension::new_acme_identifier(digest)];
        let pair = KeyPair::generate()?;
        let certificate = params.self_signed(&pair)?;
        let key = default_provider()
            .key_provider
            .load_private_key(PrivatePkcs8KeyDer::from(pair.serialize_der()).into())?;
        // `CertifiedKey::from_der` would refuse the critical extension.
        *self.challenge.lock() =
            Some(Arc::new(CertifiedKey::new(vec![certificate.der().clone()], key)));
        Ok(())
    }

    pub(super) fn end_challenge(&self) {
        *self.challenge.lock() = None;
    }

    fn valid_public(&self) -> Option<Arc<CertifiedKey>> {
        let now = (self.clock)();
        self.public
            .lock()
            .as_ref()
            .filter(|public| now < public.until)
            .map(|public| public.key.clone())
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_public_name =
            hello.server_name().is_some_and(|name| name.eq_ignore_ascii_case(&self.name));
        let is_challenge = hello.alpn().is_some_and(|protocols| protocols.eq([CHALLENGE_PROTOCOL]));
        match (is_public_name, is_challenge) {
            (true, true) => self.challenge.lock().clone(),
            (true, false) => self.valid_public().or_else(|| self.fallback.resolve(hello)),
            (false, _) => self.fallback.resolve(hello),
        }
    }
}

/// Checks that the chain is for this name and this key.
fn parse(name: &str, chain: &str, key: &Secret) -> Result<AcmeKey, AnyError> {
    let chain = CertificateDer::pem_slice_iter(chain.as_bytes()).collect::<Result<Vec<_>, _>>()?;
    let key = PrivateKeyDer::from_pem_slice(key.reveal().as_bytes())?;
    let key = Arc::new(CertifiedKey::from_der(chain, key, &default_provider())?);
    let certificate = key.end_entity_cert()?;
    rustls::client::verify_server_name(
        &ParsedCertificate::try_from(certificate)?,
        &ServerName::try_from(name)?,
    )?;
    let until = expiry(certificate)?;
    Ok(AcmeKey { key, until })
}

fn expiry(certificate: &CertificateDer<'_>) -> Result<Time, AnyError> {
    let (_, fields) = parse_x509_certificate(certificate).map_err(|e| e.to_string())?;
    Ok(Time::default().plus_seconds(fields.validity().not_after.timestamp()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_must_fit_the_name_and_the_key() {
        let pair = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec!["db.test".to_string()]).unwrap();
        params.not_after = rcgen::date_time_ymd(2030, 1, 1);
        let chain = params.self_signed(&pair).unwrap().pem();
        let key = Secret::new(pair.serialize_pem());
        let other_key = Secret::new(KeyPair::generate().unwrap().serialize_pem());
        assert_eq!(
            Some(parse("db.test", &chain, &key).unwrap().until),
            Time::parse("2030-01-01T00:00:00Z")
        );
        assert!(parse("other.test", &chain, &key).is_err());
        assert!(parse("db.test", &chain, &other_key).is_err());
        assert!(parse("db.test", "", &key).is_err());
    }
}
