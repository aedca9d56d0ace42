//! Lists the changes in the binary log of MariaDB or MySQL, and undoes one.
//!
//! The [`reader`] counts the rows of row events, and takes all else from the text of DDL. It never
//! decodes a value. The rows for an undo come from two restored instances instead, as the log lacks
//! those that InnoDB changes through foreign keys. The [`missing_rows`] of a backup are written in
//! the same way.

mod catalog;
mod columns;
mod ddl;
mod definition;
mod driver;
mod foreign_keys;
mod live;
mod live_table;
mod missing_rows;
mod reader;
mod references;
mod row_events;
mod save;
mod stage;
mod transaction;
mod triggers;
mod values;
