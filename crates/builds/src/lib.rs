//! Builds of engines on one machine: the catalogue, updates, downloads, bundles, and the
//! directories that builds are unpacked to.
//!
//! Nothing here runs a program, and callers do not work on one directory at the same time.

mod advisories;
mod amendments;
mod bundle;
mod cache;
mod catalogue;
mod conda;
mod download;
mod installs;
mod manifest;
mod mirror;
mod recipes;
mod releases;
mod repodata;
mod solve;
mod tree;
mod update;

pub use bundle::{import, write_bundle};
pub use cache::{Cache, PartialFile};
pub use catalogue::{ARCH, Catalogue};
pub use download::download;
pub use installs::{Installs, require_supported, unpack_to};
pub use mirror::Mirror;
pub use recipes::Recipes;
pub use update::Channel;
