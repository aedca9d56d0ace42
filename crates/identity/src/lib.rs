//! Authentication of users, and Mainstay's public certificate.

pub mod acme;
pub mod oidc;
pub mod passwords;
pub mod second_factor;
pub mod totp;
