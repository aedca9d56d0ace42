//! How people prove who they are, and how Mainstay proves its name to them.

pub mod acme;
pub mod oidc;
pub mod passwords;
pub mod second_factor;
pub mod totp;
