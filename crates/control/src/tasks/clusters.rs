//! Background tasks for clusters: lifecycle, settings, versions, databases and users.

pub mod certificates;
pub mod expire_copies;
pub mod expire_logins;
pub mod keep_running;
pub mod maintenance;
pub mod maintenance_window;
pub mod plan_limits;
pub mod pooling;
pub mod refresh_copies;
pub mod replication_rights;
pub mod settings;
pub mod slots;
pub mod upgrade;
pub mod verify_copies;
