//! Decisions about monitoring: health, metrics, alerts and notifications.

pub mod activity;
pub mod alert_delays;
pub mod certificate;
pub mod connections;
pub mod damaged_nodes;
pub mod delivery;
pub mod disk_alerts;
pub mod doctor;
pub mod engine_warnings;
pub mod health;
pub mod index_advice;
pub mod kernel;
pub mod lost_host;
pub mod metrics;
pub mod node_limits;
pub mod notices;
pub mod public_certificate;
pub mod query_text;
pub mod stalled_tasks;
pub mod transactions;
pub mod usage_alerts;
