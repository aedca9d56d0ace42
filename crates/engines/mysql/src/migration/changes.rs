//! Filters the statements that the binary log tool prints for a migration source, before they are
//! applied to the cluster.

use super::{
    binlog_position::BinlogPosition,
    pipe::{Filter, MAX_STATEMENT_BYTES, find_bytes},
};
use std::io::{self, Write};

/// Precedes an event's end offset in the comment that the tool prints before the event.
const END_POSITION_LABEL: &str = " end_log_pos ";

/// Filters the tool's output for one binary log. A statement is passed on whole or not at all,
/// because a part of one may be another valid statement.
pub(super) struct BinlogFilter {
    /// The end of the event that is being read.
    position: BinlogPosition,
    /// Nothing after this offset is passed on. The tool's `--stop-position` is not exact for a
    /// remote server's log.
    end: u64,
    /// The statement to add after the format description event, after which MySQL would expect a
    /// GTID for each transaction.
    after_format_description: &'static str,
    /// The lines of the current statement, which are held back until it is complete.
    statement: Vec<u8>,
    /// Whether a `BINLOG` statement is open. Its lines are passed on at once, because rows take
    /// effect only with their commit.
    is_in_rows: bool,
    is_in_transaction: bool,
}

impl BinlogFilter {
    pub fn new(
        position: BinlogPosition,
        end: u64,
        after_format_description: &'static str,
    ) -> BinlogFilter {
        BinlogFilter {
            position,
            end,
            after_format_description,
            statement: vec![],
            is_in_rows: false,
            is_in_transaction: false,
        }
    }
}

/// The delimiter with which the tool ends each statement.
const STATEMENT_END: &[u8] = b"/*!*/;\n";

impl Filter for BinlogFilter {
    /// Drops comments and statements about the source server, and passes on the rest. Before each
    /// `COMMIT`, it adds the statement that records the position, so that both commit together.
    fn line(&mut self, line: &[u8], output: &mut impl Write) -> io::Result<()> {
        let is_statement_start = !self.is_in_rows && self.statement.is_empty();
        if is_statement_start && (line.starts_with(b"#") || line == b"\n") {
            self.position.offset = parse_event_end(line).unwrap_or(0).max(self.position.offset);
            return Ok(());
        }
        if self.position.offset > self.end {
            return Ok(());
        }
        // The first `BINLOG` statement is the format description event. `take` leaves an empty
        // string, so `after_format_description` is written only once.
        if self.is_in_rows || is_statement_start && line.starts_with(b"BINLOG '") {
            self.is_in_rows = !line.ends_with(STATEMENT_END);
            output.write_all(line)?;
            return if self.is_in_rows {
                Ok(())
            } else {
                output.write_all(std::mem::take(&mut self.after_format_description).as_bytes())
            };
        }
        self.statement.extend_from_slice(line);
        if self.statement.len() as u64 > MAX_STATEMENT_BYTES {
            return Err(io::Error::other("a statement in the binary log is too long"));
        }
        if !line.ends_with(STATEMENT_END) {
            return Ok(());
        }
        let statement = std::mem::take(&mut self.statement);
        let start = String::from_utf8_lossy(&statement[..statement.len().min(300)]).to_uppercase();
        if start.starts_with("COMMIT") {
            output.write_all(
                &[self.position.record_statement().as_bytes(), STATEMENT_END].concat(),
            )?;
        }
        match start.split(|c: char| !c.is_ascii_alphabetic()).next() {
            Some("BEGIN" | "START") => self.is_in_transaction = true,
            Some("COMMIT" | "ROLLBACK") if !start.starts_with("ROLLBACK TO") => {
                self.is_in_transaction = false
            }
            // This may be a `CREATE TABLE … AS SELECT`. Its rows get their own transaction, because
            // in MySQL's form of it the position could not be recorded before the commit.
            Some("CREATE") => {
                let create = statement[..statement.len() - STATEMENT_END.len()].trim_ascii_end();
                let create_before_rows = match create.strip_suffix(b" START TRANSACTION") {
                    Some(definition) if start.starts_with("CREATE TABLE") => Some(definition),
                    _ => self.is_in_transaction.then_some(create),
                };
                if let Some(create) = create_before_rows {
                    return output.write_all(
                        &[create, b"\n", STATEMENT_END, b"BEGIN", STATEMENT_END].concat(),
                    );
                }
            }
            _ => {}
        }
        if is_server_statement(&start) { Ok(()) } else { output.write_all(&statement) }
    }
}

