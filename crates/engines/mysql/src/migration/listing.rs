//! Reads the events of a binary log with `SHOW BINLOG EVENTS`.

use crate::connect::{Session, literal};
use mainstay_drivers::Result;
use mainstay_model::{Error, ErrorCode};
use std::ops::Range;

/// The columns of `SHOW BINLOG EVENTS`.
const START_COLUMN: usize = 1;
const END_COLUMN: usize = 4;

const EVENTS_PER_QUERY: u32 = 10_000;

pub(super) struct Event<'a> {
    /// The event's type as the server names it, such as `Query`.
    pub kind: &'a str,
    /// The offset at which the event ends.
    pub end: u64,
    /// For a statement, its text. It begins with `use NAME; ` if its session had selected a
    /// database.
    pub text: &'a str,
}

/// Visits the events of this part of a log in order, and perhaps some that follow it.
pub(super) async fn for_each_event(
    server: &mut Session,
    file: &str,
    mut range: Range<u64>,
    mut visit: impl FnMut(Event) -> Result<()>,
) -> Result<()> {
    while !range.is_empty() {
        let listing = format!(
            "SHOW BINLOG EVENTS IN {} FROM {} LIMIT {EVENTS_PER_QUERY}",
            literal(file),
            range.start
        );
        let batch_start = range.start;
        let events = server.rows("reading its binary log", &listing).await?;
        let number = |event: &[Option<String>], column: usize| {
            event.get(column)?.as_ref()?.parse::<u64>().ok().filter(|offset| *offset > 0)
        };
        for (index, event) in events.iter().enumerate() {
            // Within a transaction, MariaDB reports only where events begin.
            let Some(end) = events
                .get(index + 1)
                .and_then(|next| number(next, START_COLUMN))
                .or_else(|| number(event, END_COLUMN))
            else {
                break;
            };
            range.start = end.max(range.start);
            let [_, _, Some(kind), _, _, Some(text)] = event.as_slice() else { continue };
            visit(Event { kind, end: range.start, text })?;
        }
        if range.start == batch_start {
            return Err(Error::unavailable(
                ErrorCode::SourceUnreadable,
                format!("the binary log {file} ends before position {}", range.end),
            ));
        }
    }
    Ok(())
}
