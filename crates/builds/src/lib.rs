//! Builds of engines on one machine: the catalogue, updates, downloads, bundles, and the
//! directories that builds are unpacked to.
//!
//! This crate does not lock these directories. Callers must not work on the same one concurrently.

mod advisories;
mod amendments;
mod apt;
mod bundle;
mod cache;
mod catalogue;
mod channel_client;
mod conda;
mod download;
mod entry;
mod installs;
mod manifest;
mod mirror;
mod probes;
mod recipes;
mod releases;
mod repodata;
mod solve;
mod tree;
mod update;

pub use apt::{repositories::Repositories, resolver::Resolver};
pub use bundle::{BUILD_LIST_FILE, build_list, import, import_unpacked, write_bundle};
pub use cache::{Cache, PartialFile};
pub use catalogue::Catalogue;
pub use download::download;
pub use entry::{ARCH, is_sha256};
pub use installs::{Installs, Unpacker, require_supported, unpack_to};
pub use mirror::Mirror;
pub use recipes::Recipes;
pub use update::Channel;
