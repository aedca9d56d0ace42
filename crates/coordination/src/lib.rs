//! Who the primary is on several hosts.
//!
//! etcd has one [`Key`](mainstay_model::leader::Key) for each cluster. [`Lead`] is what one node does about it: a pure state
//! machine, run by the node's agent and by the simulation in `tests/`. [`Etcd`] reads and replaces keys.

mod etcd;
mod lead;

pub use etcd::Etcd;
pub use lead::{Action, Engine, Kept, Lead, Look, Own, Sign, Silence, Timing, Work};
