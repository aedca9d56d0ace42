//! etcd as a database of customers. Its nodes vote; a backup is its own snapshot.
//!
//! **Mainstay has no password here.** It signs tokens of `root` with the key that it gives the server, so it also gets into
//! restored data, whose passwords it does not know. The customer's user may use all keys, and manages nothing.

mod accounts;
mod api;
mod assertion_queries;
mod capture;
mod config;
mod engine;
mod members;
pub(crate) mod restore;

pub(crate) const NAME: &str = "etcd";

pub(crate) struct Etcd;
