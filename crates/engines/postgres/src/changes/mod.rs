//! Lists the transactions of the WAL, with what each did to users' tables.
//!
//! A heap record names its transaction and its file, so the [`tracker`] counts rows by file until
//! the commit record. Files get their names from copies of five [`catalog`]s. These are read once
//! from the server ([`seed`]), and then follow the catalogues' own heap records. So a table has its
//! name even if it is gone when its WAL is read.
//!
//! The rows of a change are reverted by [`crate::extract::undo`].

mod catalog;
pub(crate) mod commit_name;
mod database;
mod ddl;
mod driver;
mod effects;
mod seed;
mod tracker;
mod wal;
