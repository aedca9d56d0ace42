//! Lets a replay skip missing rows in those statements that are known to change such rows.
//! Anywhere else, a missing row means that the replay has gone wrong, and stays an error.
//!
//! - A `DELETE` of several tables may log a parent's row before that of its child. In the replay,
//!   the parent's cascade has deleted the child by then (MySQL's bug 102586).
//! - A backup has no rows of `MEMORY` tables.
//!
//! The log's tool prints a comment for each event of a statement, and then one `BINLOG` statement
//! with all of them. The mode is set before that one.

use crate::{connect::Session, counts};
use mainstay_drivers::Result;
use mainstay_model::Error;
use std::io::{self, BufRead, BufReader, BufWriter, PipeReader, Read, Write};

const STATEMENT_END: &[u8] = b"/*!*/;\n";
const BUFFER_BYTES: usize = 1 << 16;

/// Adds the statements that switch between `STRICT` and `IDEMPOTENT` to the SQL of a binary log.
#[derive(Clone, Default)]
pub(crate) struct ModeSwitch {
    /// The variable with the mode, as `SET` takes it.
    variable: &'static str,
    /// The `MEMORY` tables of the backup, as `database.table` without backticks.
    memory_tables: Vec<String>,
    /// Whether one of those may have another name now, so that any table could be it.
    is_renamed: bool,
    is_idempotent: bool,
}

/// What is known about the statement that is being read.
#[derive(Default)]
struct Statement {
    /// The ID of the first table from which it deletes.
    deletes_from: Option<String>,
    may_miss_rows: bool,
    has_rename: bool,
    names_memory_table: bool,
}

impl ModeSwitch {
    pub async fn new(session: &mut Session, variable: &'static str) -> Result<ModeSwitch> {
        let names = counts::memory_tables(session).await?;
        let memory_tables = names.iter().map(|name| name.replace('`', "")).collect();
        Ok(ModeSwitch { variable, memory_tables, ..ModeSwitch::default() })
    }

    /// Copies `input` to `output` with the added statements. The result can go on with more SQL.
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
                self.switch_to(statement.may_miss_rows || self.is_renamed, &mut output)?;
                is_in_rows = true;
            } else if line.starts_with(b"#") {
                self.read_comment(&String::from_utf8_lossy(&line), &mut statement);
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

    fn switch_to(&mut self, is_idempotent: bool, output: &mut impl Write) -> io::Result<()> {
        if std::mem::replace(&mut self.is_idempotent, is_idempotent) == is_idempotent {
            return Ok(());
        }
        let mode = if is_idempotent { "IDEMPOTENT" } else { "STRICT" };
        writeln!(output, "SET {} = '{mode}'/*!*/;", self.variable)
    }

    fn read_comment(&self, line: &str, statement: &mut Statement) {
        if let Some((_, rest)) = line.split_once("\tDelete_rows: table id ") {
            let table = rest.split_whitespace().next().unwrap_or_default();
            let first = statement.deletes_from.get_or_insert_with(|| table.into());
            statement.may_miss_rows |= first != table;
        } else if let Some((_, rest)) = line.split_once("\tTable_map: ")
            && let Some((name, _)) = rest.rsplit_once(" mapped to number ")
        {
            statement.may_miss_rows |= self.memory_tables.contains(&name.replace('`', ""));
        }
    }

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
        let mut switch = ModeSwitch {
            variable: "mode",
            memory_tables: vec!["app.carts".into()],
            ..ModeSwitch::default()
        };
        for (sql, is_idempotent) in [
            (rows(&[orders, delete, "Delete_rows: table id 8 flags: STMT_END_F"]), false),
            (rows(&[orders, delete, "Delete_rows: table id 80 flags: STMT_END_F"]), true),
            (rows(&[orders, delete]), false),
            (rows(&[carts, "Update_rows: table id 9"]), true),
            (format!("RENAME TABLE a TO b\n/*!*/;\n{}", rows(&[orders])), false),
            (format!("ALTER TABLE `carts`\nrename b\n/*!*/;\n{}", rows(&[orders])), true),
        ] {
            let mode = if is_idempotent { "IDEMPOTENT" } else { "STRICT" };
            let expected = match switch.is_idempotent == is_idempotent {
                true => sql.clone(),
                false => sql.replace("BINLOG", &format!("SET mode = '{mode}'/*!*/;\nBINLOG")),
            };
            let mut output = vec![];
            switch.copy(sql.as_bytes(), &mut output).unwrap();
            assert_eq!(String::from_utf8(output).unwrap(), expected);
        }
    }
}
