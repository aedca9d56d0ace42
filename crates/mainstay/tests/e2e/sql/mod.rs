//! PostgreSQL, MariaDB and MySQL: daily work, promotions, upgrades and migrations.

mod behaviour;
mod changes;
mod client_urls;
mod daily;
mod extensions;
mod isolation;
mod major_upgrades;
mod masking;
mod migrations;
mod missing_rows;
mod moments;
mod moved_roles;
pub mod node_certificates;
mod plans;
mod pooling;
pub mod promotions;
mod pull_requests;
mod required_tls;
pub mod rewind;
mod settings;
mod table_restore;
mod unusual_data;