/// Reads the end offset of an event from the comment that the tool prints before it. `None` for any
/// other comment.
fn parse_event_end(comment: &[u8]) -> Option<u64> {
    let start = find_bytes(comment, END_POSITION_LABEL)? + END_POSITION_LABEL.len();
    let digits = comment[start..].split(u8::is_ascii_whitespace).next()?;
    str::from_utf8(digits).ok()?.parse().ok()
}

/// Whether the statement concerns the source server and not the database: GTIDs, accounts, or
/// making the source read-only. `statement` must be in upper case.
pub(super) fn is_server_statement(statement: &str) -> bool {
    let words: Vec<&str> = statement.split_whitespace().take(4).collect();
    match words.as_slice() {
        [version, "SET", name, ..] if version.starts_with("/*") => {
            name.starts_with("@@SESSION.GTID_") || name.starts_with("@@SESSION.SERVER_ID")
        }
        ["GRANT" | "REVOKE" | "FLUSH", ..] | ["SET", "PASSWORD" | "DEFAULT", ..] => true,
        ["CREATE" | "ALTER" | "RENAME" | "DROP" | "SET", "USER" | "ROLE", ..]
        | ["CREATE", "OR", "REPLACE", "USER" | "ROLE"] => true,
        ["ALTER", "DATABASE" | "SCHEMA", ..] => statement.contains("READ ONLY"),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(file: &str, offset: u64) -> BinlogPosition {
        BinlogPosition::new(file, offset).unwrap()
    }

    #[test]
    fn a_table_named_user_is_no_account() {
        assert!(!is_server_statement("TRUNCATE USER"));
        assert!(!is_server_statement("TRUNCATE ROLE"));
        assert!(is_server_statement("DROP USER A"));
        assert!(is_server_statement("RENAME USER A TO B"));
    }

    #[test]
    fn a_table_that_is_created_with_rows_gets_them_in_one_transaction() {
        for create in ["CREATE TABLE t (a int)", "CREATE TABLE t (a int) START TRANSACTION"] {
            let mut filter = BinlogFilter::new(at("l.1", 4), 900, "");
            let mut out = vec![];
            format!("BEGIN\n/*!*/;\n{create}\n/*!*/;\n")
                .split_inclusive('\n')
                .for_each(|line| filter.line(line.as_bytes(), &mut out).unwrap());
            assert_eq!(
                String::from_utf8_lossy(&out),
                "BEGIN\n/*!*/;\nCREATE TABLE t (a int)\n/*!*/;\nBEGIN/*!*/;\n"
            );
        }
    }

    #[test]
    fn each_commit_notes_its_place_and_no_part_of_a_statement_passes() {
        let log = "/*M!100001 SET @@session.gtid_seq_no=5*//*!*/;\nSTART TRANSACTION\n/*!*/;\n\nBINLOG '\nabc\n'/*!*/;\n\
                   #261225 22:00:00 server id 1  end_log_pos 812 CRC32 0x1 \tXid = 9\nCOMMIT/*!*/;\n\
                   create user a\n/*!*/;\nALTER DATABASE `a` READ ONLY = 1\n/*!*/;\nALTER TABLE t\n# why\nADD a int\n/*!*/;\nDROP TABLE t\n";
        let later =
            "#261225 22:00:01 server id 1  end_log_pos 901 CRC32 0x1\nDROP TABLE t\n/*!*/;\n";
        let mut filter = BinlogFilter::new(at("l.1", 4), 900, "");
        let mut out = vec![];
        log.split_inclusive('\n').for_each(|line| filter.line(line.as_bytes(), &mut out).unwrap());
        let record = at("l.1", 812).record_statement();
        let wanted = format!(
            "START TRANSACTION\n/*!*/;\nBINLOG '\nabc\n'/*!*/;\n{record}/*!*/;\nCOMMIT/*!*/;\nALTER TABLE t\n# why\nADD a int\n/*!*/;\n"
        );
        assert_eq!(String::from_utf8_lossy(&out), wanted);
        filter.statement.clear();
        later
            .split_inclusive('\n')
            .for_each(|line| filter.line(line.as_bytes(), &mut out).unwrap());
        assert_eq!(String::from_utf8_lossy(&out), wanted);
    }
}
