//! The functions of the API's routes, with one file for each type of object; `call` has their
//! types. Code in other layers must not use requests, except tasks.

pub mod backups;
pub mod call;
pub mod catalogue;
pub mod clusters;
pub mod hosts;
pub mod live_objects;
pub mod monitoring;
pub mod nodes;
pub mod operation_view;
pub mod operations;
pub mod people;
pub mod restores;
pub mod storages;
pub mod submit;
pub mod text_fields;
