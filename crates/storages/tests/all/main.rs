//! Every kind of storage against the real thing. Tests that measure or kill their own process are
//! beside this folder.

mod borg;
mod claims;
#[path = "../common/mod.rs"]
mod common;
mod conformance;
mod moto;
mod reflink;
mod restic;
mod s3;
mod sftp;
