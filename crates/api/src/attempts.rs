//! Limits the attempts to guess a password, a code or a link.

use crate::{
    auth,
    handler::Http,
    rate::{Rate, counted},
};
use mainstay_control::requests::people;
use mainstay_model::{Error, ErrorCode, ErrorKind, Result, user::lookup_key};
use std::net::IpAddr;

/// Counts a request against its address, and fails if `rate` is exceeded.
pub(crate) fn count(rate: &Rate<IpAddr>, peer: IpAddr) -> Result<()> {
    rate.note(counted(peer)).map_or(Ok(()), |wait| Err(auth::too_many(wait)))
}

/// Runs `work`, which checks a password or link, under the limits per address and per user `name`.
/// The attempt is counted beforehand, so that concurrent attempts are limited like sequential ones.
/// It is taken back unless the credentials were wrong. Links pass the address as `name`.
pub(crate) async fn limit_anonymous<T>(
    http: &Http,
    name: &str,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let Http { shared, visitor, .. } = http;
    let address = counted(visitor.peer);
    let name = lookup_key(name);
    let known = people::known_addresses(&shared.app, &name).await?;
    if let Some(wait) = seconds_to_wait(&shared.tries, &shared.tries_for, address, &name, &known) {
        return Err(auth::too_many(wait));
    }
    let result = work.await;
    if !result
        .as_ref()
        .is_err_and(|e| e.kind == ErrorKind::Unauthenticated || e.kind == ErrorKind::NotFound)
    {
        shared.tries.forgive(&address);
        shared.tries_for.forgive(&name);
    }
    result
}

/// Counts an attempt for the address in `tries`, and then for the user name in `tries_for`. Returns
/// the seconds to wait if a limit is exceeded. Attempts from other addresses do not lock out a user
/// at a `known` address, from which the user has signed in before.
fn seconds_to_wait(
    tries: &Rate<IpAddr>,
    tries_for: &Rate<String>,
    address: IpAddr,
    name: &str,
    known: &[IpAddr],
) -> Option<u64> {
    let is_known = known.iter().any(|from| counted(*from) == address);
    tries.note(address).or_else(|| tries_for.note(name.into()).filter(|_| !is_known))
}

/// Runs `work`, which checks a password or code, under the same limit per address as signing in.
/// Only a failed authentication counts as an attempt.
pub(crate) async fn limit_signed_in<T>(
    http: &Http,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let Http { shared, visitor, .. } = http;
    count(&shared.tries, visitor.peer)?;
    let result = work.await;
    if !result.as_ref().is_err_and(|e| e.kind == ErrorKind::Unauthenticated) {
        shared.tries.forgive(&counted(visitor.peer));
    }
    // The user is signed in, so a wrong password or code is not a 401, which would end the session.
    result.map_err(|e| match e.code {
        ErrorCode::WrongPassword => Error::invalid("password", "wrong password"),
        ErrorCode::WrongCode | ErrorCode::CodeUsed => {
            Error::invalid("code", e.message).with_code(e.code)
        }
        _ => e,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guesses_from_elsewhere_lock_nobody_out_at_a_known_address() {
        let tries = Rate::new(2);
        let tries_for = Rate::new(3);
        let [one, two, home, new]: [IpAddr; 4] =
            ["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4"].map(|text| text.parse().unwrap());
        let wait = |address| seconds_to_wait(&tries, &tries_for, address, "ada", &[home]);
        assert_eq!([one, one, two].map(wait), [None; 3]);
        assert!([two, new].map(wait).iter().all(Option::is_some), "the name was guessed too often");
        assert_eq!([home, home].map(wait), [None; 2]);
        assert!(wait(home).is_some(), "guessing from there is slowed down too");
    }
}
