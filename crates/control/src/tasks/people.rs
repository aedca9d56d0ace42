//! Tasks about users.

pub mod refresh_sso;
