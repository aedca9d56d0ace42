//! Lets a replay skip missing rows in those statements that are known to change such rows.
//! Anywhere else, a missing row means that the replay has gone wrong, and stays an error.
//!
//! - In MySQL, a `DELETE` of several tables may log rows that a cascade deletes: see
//!   [`joined_deletes`].
//! - A backup has no rows of `MEMORY` tables.
//!
//! The log's tool prints a comment for each event of a statement, and then one `BINLOG` statement
//! with all of them. The mode is set before that one: `IDEMPOTENT` skips missing rows, and `STRICT`
//! fails on them.

use crate::{
    connect::Session,
    counts,
    dialect::{Vendor, dialect},
    joined_deletes,
};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::Error;
use std::{
    collections::BTreeSet,
    io::{self, BufRead, BufReader, BufWriter, PipeReader, Read, Write},
};

const STATEMENT_END: &[u8] = b"/*!*/;\n";
const STRICT: &str = "'STRICT'";
const IDEMPOTENT: &str = "'IDEMPOTENT'";
const BUFFER_BYTES: usize = 1 << 16;

/// Adds the statements that switch between `STRICT` and `IDEMPOTENT` to the SQL of a binary log.
pub(crate) struct ModeSwitch {
    vendor: Vendor,
    /// The `MEMORY` tables of the backup, as `database.table` without backticks.
    memory_tables: Vec<String>,
    /// Whether one of those may have another name now, so that any table could be it.
    is_renamed: bool,
    is_strict: bool,
}

/// What is known about the statement that is being read.
#[derive(Default)]
struct Statement {
    /// The tables of its rows, named like [`ModeSwitch::memory_tables`].
    tables: Vec<String>,
    /// The IDs of the tables from which it deletes.
    deletes_from: BTreeSet<String>,
    has_rename: bool,
    names_memory_table: bool,
}

impl Statement {
    fn read_comment(&mut self, line: &str) {
        if let Some((_, rest)) = line.split_once("\tDelete_rows: table id ") {
            self.deletes_from.extend(rest.split_whitespace().next().map(String::from));
        } else if let Some((_, rest)) = line.split_once("\tTable_map: ")
            && let Some((name, _)) = rest.rsplit_once(" mapped to number ")
        {
            self.tables.push(name.replace('`', ""));
        }
    }
}

impl ModeSwitch {
    pub async fn new(node: &Node, session: &mut Session) -> Result<ModeSwitch> {
        let names = counts::memory_tables(session).await?;
        let memory_tables = names.iter().map(|name| name.replace('`', "")).collect();
        let vendor = dialect(node).vendor;
        Ok(ModeSwitch { vendor, memory_tables, is_renamed: false, is_strict: true })
    }

    /// Copies `input` to `output` with the added statements. Returns the switch with what it has
    /// learned, for the next part of the same replay.
    pub async fn run(
        mut self,
        input: PipeReader,
        output: impl Write + Send + 'static,
    ) -> Result<ModeSwitch> {
        let copying = move || self.copy(input, output).map(|()| self);
        Ok(tokio::task::spawn_blocking(copying).await.map_err(Error::internal)??)
    }

    fn copy(&mut self, input: impl Read, output: impl Write) -> io::Result<()> {
        let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
        let mut output = BufWriter::with_capacity(BUFFER_BYTES, output);
        let mut statement = Statement::default();
        let mut is_in_rows = false;
        let mut line = vec![];
        while input.read_until(b'\n', &mut line)? > 0 {
            // MariaDB passes large events in variables.
            if line.starts_with(b"BINLOG '") || line.starts_with(b"SET @binlog_fragment_0") {
                self.set_mode(&statement, &mut output)?;
                is_in_rows = true;
            } else if line.starts_with(b"#") {
                statement.read_comment(&String::from_utf8_lossy(&line));
            } else if !is_in_rows && !self.memory_tables.is_empty() {
                self.read_sql(&String::from_utf8_lossy(&line), &mut statement);
            }
            if line.ends_with(STATEMENT_END) {
                statement = Statement::default();
                is_in_rows = false;
            }
            output.write_all(&line)?;
            line.clear();
        }
        output.flush()
    }

    /// Writes the `SET` for the mode that `statement` needs, unless the mode stays `STRICT`.
    fn set_mode(&mut self, statement: &Statement, output: &mut impl Write) -> io::Result<()> {
        let is_memory_table = |name: &String| self.memory_tables.contains(name);
        let mode = if self.is_renamed || statement.tables.iter().any(is_memory_table) {
            IDEMPOTENT.to_string()
        } else if self.vendor == Vendor::MySql && statement.deletes_from.len() > 1 {
            joined_deletes::replay_mode(&statement.tables)
        } else if self.is_strict {
            return Ok(());
        } else {
            STRICT.to_string()
        };
        self.is_strict = mode == STRICT;
        let variable = match self.vendor {
            Vendor::MariaDb => "GLOBAL slave_exec_mode",
            Vendor::MySql => "SESSION rbr_exec_mode",
        };
        writeln!(output, "SET {variable} = {mode}/*!*/;")
    }

    /// Notes whether the statement may rename a `MEMORY` table. The text is only searched, not
    /// parsed, so this errs towards yes.
    fn read_sql(&mut self, line: &str, statement: &mut Statement) {
        let line = line.replace('`', "").to_lowercase();
        let is_named = |name: &String| {
            name.rsplit('.').next().is_some_and(|table| line.contains(&table.to_lowercase()))
        };
        statement.has_rename |= line.contains("rename");
        statement.names_memory_table |= self.memory_tables.iter().any(is_named);
        self.is_renamed |= statement.has_rename && statement.names_memory_table;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_statements_that_may_miss_rows_are_idempotent() {
        let rows = |events: &[&str]| {
            let comments = events.iter().map(|event| format!("#261130 CRC32 0x1 \t{event}\n"));
            comments.collect::<String>() + "\nBINLOG '\nrenamecarts\n'/*!*/;\n"
        };
        let orders = "Table_map: `app`.`orders` mapped to number 8";
        let carts = "Table_map: `app`.`carts` mapped to number 9";
        let delete = "Delete_rows: table id 8";
        let joined = joined_deletes::replay_mode(&["app.orders".into()]);
        let mut switch = ModeSwitch {
            vendor: Vendor::MySql,
            memory_tables: vec!["app.carts".into()],
            is_renamed: false,
            is_strict: true,
        };
        for (sql, mode) in [
            (rows(&[orders, delete, "Delete_rows: table id 8 flags: STMT_END_F"]), None),
            (rows(&[orders, delete, "Delete_rows: table id 80"]), Some(joined.as_str())),
            (rows(&[orders, delete]), Some(STRICT)),
            (format!("RENAME TABLE a TO b\n/*!*/;\n{}", rows(&[orders])), None),
            (rows(&[carts, "Update_rows: table id 9"]), Some(IDEMPOTENT)),
            (
                format!("ALTER TABLE `carts`\nrename b\n/*!*/;\n{}", rows(&[orders])),
                Some(IDEMPOTENT),
            ),
        ] {
            let setting = mode.map(|mode| format!("SET SESSION rbr_exec_mode = {mode}/*!*/;\n"));
            let expected = sql.replace("BINLOG", &(setting.unwrap_or_default() + "BINLOG"));
            let mut output = vec![];
            switch.copy(sql.as_bytes(), &mut output).unwrap();
            assert_eq!(String::from_utf8(output).unwrap(), expected);
        }
    }
}
