//! Makes `CREATE TABLE … SELECT` of a binary log replayable.
//!
//! The log has it as one transaction: `BEGIN`, `CREATE TABLE … START TRANSACTION`, rows, `COMMIT`.
//! MySQL 8.4 and 9.6 refuse the comments of `mysqlbinlog` inside it, and without a log of their own
//! they end its GTID before the rows. So the table is created under the GTID, and the rows follow
//! in a transaction without one. If the data has that GTID already, the server skips both.

use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};

const GTID_PREFIX: &[u8] = b"SET @@SESSION.GTID_NEXT= '";
const STATEMENT_END: &[u8] = b"/*!*/;\n";
const BEGIN: &[u8] = b"\nBEGIN\n/*!*/;\n";
const CREATE_END: &[u8] = b" START TRANSACTION\n/*!*/;\n";
const BUFFER_BYTES: usize = 1 << 16;

/// Copies the output of `mysqlbinlog`, and splits each `CREATE TABLE … SELECT`.
pub(super) fn split(input: impl Read, output: impl Write) -> io::Result<()> {
    let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
    let mut output = BufWriter::with_capacity(BUFFER_BYTES, output);
    // A transaction is held back from its GTID up to its first rows.
    let mut head = vec![];
    let mut line = vec![];
    while input.read_until(b'\n', &mut line)? > 0 {
        if line.starts_with(GTID_PREFIX) || line.starts_with(b"BINLOG '") {
            output.write_all(&head)?;
            head.clear();
        }
        if head.is_empty() && !line.starts_with(GTID_PREFIX) {
            output.write_all(&line)?;
        } else {
            head.extend_from_slice(&line);
        }
        if line == STATEMENT_END
            && let Some(rewritten) = split_transaction(&head)
        {
            output.write_all(&rewritten)?;
            head.clear();
        }
        line.clear();
    }
    output.write_all(&head)?;
    output.flush()
}

/// Rewrites the start of such a transaction, so that the table is created first and a new
/// transaction begins for the rows. `None` for any other transaction.
fn split_transaction(head: &[u8]) -> Option<Vec<u8>> {
    let head = head.strip_suffix(CREATE_END)?;
    let begin = head.windows(BEGIN.len()).position(|window| window == BEGIN)?;
    let gtid = String::from_utf8_lossy(
        head.strip_prefix(GTID_PREFIX)?.split(|byte| *byte == b'\'').next()?,
    );
    // If the server has the GTID already, the rows get it too, so that they are skipped as well.
    let before =
        format!("SET @mainstay_has = GTID_SUBSET('{gtid}', @@GLOBAL.gtid_executed)/*!*/;\n");
    let after = format!(
        "\n/*!*/;\nSET @@SESSION.GTID_NEXT= IF(@mainstay_has, '{gtid}', 'AUTOMATIC')/*!*/;\nBEGIN/*!*/;\n"
    );
    Some(
        [before.as_bytes(), &head[..=begin], &head[begin + BEGIN.len()..], after.as_bytes()]
            .concat(),
    )
}

#[cfg(test)]
mod tests {
    fn split(log: &str) -> String {
        let mut out = vec![];
        super::split(log.as_bytes(), &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn the_table_comes_before_its_rows() {
        let log = "SET @@SESSION.GTID_NEXT= 'a:5'/*!*/;\nBEGIN\n/*!*/;\nCREATE TABLE t (\n) START TRANSACTION\n/*!*/;\nBINLOG '\n'/*!*/;\n";
        let expected = "SET @mainstay_has = GTID_SUBSET('a:5', @@GLOBAL.gtid_executed)/*!*/;\nSET @@SESSION.GTID_NEXT= 'a:5'/*!*/;\n\
            CREATE TABLE t (\n)\n/*!*/;\nSET @@SESSION.GTID_NEXT= IF(@mainstay_has, 'a:5', 'AUTOMATIC')/*!*/;\nBEGIN/*!*/;\nBINLOG '\n'/*!*/;\n";
        assert_eq!(split(log), expected);
    }

    #[test]
    fn all_else_stays() {
        let log = "# at 4\nSET @@SESSION.GTID_NEXT= 'a:1'/*!*/;\nCREATE PROCEDURE p()\n# why\n START TRANSACTION\n/*!*/;\n\
            SET @@SESSION.GTID_NEXT= 'a:2'/*!*/;\nBEGIN\n/*!*/;\nBINLOG '\n'/*!*/;\nCOMMIT/*!*/;\nSET @@SESSION.GTID_NEXT= 'AUTOMATIC'";
        assert_eq!(split(log), log);
    }
}
