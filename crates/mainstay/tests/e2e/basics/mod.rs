//! The main workflow, TLS and `mainstay doctor`. All of these tests run in `make test`.

mod doctor;
mod main_job;
mod tls;
