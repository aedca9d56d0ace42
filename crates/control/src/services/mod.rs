//! Code that requests, tasks and operations share: rows, repositories, routes, probes. No code here
//! submits an operation.

pub mod backups;
pub mod clusters;
pub mod hosts;
pub mod journal;
pub mod monitoring;
pub mod nodes;
pub mod people;
pub mod restores;
pub mod storages;
