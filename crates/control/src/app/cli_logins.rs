//! CLI logins that wait for a signed-in user's approval. Anybody can start one, so their number is
//! limited and they are only in memory.

use mainstay_model::{Error, ErrorCode, Kind, Result, SessionId, Time};
use parking_lot::Mutex;
use std::net::IpAddr;

pub const LIFETIME_SECONDS: i64 = 600;
const MOST: usize = 1000;
const MOST_OF_ONE_NETWORK: usize = 20;

#[derive(Debug, Clone)]
pub struct CliLogin {
    /// The code that the user types, in capitals and without the hyphen.
    pub code: String,
    /// The hash of the secret with which the CLI polls for the decision.
    pub hash: String,
    /// The user and machine name that the CLI claims. They are not verified.
    pub client: String,
    pub from: IpAddr,
    /// The network of `from`, for the limit on pending logins from one network.
    pub network: IpAddr,
    pub created_at: Time,
    pub decision: Option<Decision>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Approved by the user of this session.
    Approved(SessionId),
    Denied,
}

impl CliLogin {
    pub fn expires_at(&self) -> Time {
        self.created_at.plus_seconds(LIFETIME_SECONDS)
    }

    fn waits_with(&self, code: &str, now: Time) -> bool {
        self.code == code && self.decision.is_none() && now < self.expires_at()
    }
}

#[derive(Default)]
pub struct CliLogins(Mutex<Vec<CliLogin>>);

impl CliLogins {
    pub fn add(&self, login: CliLogin) -> Result<()> {
        let mut all = self.0.lock();
        all.retain(|other| login.created_at < other.expires_at());
        let of_network = all.iter().filter(|other| other.network == login.network).count();
        if all.len() >= MOST
            || of_network >= MOST_OF_ONE_NETWORK
            || all.iter().any(|other| other.code == login.code)
        {
            let why = "too many command lines are waiting for approval; try again in 10 minutes";
            return Err(Error::new(Kind::TooMany, ErrorCode::TooManyLogins, why)
                .with_retry_after(LIFETIME_SECONDS.unsigned_abs()));
        }
        all.push(login);
        Ok(())
    }

    /// The login with this code, unless it is decided or has expired.
    pub fn waiting(&self, code: &str, now: Time) -> Option<CliLogin> {
        self.0.lock().iter().find(|login| login.waits_with(code, now)).cloned()
    }

    /// Records the decision and returns the login. `None` if no login with this code is waiting, so
    /// the first decision counts.
    pub fn decide(&self, code: &str, decision: Decision, now: Time) -> Option<CliLogin> {
        let mut all = self.0.lock();
        let login = all.iter_mut().find(|login| login.waits_with(code, now))?;
        login.decision = Some(decision);
        Some(login.clone())
    }

    /// Returns the login with this secret's hash, and removes it if it has a decision.
    pub fn collect(&self, hash: &str, now: Time) -> Option<CliLogin> {
        let mut all = self.0.lock();
        let position =
            all.iter().position(|login| login.hash == hash && now < login.expires_at())?;
        Some(if all[position].decision.is_some() {
            all.swap_remove(position)
        } else {
            all[position].clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    fn login(number: usize, network: usize, created_at: Time) -> CliLogin {
        let from = IpAddr::V4(Ipv4Addr::from(network as u32));
        let code = number.to_string();
        CliLogin {
            hash: code.clone(),
            code,
            client: "ada@laptop".into(),
            from,
            network: from,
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
            MOST_OF_ONE_NETWORK
        );
        assert_eq!(
            (30..2000).filter(|number| logins.add(login(*number, *number, start)).is_ok()).count(),
            MOST - MOST_OF_ONE_NETWORK
        );
        logins.add(login(0, 0, start.plus_seconds(LIFETIME_SECONDS))).unwrap();
        assert_eq!(logins.0.lock().len(), 1);
    }
}
