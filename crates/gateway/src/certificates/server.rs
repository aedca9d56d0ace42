//! Chooses the certificate that a client gets.
//!
//! The installation's CA signs one certificate for each address that clients connect to: on first
//! use, and again a month before it expires. Open sessions are not affected. The settings that
//! `mainstay up` writes next to the CA's files are reloaded every few seconds, so no change needs a
//! restart.

use super::{
    authority::Authority,
    keys::{read_certificate, server_config},
    nodes::NodeCertificateCache,
};
use crate::system::files::{create_private_parent, write_atomically};
use mainstay_model::{Error, ErrorCode, Result, Time, route::ClientTls};
use parking_lot::Mutex;
use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, ServerName},
    server::ParsedCertificate,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::HashMap,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::time::sleep;

const VALIDITY_DAYS: i64 = 90;
const RENEW_BEFORE_DAYS: i64 = 30;
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);
/// Limits the cache, because a wildcard listener can be reached at millions of loopback addresses.
const MAX_CACHED_ADDRESSES: usize = 1_000;

#[derive(Debug, Clone)]
pub struct TlsOptions {
    /// The directory of the CA and of [`TlsSettings`].
    pub dir: PathBuf,
    pub clock: fn() -> Time,
}

/// The TLS settings that `mainstay up` writes for the gateway.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TlsSettings {
    /// This machine's host names and addresses, in addition to the address that a client connected
    /// to.
    #[serde(default)]
    pub names: Vec<String>,
    /// The files of the user's certificate and key. Clients get this certificate if its names
    /// match.
    #[serde(default)]
    pub given: Option<(PathBuf, PathBuf)>,
    /// How the clients of all engines start TLS.
    #[serde(default)]
    pub clients: ClientTls,
}

impl TlsSettings {
    fn file(dir: &Path) -> PathBuf {
        dir.join("gateway.json")
    }

    pub fn write(&self, dir: &Path) -> Result<()> {
        let file = TlsSettings::file(dir);
        create_private_parent(&file)?;
        let text = serde_json::to_vec(self).map_err(Error::internal)?;
        write_atomically(&file, &text).map_err(|e| Error::from(e).context(file.display()))
    }
}

pub(crate) struct Certificates {
    /// `None` if the gateway runs without TLS.
    options: Option<TlsOptions>,
    material: Mutex<Arc<Material>>,
    /// The certificates that the CA has signed, by the address that clients connect to.
    signed: Mutex<HashMap<IpAddr, CachedServerConfig>>,
    pub(crate) nodes: NodeCertificateCache,
}

/// The settings and certificates as they were last read successfully.
#[derive(Default)]
struct Material {
    /// The content of each file, only to detect a change. `None` stands for an unreadable file.
    files: Vec<Option<Vec<u8>>>,
    settings: Arc<TlsSettings>,
    authority: Option<Arc<Authority>>,
    /// The certificate of `--tls-cert`.
    given: Option<UserCertificate>,
}

#[derive(Clone)]
struct UserCertificate {
    certificate: CertificateDer<'static>,
    config: Arc<ServerConfig>,
}

struct CachedServerConfig {
    config: Arc<ServerConfig>,
    until: Time,
}

impl Certificates {
    pub(crate) fn open(options: Option<TlsOptions>) -> Arc<Self> {
        let certificates = Certificates {
            options,
            material: Mutex::default(),
            signed: Mutex::default(),
            nodes: NodeCertificateCache::default(),
        };
        certificates.reload();
        Arc::new(certificates)
    }

    /// Reloads the files periodically.
    pub(crate) async fn keep_reloading(self: Arc<Self>) {
        while self.options.is_some() {
            sleep(RELOAD_INTERVAL).await;
            let this = self.clone();
            let _ = tokio::task::spawn_blocking(move || this.reload()).await;
        }
    }

