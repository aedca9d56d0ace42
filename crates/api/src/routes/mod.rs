//! The functions of the routes that need HTTP itself: cookies, rate limits, streams and files. All
//! others are in `requests` of `control`.

pub mod acme;
pub mod audit_export;
pub mod backups;
pub mod builds;
pub mod ca_certificate;
pub mod cli_logins;
pub mod coordination;
pub mod defaults;
pub mod disks;
pub mod engines;
pub mod events;
pub mod high_availability;
pub mod host_setup;
pub mod hosts;
pub mod me;
pub mod node_logs;
pub mod opened_backups;
pub mod operations;
pub mod plans;
pub mod providers;
pub mod second_factor;
pub mod session;
pub mod sso_session;
pub mod take_over;
pub mod terminal;
