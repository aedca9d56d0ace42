//! Operations on clusters: lifecycle, settings, versions, databases and users.

pub mod addresses;
pub mod attach;
pub mod configure;
pub mod create_cluster;
pub mod delete;
mod endpoint_setting;
pub mod migrate;
pub mod move_endpoint;
pub mod reindex;
pub mod resize;
pub mod rotate_password;
pub mod set_allow_list;
pub mod set_database;
pub mod set_db_user;
pub mod set_extension;
pub mod set_extra_endpoint;
pub mod set_pooling;
pub mod set_tls;
pub mod start_stop;
pub mod upgrade;
