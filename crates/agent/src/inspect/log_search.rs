//! Finds entries in a log of any size, with one entry in memory at a time.

use mainstay_drivers::server_log::{LogFormat, LogLine, REDACTED};
use mainstay_model::server_log::{LogEntry, LogFilter};
use memchr::memmem::Finder;
use std::io::{self, BufRead, Read};

/// The most bytes that are read at once. A longer line is read in several pieces.
const PIECE_BYTES: u64 = 64 << 10;

/// Receives each entry that matches.
pub(super) type Sink<'a> = dyn FnMut(LogEntry) -> io::Result<()> + 'a;

/// A search in a log. An entry is a line with which the server begins a message, and the lines that
/// continue it.
#[derive(Clone)]
pub(super) struct Search<'a> {
    /// The engine's log format. Without one, every line is an entry.
    format: Option<&'a dyn LogFormat>,
    filter: &'a LogFilter,
    /// The search text in lower case. `None` matches every entry.
    needle: Option<Finder<'static>>,
    /// Limits memory in two ways: each line is cut at this length, and an entry that has reached
    /// it is ended, so that its further lines form a new entry.
    max_entry_bytes: usize,
    /// Whether the log has only slow queries.
    is_slow_log: bool,
}

/// An entry to which more lines may be added.
#[derive(Default)]
struct PartialLogEntry {
    entry: LogEntry,
    /// Whether the entry lacks the line with which the server began it.
    is_continuation: bool,
    /// Whether the search text was found in a part that was cut off.
    has_matched: bool,
}

