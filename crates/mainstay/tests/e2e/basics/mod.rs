//! The main workflow, TLS and `mainstay doctor`. All of these tests run in `make test`.

pub mod defaults;
pub mod doctor;
mod main_job;
mod tls;
