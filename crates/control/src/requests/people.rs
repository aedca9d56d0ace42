//! Users: how they sign in and what they may do.
//!
//! Secrets are stored only as hashes: passwords with Argon2id, links and sessions with a fast hash,
//! as they are long random texts. Roles are read for each request and never stored in a session, so
//! that a removed role takes effect at once.

pub mod audit_log;
pub mod cli_logins;
mod departures;
pub mod links;
pub mod lookup;
pub mod members;
pub mod passwords;
pub mod profile;
pub mod project_tokens;
pub mod projects;
pub mod second_factors;
pub mod sessions;
pub mod sso_accounts;
pub mod sso_settings;
pub mod sso_sign_in;
pub mod sso_trial;
pub mod tokens;
pub mod users;

pub use links::{ensure_first_link, link_info};
pub use lookup::find_user;
pub use sessions::{
    SESSION_IDLE_SECONDS, authenticate, is_still_authorized, known_addresses, prune_sessions,
    touch_session,
};

use mainstay_model::{Error, ErrorCode, ErrorKind};

/// The same message for a wrong name and a wrong password.
pub(crate) fn invalid_credentials_error() -> Error {
    Error::new(ErrorKind::Unauthenticated, ErrorCode::WrongPassword, "wrong user name or password")
}
