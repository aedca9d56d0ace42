//! Operations on monitoring: health, metrics, alerts and notifications.

pub mod notices;
