//! Shared code for users, projects and tokens.

pub(crate) mod administrator_tokens;
pub mod credentials;
pub mod earlier_credentials;
pub mod projects;
pub mod sso;
