//! The MySQL parameters that users can set, chosen by the same rules as for MariaDB.

use crate::{parameters::MYSQL_COMMON_TABLE, sizing::RedoLog};
use mainstay_engine_support::Row;

pub(super) const REDO_LOG: RedoLog =
    RedoLog { name: "innodb_redo_log_capacity", reason: "for many changes at a time" };

pub(crate) fn parameter_table() -> Vec<Row> {
    Row::parse_table(MYSQL_COMMON_TABLE, None)
}
