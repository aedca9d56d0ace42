//! The functions of the routes that need HTTP itself: cookies, rate limits, streams and files. All
//! others are in `requests` of `control`.

pub mod audit_export;
pub mod backups;
pub mod ca_certificate;
pub mod cli_logins;
pub mod events;
pub mod me;
pub mod node_logs;
pub mod opened_backups;
pub mod operations;
pub mod second_factor;
pub mod session;
pub mod sso_session;
pub mod terminal;