    /// Whether there is a certificate to show to clients.
    pub(crate) fn has_certificate(&self) -> bool {
        let material = self.material.lock();
        material.authority.is_some() || material.given.is_some()
    }

    /// Returns `None` if the gateway runs without TLS.
    pub(crate) fn settings(&self) -> Option<Arc<TlsSettings>> {
        self.options.as_ref().map(|_| self.material.lock().settings.clone())
    }

    /// Returns the configuration for a client that connected to `address` and sent `name` by SNI.
    /// It has the user's certificate if that matches, or if there is no CA.
    pub(crate) fn config(&self, address: IpAddr, name: Option<&str>) -> Result<Arc<ServerConfig>> {
        let material = self.material.lock().clone();
        let wanted = name
            .and_then(|name| ServerName::try_from(name).ok())
            .unwrap_or_else(|| ServerName::from(address));
        match (&material.given, &material.authority) {
            (Some(given), authority) if authority.is_none() || given.matches_name(&wanted) => {
                Ok(given.config.clone())
            }
            (_, Some(authority)) => {
                self.signed_config(address, authority, &material.settings.names)
            }
            _ => Err(Error::unavailable(
                ErrorCode::NoCertificate,
                "there is no certificate; see what this log says of the CA",
            )),
        }
    }

    /// Returns the cached configuration for `address`. It first signs a new certificate if there is
    /// none, or if that expires soon.
    fn signed_config(
        &self,
        address: IpAddr,
        authority: &Authority,
        names: &[String],
    ) -> Result<Arc<ServerConfig>> {
        let now = self.options.as_ref().map_or(Time::from_micros(0), |options| (options.clock)());
        let mut signed = self.signed.lock();
        if let Some(cached) =
            signed.get(&address).filter(|cached| now < cached.until.plus_days(-RENEW_BEFORE_DAYS))
        {
            return Ok(cached.config.clone());
        }
        let all_names = std::iter::once(address.to_string()).chain(names.iter().cloned()).collect();
        let certificate = authority.sign(all_names, VALIDITY_DAYS, now)?;
        let cached = CachedServerConfig {
            config: Arc::new(server_config(certificate.chain, certificate.key)?),
            until: certificate.until,
        };
        if signed.len() >= MAX_CACHED_ADDRESSES {
            signed.clear();
        }
        tracing::info!(
            "clients that come to {address} are shown a certificate that is valid until {}",
            cached.until
        );
        Ok(signed.entry(address).insert_entry(cached).get().config.clone())
    }

    /// Reloads the files. One that is unreadable keeps its last value, so a running gateway
    /// survives the loss of the CA's files.
    fn reload(&self) {
        let Some(options) = &self.options else { return };
        let previous = self.material.lock().clone();
        let file = TlsSettings::file(&options.dir);
        let settings =
            std::fs::read(&file).ok().and_then(|text| serde_json::from_slice(&text).ok());
        let settings: TlsSettings = settings.unwrap_or_else(|| (*previous.settings).clone());
        let ca = Authority::certificate_file(&options.dir);
        let key = Authority::key_file(&options.dir);
        let given = settings.given.iter().flat_map(|(cert, key)| [cert, key]);
        let files = [&file, &ca, &key]
            .into_iter()
            .chain(given)
            .map(|file| std::fs::read(file).ok())
            .collect::<Vec<_>>();
        if files == previous.files {
            return;
        }
        let authority = Authority::read(&options.dir, (options.clock)()).map(Arc::new);
        // A host that joined has a certificate of its own, and no CA.
        let needs_ca = settings.given.is_none() || ca.exists() || previous.authority.is_some();
        if needs_ca && let Err(e) = &authority {
            tracing::error!("no new certificates for clients: {e}");
        }
        let given = settings.given.as_ref().and_then(|(cert, key)| {
            let given = UserCertificate::read(cert, key);
            given
                .inspect_err(|e| {
                    tracing::error!("clients are not shown the certificate of --tls-cert: {e}")
                })
                .ok()
        });
        let next = Material {
            files,
            authority: authority.ok().or_else(|| previous.authority.clone()),
            given: given.or_else(|| previous.given.clone().filter(|_| settings.given.is_some())),
            settings: Arc::new(settings),
        };
        *self.material.lock() = Arc::new(next);
        self.signed.lock().clear();
    }
}

