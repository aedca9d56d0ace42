//! Shared code for users, projects and tokens.

pub mod projects;
pub mod sso;
