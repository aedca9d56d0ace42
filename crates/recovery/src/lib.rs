//! The part of a disaster recovery that comes before there is a control plane: it needs only a kit
//! and its storages.

pub mod advice;
mod own_backup;
mod stage;

pub use own_backup::{Kit, StagedSelfBackup, open};
pub use stage::{StageRequest, stage, unknown_clusters};
