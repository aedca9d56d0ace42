//! A former primary becomes a replica by `pg_rewind`. That tool trusts the files that it does not
//! copy, and destroys the writes that only this node has. So all pages are verified first, and
//! those writes are kept aside.

mod diverged_data;
mod driver;
mod lost_transactions;
mod scan;
mod single_user;
mod source;
