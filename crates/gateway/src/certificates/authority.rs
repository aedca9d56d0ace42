//! The installation's own CA. It signs the certificates for HTTPS and the clusters' endpoints, and
//! those that identify hosts.
//!
//! `mainstay up` creates it; the gateway only reads it, so that two processes never create two.

use super::identity::{self, Role};
use crate::system::files::{create_private_parent, write_atomically};
use mainstay_model::{
    Error, ErrorCode, Result, Secret, Time,
    fleet::{HOST_COMMON_NAME, NODE_MARKER_NAME},
};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, pem::PemObject};
use sha2::{Digest, Sha256};
use std::{
    collections::BTreeSet,
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

const CA_DAYS: i64 = 3650;
const HOST_DAYS: i64 = 90;
const NODE_DAYS: i64 = 90;
/// The size of an uncompressed P-256 point.
const PUBLIC_KEY_BYTES: usize = 65;

pub struct Authority {
    certificate: CertificateDer<'static>,
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate with its chain, and its key.
pub struct SignedCertificate {
    pub chain: Vec<CertificateDer<'static>>,
    pub key: PrivateKeyDer<'static>,
    pub until: Time,
}

impl Authority {
    pub fn certificate_file(dir: &Path) -> PathBuf {
        dir.join("ca.pem")
    }

    pub fn key_file(dir: &Path) -> PathBuf {
        dir.join("ca.key")
    }

    /// Reads the CA of this directory, or creates it where there is none. A certificate without its
    /// key is refused: a new key would make every client that trusts the certificate fail.
    pub fn open(dir: &Path, now: Time) -> Result<Self> {
        let cert = Self::certificate_file(dir);
        let key = Self::key_file(dir);
        if !key.exists() && !cert.exists() {
            create_private_parent(&key)?;
            write_atomically(
                &key,
                KeyPair::generate().map_err(Error::internal)?.serialize_pem().as_bytes(),
            )?;
        }
        // This is a separate step, so that it also completes a creation that was interrupted.
        if key.exists() && !cert.exists() {
            let pair = read_key(&key)?;
            let signed = ca_parameters(&pair, now).self_signed(&pair).map_err(Error::internal)?;
            write_atomically(&cert, signed.pem().as_bytes())?;
        }
        Authority::read(dir, now)
    }

    /// Reads the CA from this directory.
    pub fn read(dir: &Path, now: Time) -> Result<Self> {
        let cert = Self::certificate_file(dir);
        let key = Self::key_file(dir);
        if !key.exists() {
            let message = format!(
                "the key of the CA, {}, is missing: restore it from a backup, or delete {} and restart Mainstay to create a new CA, \
                 which clients then have to trust instead",
                key.display(),
                cert.display()
            );
            return Err(Error::failed(ErrorCode::CaKeyMissing, message));
        }
        let pair = read_key(&key)?;
        let certificate = CertificateDer::from_pem_file(&cert).map_err(|e| unreadable(&cert, e))?;
        let pem = std::fs::read_to_string(&cert).map_err(|e| unreadable(&cert, e))?;
        Ok(Authority { certificate, pem, issuer: Issuer::new(ca_parameters(&pair, now), pair) })
    }

    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// The SHA-256 of the CA's certificate, in hexadecimal.
    pub fn fingerprint(&self) -> String {
        identity::fingerprint(&self.certificate)
    }

    /// Signs a host's key. Returns the chain for [`Identity::install`](crate::Identity::install)
    /// and its expiry. Only host certificates are valid for client authentication. `shared` holds
    /// the names that clients use for the endpoints of all hosts.
    pub fn sign_host(
        &self,
        public_key: &str,
        address: IpAddr,
        roles: &[Role],
        shared: &[String],
        now: Time,
    ) -> Result<(String, Time)> {
        let key = hex::decode(public_key).ok().filter(|key| key.len() == PUBLIC_KEY_BYTES);
        let key = PublicKey(key.ok_or_else(|| {
            Error::invalid("public_key", "the host's public key is not readable")
        })?);
        let names: Vec<String> = roles
            .iter()
            .map(|role| role.name())
            .chain([address.to_string()])
            .chain(shared.to_vec())
            .collect();
        let mut params = CertificateParams::new(names).map_err(Error::internal)?;
        params.distinguished_name.push(DnType::CommonName, HOST_COMMON_NAME);
        params.serial_number = Some(identity::serial_number(&key.0));
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        let until = set_validity(&mut params, HOST_DAYS, now);
        Ok((
            params.signed_by(&key, &self.issuer).map_err(Error::internal)?.pem() + &self.pem,
            until,
        ))
    }

    /// Signs a certificate for an engine that terminates TLS itself. Returns one PEM text (the
    /// certificate, the CA's certificate and a new key) and the expiry. The CA is included because
    /// MariaDB clients without a CA file accept only a chain that ends in a self-signed
    /// certificate.
    pub fn sign_node(&self, names: &[String], now: Time) -> Result<(Secret, Time)> {
        let key = KeyPair::generate().map_err(Error::internal)?;
        // Mainstay's own clients trust no certificate with the marker name, so the engine cannot
        // pose as the API.
        let marked: Vec<String> =
            names.iter().cloned().chain([NODE_MARKER_NAME.to_string()]).collect();
        let mut params = CertificateParams::new(marked).map_err(Error::internal)?;
        params.distinguished_name.push(DnType::CommonName, "Mainstay node");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let until = set_validity(&mut params, NODE_DAYS, now);
        let certificate = params.signed_by(&key, &self.issuer).map_err(Error::internal)?.pem();
        Ok((
            Secret::new(format!("{certificate}{}\n{}", self.pem.trim_end(), key.serialize_pem())),
            until,
        ))
    }

    /// Creates a key and a server certificate for these host names and addresses.
    pub fn sign(&self, mut names: Vec<String>, days: i64, now: Time) -> Result<SignedCertificate> {
        let mut seen = BTreeSet::new();
        names.retain(|name| seen.insert(name.clone()));
        let key = KeyPair::generate().map_err(Error::internal)?;
        let common = names.first().cloned().unwrap_or_default();
        let mut params = CertificateParams::new(names).map_err(|e| {
            Error::invalid("public_url", format!("no certificate can be made for it: {e}"))
        })?;
        params.distinguished_name.push(DnType::CommonName, common);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        let until = set_validity(&mut params, days, now);
        let signed = params.signed_by(&key, &self.issuer).map_err(Error::internal)?;
        let key = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
        Ok(SignedCertificate {
            chain: vec![signed.der().clone(), self.certificate.clone()],
            key,
            until,
        })
    }
}

struct PublicKey(Vec<u8>);

impl PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P256_SHA256
    }
}

