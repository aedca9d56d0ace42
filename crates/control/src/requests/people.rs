//! Users: how they sign in and what they may do.
//!
//! Secrets are stored only as hashes: passwords with Argon2id, links and sessions with a fast hash,
//! as they are long random texts. Roles are read for each request and never stored in a session, so
//! that a removed role takes effect at once.

pub mod cli_logins;
pub mod links;
pub mod members;
pub mod passwords;
pub mod projects;
pub mod second_factors;
pub mod sessions;
pub mod sso_accounts;
pub mod sso_settings;
pub mod sso_sign_in;
pub mod sso_trial;
pub mod tokens;
pub mod users;

pub use links::{
    Accept, FIRST_SECONDS, LinkInfo, accept, ensure_first_link, invitations, invite, link_info,
    password_link, withdraw,
};
pub use members::{add, members, remove, set_role};
pub use sessions::{
    IDLE_SECONDS, authenticate, end, end_others, known_addresses, prune_sessions, sessions,
    sign_in, stays, touch,
};
pub use users::{Profile, UserChange, change, delete, find, list, set_password, set_profile};

use mainstay_model::{Error, ErrorCode, ErrorKind};

/// The same message for a wrong name and a wrong password.
pub(crate) fn wrong() -> Error {
    Error::new(ErrorKind::Unauthenticated, ErrorCode::WrongPassword, "wrong user name or password")
}
