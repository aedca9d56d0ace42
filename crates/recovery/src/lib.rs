//! The part of a disaster recovery that comes before there is a control plane: it needs only a kit
//! and its storages.

pub mod advice;
mod files;
mod own_backup;
mod stage;
mod survey;

pub use files::open;
pub use stage::{StageRequest, StagedSelfBackup, stage};
pub use survey::Kit;