impl<'a> Search<'a> {
    pub fn new(
        format: Option<&'a dyn LogFormat>,
        filter: &'a LogFilter,
        max_entry_bytes: usize,
    ) -> Search<'a> {
        let needle =
            filter.grep.as_ref().map(|text| Finder::new(&text.to_lowercase()).into_owned());
        Search { format, filter, needle, max_entry_bytes, is_slow_log: false }
    }

    /// Returns the same search for a file of slow queries.
    pub fn in_slow_log(&self) -> Search<'a> {
        Search { is_slow_log: true, ..self.clone() }
    }

    /// Passes the matching entries of `log` to `sink`. Returns the number of bytes read, without a
    /// last line that is still being written.
    pub fn read(&self, mut log: impl BufRead, sink: &mut Sink<'_>) -> io::Result<u64> {
        let mut current = PartialLogEntry::default();
        let mut piece = vec![];
        let mut read = 0;
        let mut is_within_line = false;
        // The end of the line's previous piece, as the search text can span two pieces.
        let mut overlap = vec![];
        loop {
            piece.clear();
            let length = log.by_ref().take(PIECE_BYTES).read_until(b'\n', &mut piece)? as u64;
            let ends_line = piece.ends_with(b"\n");
            if !ends_line && length < PIECE_BYTES {
                return self.emit_if_matching(current, sink).map(|()| read);
            }
            if is_within_line {
                // The later pieces of a long line are searched, but not kept.
                overlap.extend_from_slice(&piece);
                current.has_matched |= self.matches_text(&String::from_utf8_lossy(&overlap));
            } else {
                let text = String::from_utf8_lossy(&piece);
                self.add_line(&mut current, text.trim_end_matches(['\n', '\r']), sink)?;
            }
            overlap.clear();
            if !ends_line {
                let text_bytes = self.filter.grep.as_ref().map_or(0, String::len);
                overlap.extend_from_slice(&piece[piece.len().saturating_sub(text_bytes)..]);
            }
            read += length;
            is_within_line = !ends_line;
        }
    }

    /// Appends a line to `current`. If the line begins a new entry, or `current` is full, `current`
    /// is first passed on and replaced.
    fn add_line(
        &self,
        current: &mut PartialLogEntry,
        line: &str,
        sink: &mut Sink<'_>,
    ) -> io::Result<()> {
        let unknown = LogLine::Begins { at: None, severity: Default::default(), is_slow: false };
        let parsed = match self.format.map_or(unknown, |format| format.parse_line(line)) {
            // In a slow log, only a slow query begins an entry. Any other line that looks like the
            // start of an entry is part of a value with several lines.
            LogLine::Begins { is_slow: false, .. } if self.is_slow_log && self.format.is_some() => {
                LogLine::Continues(None)
            }
            parsed => parsed,
        };
        let next = match parsed {
            LogLine::Ignored => return Ok(()),
            LogLine::Begins { at, severity, is_slow } => Some(PartialLogEntry {
                entry: LogEntry {
                    at,
                    severity: severity.into(),
                    slow: is_slow,
                    text: String::new(),
                },
                ..PartialLogEntry::default()
            }),
            LogLine::Continues(at) => {
                current.entry.at = current.entry.at.or(at);
                // A length of 0 means that no entry has begun yet.
                let has_room = (1..self.max_entry_bytes).contains(&current.entry.text.len());
                (!has_room).then(|| PartialLogEntry {
                    entry: LogEntry { text: String::new(), ..current.entry },
                    is_continuation: true,
                    has_matched: false,
                })
            }
        };
        match next {
            Some(next) => self.emit_if_matching(std::mem::replace(current, next), sink)?,
            None => current.entry.text.push('\n'),
        }
        let shown = &line[..line.floor_char_boundary(self.max_entry_bytes)];
        current.entry.text.push_str(shown);
        if shown.len() < line.len() {
            current.entry.text.push('…');
            current.has_matched |= self.matches_text(line);
        }
        Ok(())
    }

    fn matches_text(&self, text: &str) -> bool {
        self.needle
            .as_ref()
            .is_none_or(|needle| needle.find(text.to_lowercase().as_bytes()).is_some())
    }

    /// Passes an entry that is not from a file to `sink`, if it matches.
    pub fn emit_entry_if_matching(&self, entry: LogEntry, sink: &mut Sink<'_>) -> io::Result<()> {
        self.emit_if_matching(PartialLogEntry { entry, ..PartialLogEntry::default() }, sink)
    }

    /// Passes a complete entry to `sink` if it matches the filter.
    fn emit_if_matching(
        &self,
        PartialLogEntry { mut entry, is_continuation, mut has_matched }: PartialLogEntry,
        sink: &mut Sink<'_>,
    ) -> io::Result<()> {
        let filter = self.filter;
        let is_in_period = filter.since.is_none_or(|since| entry.at >= Some(since))
            && filter.until.is_none_or(|until| entry.at <= Some(until));
        if entry.text.is_empty()
            || !is_in_period
            || entry.severity < filter.severity
            || filter.only_slow && !entry.slow
        {
            return Ok(());
        }
        // Only the redacted text is searched, so that a match reveals nothing about a hidden query.
        if let Some(format) = self.format.filter(|_| filter.hides_queries) {
            entry.text =
                if is_continuation { REDACTED.into() } else { format.redact_queries(&entry.text) };
            has_matched = false;
        }
        if has_matched || self.matches_text(&entry.text) { sink(entry) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{Time, server_log::LogSeverity};

    /// A format with lines of `SECONDS LEVEL text`, and indented lines that continue them.
    struct PlainFormat;

    impl LogFormat for PlainFormat {
        fn parse_line(&self, line: &str) -> LogLine {
            let Some(Ok(seconds)) = line.split(' ').next().map(str::parse) else {
                return LogLine::Continues(None);
            };
            let severity =
                if line.contains(" E ") { LogSeverity::Error } else { LogSeverity::Info };
            LogLine::Begins {
                at: Some(Time::default().plus_seconds(seconds)),
                severity,
                is_slow: line.contains("slow"),
            }
        }

        fn redact_queries(&self, text: &str) -> String {
            text[..3].into()
        }
    }

    fn search(log: &str, filter: LogFilter) -> (Vec<String>, u64) {
        let mut texts = vec![];
        let mut collect = |entry: LogEntry| {
            texts.push(entry.text);
            Ok(())
        };
        let read = Search::new(Some(&PlainFormat), &filter, 40)
            .read(log.as_bytes(), &mut collect)
            .unwrap();
        (texts, read)
    }

    fn grep(text: &str) -> LogFilter {
        LogFilter { grep: Some(text.into()), ..LogFilter::default() }
    }

    #[test]
    fn entries_are_found_by_text_time_and_severity() {
        let log = "1 I ready\n2 I slow SELECT\n  FROM Größe\n3 E broken\n4 I half";
        assert_eq!(
            search(log, grep("GRÖßE")),
            (vec!["2 I slow SELECT\n  FROM Größe".into()], log.len() as u64 - 8)
        );
        let second = |n| Some(Time::default().plus_seconds(n));
        assert_eq!(
            search(log, LogFilter { since: second(3), ..LogFilter::default() }).0,
            ["3 E broken"]
        );
        assert_eq!(
            search(log, LogFilter { until: second(1), ..LogFilter::default() }).0,
            ["1 I ready"]
        );
        assert_eq!(
            search(log, LogFilter { severity: LogSeverity::Warning, ..LogFilter::default() }).0,
            ["3 E broken"]
        );
        assert_eq!(search(log, LogFilter { only_slow: true, ..LogFilter::default() }).0.len(), 1);
    }

    #[test]
    fn a_huge_line_is_searched_whole_and_shown_cut() {
        let log = format!("1 I {}needle\n2 I next\n", "ä".repeat(100_000));
        assert_eq!(search(&log, grep("needle")).0, [format!("1 I {}…", "ä".repeat(18))]);
        assert_eq!(search(&log, grep("next")).0, ["2 I next"]);
    }

    #[test]
    fn a_text_that_spans_two_pieces_of_a_line_is_found() {
        let log = format!("1 I {}needle\n", "x".repeat(PIECE_BYTES as usize - 7));
        assert_eq!(search(&log, grep("needle")).0.len(), 1);
    }

    #[test]
    fn what_is_hidden_cannot_be_found() {
        let log = format!("  secret\n1 I secret\n2 I {}secret\n  secret\n", "x".repeat(50));
        assert_eq!(search(&log, grep("secret")).0.len(), 4);
        assert!(search(&log, LogFilter { hides_queries: true, ..grep("secret") }).0.is_empty());
        assert_eq!(
            search(&log, LogFilter { hides_queries: true, ..LogFilter::default() }).0,
            [REDACTED, "1 I", "2 I", REDACTED]
        );
    }
}
