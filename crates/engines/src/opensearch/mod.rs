//! OpenSearch with its security plugin. Its nodes form a quorum, and a backup is OpenSearch's own
//! snapshot.
//!
//! **Mainstay has no password here.** It signs tokens with the key that it gives the server. The
//! cluster's user can do everything with indices, but cannot manage the cluster. Backups contain no
//! accounts: restored data gets those of its new cluster.

mod accounts;
mod api;
mod assertion_queries;
mod capture;
mod config;
mod engine;
mod health;
mod index_states;
mod members;
mod migration;
mod objects;
mod probe;
mod restore;
mod roles;
mod shards;
mod users;

const NAME: &str = "opensearch";

pub(crate) struct OpenSearch;
