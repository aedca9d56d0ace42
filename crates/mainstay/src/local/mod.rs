//! The commands that inspect this machine or call its agent directly, without the REST API.

pub mod agent_status;
pub mod diagnosis;
pub mod node;
