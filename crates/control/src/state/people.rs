//! What is shared about people, projects and tokens.

pub mod projects;
pub mod sso;
