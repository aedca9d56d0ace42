//! Users: how they sign in and what they may do.
//!
//! Secrets are stored only as hashes: passwords with Argon2id, links and sessions with a fast hash,
//! as they are long random texts. Roles are read for each request and never stored in a session, so
//! that a removed role takes effect at once.

pub mod cli_logins;
pub mod departures;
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
    FIRST_LINK_SECONDS, LinkForm, LinkInfo, accept_link, create_password_link, ensure_first_link,
    invite, link_info, list_invitations, revoke_invitation,
};
pub use members::{add_member, find_member, list_members, remove_member, set_member_role};
pub use sessions::{
    SESSION_IDLE_SECONDS, authenticate, end_other_sessions, end_session, is_still_authorized,
    known_addresses, list_sessions, prune_sessions, sign_in, touch_session,
};
pub use users::{
    Profile, UserChange, change_user, delete_user, find_user, list_users, set_password, set_profile,
};

use mainstay_model::{Error, ErrorCode, ErrorKind};

/// The same message for a wrong name and a wrong password.
pub(crate) fn invalid_credentials_error() -> Error {
    Error::new(ErrorKind::Unauthenticated, ErrorCode::WrongPassword, "wrong user name or password")
}
