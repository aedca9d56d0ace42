//! The agent runs next to the databases. It creates, starts, promotes, backs up and restores nodes
//! when the control plane requests it. It makes no decisions about clusters, and gets engines,
//! runtimes and storages in [`AgentConfig`].
//!
//! The agent writes everything that it needs after a crash to disk before it acts ([`registry`]).
//! Every verb can be repeated, so a caller that lost a reply calls again. Engines outlive the
//! agent: after a restart it finds the running ones and does not touch them. The control plane
//! decides whether the others are started.

mod agent;
mod backup;
mod dispatch;
mod host;
mod inspect;
mod lead;
mod node;
mod peers;
mod restore;
mod text;
mod wal;

pub use agent::{AdoptedNode, Agent, AgentConfig};
pub use backup::control_plane::{
    CA_FILES, DATABASE_FILE, INSTALLATION_FILE, KEY_FILE, SELF_BACKUP_DIR,
};
pub use host::pooler::POOLER_ID_PREFIX;
pub use host::{
    claim_state::CLAIM_FILE,
    endpoint::{Gateway, GatewayControl},
    firewall::free_all_ports,
    gateway_processes::{GatewayProcesses, REPLACES_GATEWAY, is_gateway},
    network::{
        STANDBY_FILE, dial, dial_first, first_host_address, has_other_hosts, primary_lease_ms,
    },
    own_address::lacks_address,
};
pub use inspect::samplers::set_query_interval;
pub use node::registry::DesiredRunState;
pub use peers::remote_storage::RemoteStorages;
pub use restore::recovery;
