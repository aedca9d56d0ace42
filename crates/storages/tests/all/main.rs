//! Tests of every kind of storage with real directories, servers and programs. `background` and
//! `bounded` measure their own process, so they rely on the runner to give each test one.

mod background;
mod borg;
mod bounded;
mod claims;
mod common;
mod conformance;
mod limits;
mod moto;
mod multipart;
mod reflink;
mod restic;
mod s3;
mod sftp;
