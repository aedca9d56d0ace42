//! What the API calls: validate, preview, submit. One file for each type of object. Code in other
//! layers must not use requests, except tasks.

pub mod backups;
pub mod clusters;
pub mod hosts;
pub mod monitoring;
pub mod nodes;
pub mod people;
pub mod restores;
pub mod storages;
pub mod submit;