impl UserCertificate {
    fn read(cert: &Path, key: &Path) -> Result<Self> {
        let (chain, key) = read_certificate(cert, key)?;
        let certificate = chain
            .first()
            .cloned()
            .ok_or_else(|| Error::invalid("tls_cert", "the file holds no certificate"))?;
        Ok(UserCertificate { certificate, config: Arc::new(server_config(chain, key)?) })
    }

    fn matches_name(&self, name: &ServerName<'_>) -> bool {
        ParsedCertificate::try_from(&self.certificate)
            .is_ok_and(|c| rustls::client::verify_server_name(&c, name).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        fs,
        sync::atomic::{AtomicI64, Ordering::SeqCst},
    };

    static DAY: AtomicI64 = AtomicI64::new(20_000);

    fn clock() -> Time {
        Time::from_micros(0).plus_days(DAY.load(SeqCst))
    }

    #[test]
    fn certificates_are_renewed_in_time_and_survive_the_loss_of_the_ca_key() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("tls");
        Authority::open(&dir, clock()).unwrap();
        let options = TlsOptions { dir: dir.clone(), clock };
        let certificates = Certificates::open(Some(options.clone()));
        let here: IpAddr = "127.64.0.2".parse().unwrap();
        let shown = |certificates: &Certificates| certificates.config(here, None).unwrap();
        let first = shown(&certificates);
        assert!(Arc::ptr_eq(&first, &shown(&certificates)));
        DAY.fetch_add(VALIDITY_DAYS - RENEW_BEFORE_DAYS - 1, SeqCst);
        assert!(Arc::ptr_eq(&first, &shown(&certificates)), "a day before its renewal");

        fs::remove_file(dir.join("ca.key")).unwrap();
        certificates.reload();
        DAY.fetch_add(1, SeqCst);
        assert!(!Arc::ptr_eq(&first, &shown(&certificates)), "the key in memory still signs");
        let without = Certificates::open(Some(options));
        assert!(!without.has_certificate());
        assert!(without.config(here, None).is_err());
        // A new CA that `mainstay up` creates is used after the next reload.
        fs::remove_file(dir.join("ca.pem")).unwrap();
        Authority::open(&dir, clock()).unwrap();
        without.reload();
        assert!(without.has_certificate());
        assert!(without.config(here, None).is_ok());
    }

    #[test]
    fn a_given_certificate_is_shown_where_its_names_fit() {
        let dir = tempfile::tempdir().unwrap();
        Authority::open(dir.path(), clock()).unwrap();
        let own = rcgen::generate_simple_self_signed(vec!["db.example".into(), "10.0.0.5".into()])
            .unwrap();
        let cert = dir.path().join("cert.pem");
        let key = dir.path().join("key.pem");
        fs::write(&cert, own.cert.pem()).unwrap();
        fs::write(&key, own.signing_key.serialize_pem()).unwrap();
        TlsSettings { given: Some((cert, key)), ..TlsSettings::default() }
            .write(dir.path())
            .unwrap();
        let certificates = Certificates::open(Some(TlsOptions { dir: dir.path().into(), clock }));
        let given = certificates.material.lock().given.clone().expect("it is read").config;
        for (address, name, fits) in [
            ("127.64.0.2", Some("db.example"), true),
            ("127.64.0.2", Some("other.example"), false),
            ("127.64.0.2", None, false),
            ("10.0.0.5", None, true),
        ] {
            let shown = certificates.config(address.parse().unwrap(), name).unwrap();
            assert_eq!(Arc::ptr_eq(&shown, &given), fits, "{address} {name:?}");
        }
    }
}
