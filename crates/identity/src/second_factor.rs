//! One user's second factor: which codes it accepts, and how guessing is throttled. The caller
//! passes the time.

use crate::totp;
use mainstay_model::{Error, ErrorCode, ErrorKind, Result, Secret, Time};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// How long a new secret waits for its first code.
const SETUP_TIMEOUT_SECONDS: i64 = 15 * 60;
const RECOVERY_CODE_COUNT: usize = 10;
/// The alphabet has no `l`, `o`, `0` and `1`. Sixteen characters are 80 bits, which need neither a
/// slow hash nor a limit on guesses.
const RECOVERY_ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
/// After this many wrong codes in a row, each wrong code starts a wait that is twice as long as the
/// last one.
const WRONG_CODES_BEFORE_WAIT: u32 = 5;
const FIRST_WAIT_SECONDS: i64 = 30;
const LONGEST_WAIT_SECONDS: i64 = 3600;

/// A user's second factor. Every check changes it, even a refused one, so the caller must store it
/// before the next check.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SecondFactor {
    active: Option<Authenticator>,
    /// A new authenticator. It replaces `active` when one of its codes is confirmed.
    pending: Option<PendingEnrolment>,
    wrong_codes: u32,
    wait_until: Option<Time>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Authenticator {
    secret: Secret,
    /// Codes up to this time step are used up.
    last_step: u64,
    recovery_hashes: Vec<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct PendingEnrolment {
    authenticator: Authenticator,
    expires_at: Time,
}

/// The secrets of a new second factor, which the user sees only once.
#[derive(Debug, Clone)]
pub struct Setup {
    pub secret: Secret,
    pub recovery_codes: Vec<Secret>,
    pub expires_at: Time,
}

/// The kind of code that a user has entered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CodeKind {
    Code,
    RecoveryCode,
    /// The code that confirmed a new second factor.
    FirstCode,
}

impl SecondFactor {
    pub fn is_enabled(&self) -> bool {
        self.active.is_some()
    }

    pub fn recovery_codes_left(&self) -> usize {
        self.active.as_ref().map_or(0, |active| active.recovery_hashes.len())
    }

    /// Generates a secret and recovery codes. They are valid only after [`Self::confirm`].
    pub fn set_up(&mut self, now: Time) -> Setup {
        let secret = totp::new_secret();
        let recovery_codes: Vec<Secret> =
            (0..RECOVERY_CODE_COUNT).map(|_| new_recovery_code()).collect();
        let recovery_hashes =
            recovery_codes.iter().map(|code| hash(&normalized(code.reveal()))).collect();
        let authenticator = Authenticator { secret: secret.clone(), last_step: 0, recovery_hashes };
        let expires_at = now.plus_seconds(SETUP_TIMEOUT_SECONDS);
        self.pending = Some(PendingEnrolment { authenticator, expires_at });
        Setup { secret, recovery_codes, expires_at }
    }

    /// Enables the pending setup. This needs a code from the app, which proves that the app has the
    /// secret.
    pub fn confirm(&mut self, input: &str, now: Time) -> Result<CodeKind> {
        let expired = || {
            Error::conflict(
                ErrorCode::SetupExpired,
                "the setup of the second factor has expired; start it again",
            )
        };
        let pending =
            self.pending.clone().filter(|pending| now < pending.expires_at).ok_or_else(expired)?;
        let last_step =
            self.check_throttled(&pending.authenticator.secret, &normalized(input), now)?;
        *self = SecondFactor {
            active: Some(Authenticator { last_step, ..pending.authenticator }),
            ..SecondFactor::default()
        };
        Ok(CodeKind::FirstCode)
    }

    /// Uses up a code or a recovery code. Recovery codes also work during a wait, so that guesses
    /// lock nobody out.
    pub fn check(&mut self, input: &str, now: Time) -> Result<CodeKind> {
        let mut active = self.active.clone().ok_or_else(wrong_code_error)?;
        let code = normalized(input);
        let kind = if code.len() == totp::DIGITS {
            let step = self.check_throttled(&active.secret, &code, now)?;
            if step <= active.last_step {
                return Err(Error::new(
                    ErrorKind::Unauthenticated,
                    ErrorCode::CodeUsed,
                    "this code was already used; wait for the next one",
                ));
            }
            active.last_step = step;
            CodeKind::Code
        } else {
            let wanted = hash(&code);
            let position = active
                .recovery_hashes
                .iter()
                .position(|known| *known == wanted)
                .ok_or_else(wrong_recovery_code_error)?;
            active.recovery_hashes.remove(position);
            CodeKind::RecoveryCode
        };
        self.active = Some(active);
        self.wrong_codes = 0;
        self.wait_until = None;
        Ok(kind)
    }

