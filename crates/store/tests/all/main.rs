//! Tests of the store on SQLite and on a real PostgreSQL server.

mod both_stores;
mod leading;
mod schedules;
mod support;
