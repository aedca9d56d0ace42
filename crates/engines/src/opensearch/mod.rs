//! OpenSearch with its security plugin. Its nodes vote; a backup is its own snapshot.
//!
//! **Mainstay has no password here.** It signs tokens with the key that it gives the server. The customer's user may do everything
//! with indices, and nothing with the cluster. Accounts are in no backup: restored data gets those of its new cluster.

mod accounts;
mod api;
mod assertion_queries;
mod capture;
mod config;
mod engine;
mod members;
mod probe;
mod restore;
mod shards;

const NAME: &str = "opensearch";

pub(crate) struct OpenSearch;
