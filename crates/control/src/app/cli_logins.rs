//! CLI logins that wait for a signed-in user's approval. Anybody can start one, so their number is
//! limited and they are only in memory.

use mainstay_model::{Error, ErrorCode, ErrorKind, Result, SessionId, Time};
use parking_lot::Mutex;
use std::net::IpAddr;

/// How long a CLI login stays valid after it was started.
pub const LIFETIME_SECONDS: i64 = 600;
const MAX_PENDING: usize = 1000;
const MAX_PER_NETWORK: usize = 20;

/// A CLI login that waits for a signed-in user's approval, or for the CLI to fetch the decision.
#[derive(Debug, Clone)]
pub struct PendingLogin {
    /// The code that the user types, in capitals and without the hyphen.
    pub code: String,
    /// The hash of the secret with which the CLI polls for the decision.
    pub secret_hash: String,
    /// The user and machine name that the CLI claims. They are not verified.
    pub client: String,
    /// The address from which the CLI started the login.
    pub client_ip: IpAddr,
    /// The key for the limit on pending logins from one network: `client_ip` itself for IPv4, its
    /// /64 prefix for IPv6.
    pub network: IpAddr,
    pub created_at: Time,
    /// `None` until a user has approved or denied the login.
    pub decision: Option<LoginDecision>,
}

/// A signed-in user's answer to a CLI login.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoginDecision {
    /// Approved by the user of this session.
    Approved(SessionId),
    Denied,
}

impl PendingLogin {
    pub fn expires_at(&self) -> Time {
        self.created_at.plus_seconds(LIFETIME_SECONDS)
    }

    fn is_pending_with(&self, code: &str, now: Time) -> bool {
        self.code == code && self.decision.is_none() && now < self.expires_at()
    }
}

/// The pending CLI logins, kept in memory.
#[derive(Default)]
pub struct CliLogins(Mutex<Vec<PendingLogin>>);

impl CliLogins {
    /// Adds a login and drops the expired ones. An error if too many are pending, or if its code is
    /// in use.
    pub fn add(&self, login: PendingLogin) -> Result<()> {
        let mut logins = self.0.lock();
        logins.retain(|other| login.created_at < other.expires_at());
        let from_same_network =
            logins.iter().filter(|other| other.network == login.network).count();
        if logins.len() >= MAX_PENDING
            || from_same_network >= MAX_PER_NETWORK
            || logins.iter().any(|other| other.code == login.code)
        {
            let why = "too many command lines are waiting for approval; try again in 10 minutes";
            return Err(Error::new(ErrorKind::TooMany, ErrorCode::TooManyLogins, why)
                .with_retry_after(LIFETIME_SECONDS.unsigned_abs()));
        }
        logins.push(login);
        Ok(())
    }

    /// The login with this code, unless it is decided or has expired.
    pub fn find_pending(&self, code: &str, now: Time) -> Option<PendingLogin> {
        self.0.lock().iter().find(|login| login.is_pending_with(code, now)).cloned()
    }

    /// Records the decision and returns the login. `None` if no login with this code is waiting, so
    /// the first decision counts.
    pub fn decide(&self, code: &str, decision: LoginDecision, now: Time) -> Option<PendingLogin> {
        let mut logins = self.0.lock();
        let login = logins.iter_mut().find(|login| login.is_pending_with(code, now))?;
        login.decision = Some(decision);
        Some(login.clone())
    }

    /// Returns the login with this secret's hash, and removes it if it has a decision.
    pub fn poll(&self, hash: &str, now: Time) -> Option<PendingLogin> {
        let mut logins = self.0.lock();
        let position = logins
            .iter()
            .position(|login| login.secret_hash == hash && now < login.expires_at())?;
        Some(if logins[position].decision.is_some() {
            logins.swap_remove(position)
        } else {
            logins[position].clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    fn login(number: usize, network: usize, created_at: Time) -> PendingLogin {
        let client_ip = IpAddr::V4(Ipv4Addr::from(network as u32));
        let code = number.to_string();
        PendingLogin {
            secret_hash: code.clone(),
            code,
            client: "ada@laptop".into(),
            client_ip,
            network: client_ip,
            created_at,
            decision: None,
        }
    }

    #[test]
    fn waiting_logins_are_bounded_and_expire() {
        let logins = CliLogins::default();
        let start = Time::from_micros(0);
        assert_eq!(
            (0..30).filter(|number| logins.add(login(*number, 0, start)).is_ok()).count(),
            MAX_PER_NETWORK
        );
        assert_eq!(
            (30..2000).filter(|number| logins.add(login(*number, *number, start)).is_ok()).count(),
            MAX_PENDING - MAX_PER_NETWORK
        );
        logins.add(login(0, 0, start.plus_seconds(LIFETIME_SECONDS))).unwrap();
        assert_eq!(logins.0.lock().len(), 1);
    }
}
