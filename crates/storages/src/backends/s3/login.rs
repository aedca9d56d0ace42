//! The credentials of a bucket. Temporary ones may expire before a backup ends, so they can be
//! replaced while it runs.

use mainstay_drivers::storage::S3Location;
use mainstay_model::Secret;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};

#[derive(Clone)]
pub struct Login {
    pub access_key: String,
    pub secret: Secret,
    pub token: Option<Secret>,
}

impl Login {
    pub fn new(location: &S3Location, secret: &Secret) -> Self {
        let (secret, token) = S3Location::split_secret(secret);
        Login { access_key: location.access_key.clone(), secret, token }
    }

    /// Explains why the server may have rejected the credentials with this error code, and what to
    /// do.
    pub fn rejection_message(&self, code: &str) -> String {
        match &self.token {
            Some(_) => {
                let outcome = if code == "ExpiredToken" {
                    "have expired"
                } else {
                    "were rejected and may have expired"
                };
                format!("the temporary credentials {outcome} ({code}); enter new ones")
            }
            None if self.access_key.starts_with("ASIA") => format!(
                "the server rejected the access key ({code}); a key that starts with ASIA is temporary and needs its session token; \
                 enter that too, or use a permanent key"
            ),
            None => format!(
                "the server rejected the access key or its secret ({code}); check both, and enter valid ones"
            ),
        }
    }

    /// Returns the setting that is probably wrong for this error code, and the command-line options
    /// that replace the credentials.
    pub fn wrong_setting(&self, code: &str) -> (&'static str, &'static str) {
        let is_temporary = self.token.is_some() || self.access_key.starts_with("ASIA");
        let setting = match code {
            "SignatureDoesNotMatch" => "secret_key",
            _ if is_temporary => "session_token",
            _ => "access_key",
        };
        match is_temporary {
            true => (setting, "--access-key KEY --secret-key-file FILE --session-token-file FILE"),
            false => (setting, "--access-key KEY --secret-key-file FILE"),
        }
    }
}

/// The credentials of a client, and those of the storage's earlier clients that are still in use.
pub struct Logins {
    current: Arc<Mutex<Login>>,
    earlier: Vec<Weak<Mutex<Login>>>,
}

impl Logins {
    pub fn new(login: Login) -> Self {
        Logins { current: Arc::new(Mutex::new(login)), earlier: vec![] }
    }

    pub fn current(&self) -> Login {
        self.current.lock().clone()
    }

    fn all(&self) -> impl Iterator<Item = Arc<Mutex<Login>>> {
        self.earlier.iter().filter_map(Weak::upgrade).chain([self.current.clone()])
    }

    /// Makes [`Logins::replace`] also reach `earlier`, and the clients that it is linked to.
    pub fn link_earlier(&mut self, earlier: &Logins) {
        self.earlier = earlier.all().map(|login| Arc::downgrade(&login)).collect();
    }

    /// Replaces the credentials of this client and of the earlier ones.
    pub fn replace(&self, new: &Login) {
        self.all().for_each(|login| *login.lock() = new.clone());
    }
}
