//! Tells from the log of a server that has ended whether it could not replay its WAL.

use crate::{error_classes::is_host_error, recovery_target, tools::parse_lsn};
use mainstay_drivers::{engine::Node, wal_archive::replay_error};
use mainstay_model::{Error, Time};

/// The errors about WAL that name no record.
const WAL_ERRORS: [&str; 2] = [
    "recovery ended before configured recovery target was reached",
    "WAL contains references to invalid pages",
];
/// The server logs this at the end of the WAL that it could read.
const LAST_TRANSACTION: &str = "last completed transaction was at log time ";

struct Failure<'a> {
    message: &'a str,
    /// The record that could not be applied.
    lsn: Option<u64>,
    /// The last transaction of WAL that has ended too early.
    last_transaction: Option<Time>,
}

pub(super) async fn find(node: &Node, log: &[String]) -> Option<Error> {
    let failure = parse(log)?;
    let last_good = match failure.lsn {
        Some(lsn) => recovery_target::last_transaction_before(node, lsn).await.ok().flatten(),
        None => failure.last_transaction,
    };
    Some(replay_error(format!("the server reports: {}", failure.message), last_good))
}

/// Finds the first fatal message that is about WAL, unless the host is its cause.
fn parse(log: &[String]) -> Option<Failure<'_>> {
    let failure = log.iter().enumerate().find_map(|(index, line)| {
        let (prefix, message) = line.split_once("FATAL:").or_else(|| line.split_once("PANIC:"))?;
        // The process that fails logs the record as the context, after a detail and a hint.
        let process = prefix.split_inclusive(']').next()?.rsplit(' ').next()?;
        let mut context = log[index..].iter().filter(|line| line.contains(process)).take(4);
        let lsn = context
            .find_map(|line| parse_lsn(line.split_once("WAL redo at ")?.1.split(' ').next()?));
        let last_transaction = log[..index].iter().rev().find_map(|line| {
            let time = line.split_once(LAST_TRANSACTION)?.1.trim().strip_suffix("+00")?;
            Time::parse(&format!("{}Z", time.replacen(' ', "T", 1)))
        });
        let is_about_wal = lsn.is_some() || WAL_ERRORS.iter().any(|error| message.contains(error));
        is_about_wal.then_some(Failure { message: message.trim(), lsn, last_transaction })
    })?;
    (!is_host_error(failure.message)).then_some(failure)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_error_in_the_wal_is_its_fault() {
        const CONTEXT: &str = "[7] CONTEXT:  WAL redo at 0/3000028 for Heap/INSERT: off: 2";
        const CLIENT: &str = "[9] a@b FATAL:  the database system is starting up";
        let ended = [
            "[7] LOG:  last completed transaction was at log time 2026-11-30 09:00:01.25+00",
            "[7] FATAL:  recovery ended before configured recovery target was reached",
        ];
        let table: [(&[&str], _); 5] = [
            (&ended, Some((None, Time::parse("2026-11-30T09:00:01.25Z")))),
            (&[CLIENT, "[7] PANIC:  invalid lp", CONTEXT], Some((Some(0x300_0028), None))),
            (&["[7] FATAL:  could not extend file: No space left on device", CONTEXT], None),
            (&["[7] FATAL:  recovery aborted because of insufficient parameter settings"], None),
            (&["[1] LOG:  startup process (PID 7) was terminated by signal 9: Killed"], None),
        ];
        for (lines, expected) in table {
            let log: Vec<_> =
                lines.iter().map(|line| format!("2026-11-30 09:05:00.000 UTC {line}")).collect();
            let found = parse(&log).map(|failure| (failure.lsn, failure.last_transaction));
            assert_eq!(found, expected, "{lines:?}");
        }
    }
}