    /// Returns the time step of a correct code. During a wait it refuses every code. A wrong code
    /// is counted, and may start a wait.
    fn check_throttled(&mut self, secret: &Secret, code: &str, now: Time) -> Result<u64> {
        if let Some(until) = self.wait_until.filter(|until| now < *until) {
            return Err(self.too_many_codes_error(until.seconds_since(now).ceil() as u64));
        }
        if let Some(step) = totp::step_of(secret, code, now)? {
            return Ok(step);
        }
        self.wrong_codes = self.wrong_codes.saturating_add(1);
        if let Some(doublings) = self.wrong_codes.checked_sub(WRONG_CODES_BEFORE_WAIT) {
            // The limit of 16 only keeps the shift from overflowing.
            let wait = (FIRST_WAIT_SECONDS << doublings.min(16)).min(LONGEST_WAIT_SECONDS);
            self.wait_until = Some(now.plus_seconds(wait));
        }
        Err(wrong_code_error())
    }

    fn too_many_codes_error(&self, wait: u64) -> Error {
        let alternative =
            if self.recovery_codes_left() > 0 { ", or enter a recovery code" } else { "" };
        let message = format!("too many wrong codes; try again in {wait} s{alternative}");
        Error::new(ErrorKind::TooMany, ErrorCode::TooManyCodes, message).with_retry_after(wait)
    }
}

fn wrong_code_error() -> Error {
    let message = "wrong code; enter the current code of your authenticator app, and check the clock of its device";
    Error::new(ErrorKind::Unauthenticated, ErrorCode::WrongCode, message)
}

fn wrong_recovery_code_error() -> Error {
    Error::new(
        ErrorKind::Unauthenticated,
        ErrorCode::WrongCode,
        "this is neither a code of six digits nor an unused recovery code",
    )
}

fn new_recovery_code() -> Secret {
    let character =
        |byte: u8| char::from(RECOVERY_ALPHABET[usize::from(byte) % RECOVERY_ALPHABET.len()]);
    let groups: Vec<String> =
        (0..4).map(|_| rand::random::<[u8; 4]>().into_iter().map(character).collect()).collect();
    Secret::new(groups.join("-"))
}

/// Removes the spaces and hyphens that people type or paste, and converts full-width digits.
fn normalized(input: &str) -> String {
    let plain = |c: char| match c {
        '\u{ff10}'..='\u{ff19}' => char::from_digit(u32::from(c) - 0xff10, 10).unwrap_or(c),
        _ => c.to_ascii_lowercase(),
    };
    input.chars().filter(|c| c.is_alphanumeric()).map(plain).collect()
}

fn hash(code: &str) -> String {
    hex::encode(Sha256::digest(code.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Time = Time::from_micros(1_800_000_000_000_000);
    /// This has the length of a code, but is never valid.
    const WRONG: &str = "00000x";

    fn enabled() -> (SecondFactor, Setup) {
        let mut factor = SecondFactor::default();
        let setup = factor.set_up(START);
        assert_eq!(factor.confirm(&code(&setup, START), START), Ok(CodeKind::FirstCode));
        (factor, setup)
    }

    fn code(setup: &Setup, at: Time) -> String {
        totp::code_at(&setup.secret, at).unwrap()
    }

    #[test]
    fn codes_are_read_as_people_type_them() {
        for input in
            ["123456", "123 456", " 123-456\n", "123\u{a0}456", "\u{200b}123456", "１２３４５６"]
        {
            assert_eq!(normalized(input), "123456", "{input:?}");
        }
        assert_eq!(normalized("ABCD efgh-2345"), "abcdefgh2345");
    }

    #[test]
    fn the_wait_doubles_up_to_an_hour_and_ends() {
        let (mut factor, setup) = enabled();
        let mut now = START;
        for wait in [0_u64, 0, 0, 0, 30, 60, 120, 240, 480, 960, 1920, 3600, 3600] {
            assert_eq!(factor.check(WRONG, now).unwrap_err().code, ErrorCode::WrongCode);
            if wait > 0 {
                assert_eq!(
                    factor.check(&code(&setup, now), now).unwrap_err().retry_after,
                    Some(wait)
                );
            }
            now = now.plus_seconds(wait.cast_signed());
        }
        assert_eq!(factor.check(&code(&setup, now), now), Ok(CodeKind::Code));
        assert_eq!((factor.wrong_codes, factor.wait_until), (0, None));
    }

    #[test]
    fn a_setup_changes_nothing_until_it_is_confirmed_in_time() {
        let (mut factor, old) = enabled();
        let new = factor.set_up(START);
        assert!(factor.check(new.recovery_codes[0].reveal(), START).is_err());
        assert!(factor.confirm(new.recovery_codes[0].reveal(), START).is_err());
        assert_eq!(factor.check(old.recovery_codes[0].reveal(), START), Ok(CodeKind::RecoveryCode));
        assert_eq!(
            factor.confirm(&code(&new, new.expires_at), new.expires_at).unwrap_err().code,
            ErrorCode::SetupExpired
        );
        assert_eq!(factor.confirm(&code(&new, START), START), Ok(CodeKind::FirstCode));
        assert!(factor.check(old.recovery_codes[1].reveal(), START).is_err());
        assert!(
            !serde_json::to_string(&factor)
                .unwrap()
                .contains(&normalized(new.recovery_codes[1].reveal()))
        );
    }
}