fn unreadable(file: &Path, reason: impl std::fmt::Display) -> Error {
    Error::integrity(format!("{} cannot be read: {reason}", file.display()))
}

fn read_key(file: &Path) -> Result<KeyPair> {
    let text = std::fs::read_to_string(file).map_err(|e| unreadable(file, e))?;
    KeyPair::from_pem(&text).map_err(|e| unreadable(file, e))
}

/// Rebuilds the CA's parameters. The key and the common name identify the issuer, so the name is
/// derived from the key.
fn ca_parameters(pair: &KeyPair, now: Time) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(
        DnType::CommonName,
        format!("Mainstay CA {}", hex::encode(&Sha256::digest(pair.public_key_pem())[..4])),
    );
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    set_validity(&mut params, CA_DAYS, now);
    params
}

/// Sets the validity period and returns its end. It starts a day early, for clocks that are behind.
fn set_validity(params: &mut CertificateParams, days: i64, now: Time) -> Time {
    let until = now.plus_days(days);
    let date = |at: Time| {
        rcgen::date_time_ymd(1970, 1, 1)
            + Duration::from_secs(at.micros().max(0).unsigned_abs() / 1_000_000)
    };
    params.not_before = date(now.plus_days(-1));
    params.not_after = date(until);
    until
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn the_certificate_of_a_node_is_no_other_identity() {
        let dir = tempfile::tempdir().unwrap();
        let now = Time::from_micros(1_795_000_000_000_000);
        let authority = Authority::open(dir.path(), now).unwrap();
        let (pem, _) = authority.sign_node(&["10.0.0.5".into(), "db.example".into()], now).unwrap();
        let chain: Vec<_> =
            CertificateDer::pem_slice_iter(pem.reveal().as_bytes()).flatten().collect();
        assert_eq!(&chain[1], authority.certificate());

        let own = rustls::server::ParsedCertificate::try_from(&chain[0]).unwrap();
        let has = |name: &str| {
            rustls::client::verify_server_name(
                &own,
                &rustls::pki_types::ServerName::try_from(name).unwrap(),
            )
            .is_ok()
        };
        assert!(has("10.0.0.5"));
        assert!(has("db.example"));
        assert!(has(NODE_MARKER_NAME));
        assert!(!has("localhost"));
        assert!(!has("127.0.0.1"));
        assert!(!has(&Role::ControlPlane.name()));

        let mut roots = rustls::RootCertStore::empty();
        roots.add(authority.certificate().clone()).unwrap();
        let clients = rustls::server::WebPkiClientVerifier::builder_with_provider(
            roots.into(),
            identity::provider(),
        )
        .build()
        .unwrap();
        let at = rustls::pki_types::UnixTime::since_unix_epoch(Duration::from_micros(
            now.micros().unsigned_abs(),
        ));
        let refusal = clients.verify_client_cert(&chain[0], &[], at).err().unwrap();
        assert!(format!("{refusal:?}").contains("InvalidPurpose"), "{refusal:?}");
    }

    #[test]
    fn a_lost_key_is_not_replaced_silently() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("tls");
        let now = Time::from_micros(1_795_000_000_000_000);
        assert_eq!(Authority::read(&dir, now).err().unwrap().code, "ca_key_missing");
        let first = Authority::open(&dir, now).unwrap();
        assert_eq!(
            Authority::open(&dir, now.plus_days(9)).unwrap().certificate(),
            first.certificate()
        );

        fs::remove_file(dir.join("ca.key")).unwrap();
        let error = Authority::open(&dir, now).err().unwrap();
        assert!(error.code == "ca_key_missing", "{error}");
        assert!(error.message.contains("ca.pem"), "{error}");
        assert!(!dir.join("ca.key").exists());

        fs::remove_file(dir.join("ca.pem")).unwrap();
        assert_ne!(
            Authority::open(&dir, now).unwrap().certificate(),
            first.certificate(),
            "both gone: a new CA"
        );
    }
}
