//! Operations on hosts: their machines, disks and engine builds.

pub mod add_host;
pub mod destroy_machine;
pub mod install_engine;
pub mod machine;
pub mod on_machines;
pub mod remove_engine;
pub mod update_engines;
pub mod upgrade_hosts;
pub mod with_machines;
