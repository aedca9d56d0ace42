//! Keycloak together with its PostgreSQL. All of its state is in the database, so a node is a
//! PostgreSQL node, and is replicated, promoted, backed up and restored as one. Keycloak's server
//! is a companion process of the primary, and listens on the node's port.
//!
//! The two are one cluster, and not a group of two, because the server's caches must be dropped
//! whenever its data is replaced. So no restore or promotion can forget them.
//!
//! A version names both programs: `26.7.3.pg17`. It is pinned, because a newer server upgrades the
//! schema irreversibly when it starts.

mod admin;
mod backups;
mod database;
mod disk_limits;
mod engine;
mod failover;
mod health;
mod import_checks;
mod import_state;
mod migration;
mod password_hash;
mod server;

const NAME: &str = "keycloak";

pub(crate) struct Keycloak;
