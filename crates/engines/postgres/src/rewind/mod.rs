//! Turns a former primary into a replica with `pg_rewind`. That tool trusts the files that it does
//! not copy, and destroys the writes that only this node has. So those writes are saved first, and
//! all pages are verified afterwards, while the node replicates.

mod compare;
mod diverged_data;
mod driver;
mod lost_transactions;
mod scan;
mod single_user;
mod source;
