//! Requests about monitoring: health, metrics, alerts and notifications.

pub mod activity;
pub mod alerts;
pub mod connections;
pub mod doctor;
pub mod inspect;
pub mod metrics;
pub mod node_logs;
pub mod notifiers;
pub mod objects;
pub mod public_certificate;
pub mod query_analysis;
pub mod thresholds;
