//! Parses append-only files and the replication stream, which have the same commands. Only the
//! beginning of a command is kept, so a value of any size takes no memory.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, ErrorKind, Read, Seek, SeekFrom, Write},
    ops::Range,
    os::unix::fs::FileExt,
};

/// The server reads no longer annotation either.
const MAX_LINE_BYTES: u64 = 1024;
/// The number of words of a command that are kept, and of bytes of each.
const KEPT_WORDS: usize = 3;
const KEPT_BYTES: u64 = 64;
const BUFFER_BYTES: usize = 256 << 10;
/// The commands that change no data. The stream and the file differ in them.
const CONTROL_COMMANDS: [&str; 7] =
    ["SELECT", "MULTI", "EXEC", "PING", "REPLCONF", "PUBLISH", "SPUBLISH"];

/// A command, or an annotation: a line that begins with `#`.
#[derive(Debug, Default)]
pub(crate) struct Entry {
    line: Vec<u8>,
    words: [Vec<u8>; KEPT_WORDS],
    /// The number of words after the command's name.
    pub arguments: u64,
    /// Where the entry is in its file.
    pub range: Range<u64>,
    /// The database in which the command runs.
    pub database: u32,
    /// Whether a transaction is open before the entry. That is so for `EXEC`, but not for `MULTI`.
    pub is_in_transaction: bool,
}

impl Entry {
    /// The name as the client has typed it. It is empty for an annotation.
    pub fn name(&self) -> &[u8] {
        &self.words[0]
    }

    pub fn is(&self, name: &str) -> bool {
        self.name().eq_ignore_ascii_case(name.as_bytes())
    }

    /// The beginning of the first argument, which is the key of most commands.
    pub fn key(&self) -> &[u8] {
        &self.words[1]
    }

    /// The beginning of the second argument.
    pub fn value(&self) -> &[u8] {
        &self.words[2]
    }

    pub fn is_command(&self) -> bool {
        !self.name().is_empty()
    }

    pub fn is_write(&self) -> bool {
        self.is_command() && !CONTROL_COMMANDS.iter().any(|name| self.is(name))
    }

    /// Returns the rest of an annotation that begins with `prefix`.
    pub fn annotation(&self, prefix: &str) -> Option<&[u8]> {
        if self.is_command() { None } else { self.line.strip_prefix(prefix.as_bytes()) }
    }
}

pub(crate) fn number<T: std::str::FromStr>(digits: &[u8]) -> Option<T> {
    str::from_utf8(digits).ok()?.parse().ok()
}

/// Encodes a command.
pub(crate) fn encode(words: &[&str]) -> String {
    let head = format!("*{}\r\n", words.len());
    words.iter().fold(head, |text, word| format!("{text}${}\r\n{word}\r\n", word.len()))
}

pub(crate) struct Entries<R> {
    input: R,
    entry: Entry,
    offset: u64,
    is_in_transaction: bool,
}

impl Entries<BufReader<File>> {
    /// Reads a file from an offset at which no transaction is open.
    pub fn of_file(file: &File, offset: u64) -> io::Result<Self> {
        let mut entries = Entries::new(BufReader::with_capacity(BUFFER_BYTES, file.try_clone()?));
        entries.entry.range = offset..offset;
        entries.rewind()?;
        Ok(entries)
    }

    /// Goes back to the end of the last complete entry, to read on when the file has grown.
    pub fn rewind(&mut self) -> io::Result<()> {
        self.offset = self.input.seek(SeekFrom::Start(self.entry.range.end))?;
        Ok(())
    }
}

impl<R: BufRead> Entries<R> {
    pub fn new(input: R) -> Entries<R> {
        Entries { input, entry: Entry::default(), offset: 0, is_in_transaction: false }
    }

    /// Returns `None` at the end of the input, also if that is within an entry.
    pub fn read(&mut self) -> io::Result<Option<&Entry>> {
        let start = self.offset;
        match self.parse() {
            Err(e) if e.kind() == ErrorKind::UnexpectedEof => return Ok(None),
            parsed => parsed?,
        }
        self.entry.range = start..self.offset;
        self.entry.is_in_transaction = self.is_in_transaction;
        if self.entry.is("SELECT") {
            self.entry.database = number(self.entry.key()).ok_or_else(|| invalid(start))?;
        } else if self.entry.is("MULTI") || self.entry.is("EXEC") {
            self.is_in_transaction = self.entry.is("MULTI");
        }
        Ok(Some(&self.entry))
    }

    /// Fails if the input has ended within an entry or a transaction.
    pub fn require_complete(&self) -> io::Result<()> {
        let is_complete = self.offset == self.entry.range.end && !self.is_in_transaction;
        if is_complete { Ok(()) } else { Err(invalid(self.entry.range.end)) }
    }

    fn parse(&mut self) -> io::Result<()> {
        self.entry.words.iter_mut().for_each(Vec::clear);
        self.entry.arguments = 0;
        self.read_line()?;
        if self.entry.line.starts_with(b"#") {
            return Ok(());
        }
        let words = self.length(b"*")?;
        self.entry.arguments = words.checked_sub(1).ok_or_else(|| invalid(self.offset))?;
        for index in 0..words {
            self.read_line()?;
            let length = self.length(b"$")?;
            self.read_word(usize::try_from(index).unwrap_or(KEPT_WORDS), length)?;
            self.read_line()?;
            if !self.entry.line.is_empty() || !self.entry.is_command() {
                return Err(invalid(self.offset));
            }
        }
        Ok(())
    }

    fn read_line(&mut self) -> io::Result<()> {
        let line = &mut self.entry.line;
        line.clear();
        let read = (&mut self.input).take(MAX_LINE_BYTES).read_until(b'\n', line)? as u64;
        self.offset += read;
        if line.ends_with(b"\r\n") {
            line.truncate(line.len() - 2);
            Ok(())
        } else if line.ends_with(b"\n") || read == MAX_LINE_BYTES {
            Err(invalid(self.offset))
        } else {
            Err(ErrorKind::UnexpectedEof.into())
        }
    }

    fn length(&self, prefix: &[u8]) -> io::Result<u64> {
        self.entry.line.strip_prefix(prefix).and_then(number).ok_or_else(|| invalid(self.offset))
    }

    fn read_word(&mut self, index: usize, length: u64) -> io::Result<()> {
        let mut done = 0;
        while done < length {
            let buffer = match self.input.fill_buf() {
                Err(e) if e.kind() == ErrorKind::Interrupted => continue,
                Ok([]) => return Err(ErrorKind::UnexpectedEof.into()),
                buffer => buffer?,
            };
            let taken = (buffer.len() as u64).min(length - done);
            if let Some(word) = self.entry.words.get_mut(index) {
                word.extend(&buffer[..taken.min(KEPT_BYTES.saturating_sub(done)) as usize]);
            }
            self.input.consume(taken as usize);
            self.offset += taken;
            done += taken;
        }
        Ok(())
    }
}

fn invalid(offset: u64) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("there is no valid command at byte {offset}"))
}

/// Copies entries of a file, and joins adjacent ones to few reads.
pub(crate) struct EntryCopier<'a, W> {
    from: &'a File,
    to: &'a mut W,
    pending: Range<u64>,
    buffer: Vec<u8>,
}

impl<'a, W: Write> EntryCopier<'a, W> {
    pub fn new(from: &'a File, to: &'a mut W) -> Self {
        EntryCopier { from, to, pending: 0..0, buffer: vec![0; BUFFER_BYTES] }
    }

    pub fn copy(&mut self, entry: &Entry) -> io::Result<()> {
        if self.pending.end != entry.range.start {
            self.flush()?;
            self.pending.start = entry.range.start;
        }
        self.pending.end = entry.range.end;
        Ok(())
    }

    pub fn insert(&mut self, text: &str) -> io::Result<()> {
        self.flush()?;
        self.to.write_all(text.as_bytes())
    }

    /// Inserts commands that copy each key of a deletion to its name with `prefix`.
    pub fn insert_copies(&mut self, deletion: &Entry, prefix: &str) -> io::Result<()> {
        self.flush()?;
        let mut command = vec![0; (deletion.range.end - deletion.range.start) as usize];
        self.from.read_exact_at(&mut command, deletion.range.start)?;
        let mut words = Entries::new(&command[..]);
        words.read_line()?;
        for index in 0..=deletion.arguments {
            words.read_line()?;
            let length = words.length(b"$")? as usize;
            let (key, rest) = words
                .input
                .split_at_checked(length)
                .ok_or_else(|| invalid(deletion.range.start))?;
            words.input = rest;
            words.read_line()?;
            if index > 0 {
                write!(self.to, "*4\r\n$4\r\nCOPY\r\n${length}\r\n")?;
                self.to.write_all(key)?;
                write!(self.to, "\r\n${}\r\n{prefix}", prefix.len() + length)?;
                self.to.write_all(key)?;
                self.to.write_all(b"\r\n$7\r\nREPLACE\r\n")?;
            }
        }
        Ok(())
    }

    /// Writes the entries that were copied. It must be the last call.
    pub fn flush(&mut self) -> io::Result<()> {
        while !self.pending.is_empty() {
            let length = (self.pending.end - self.pending.start).min(BUFFER_BYTES as u64);
            let chunk = &mut self.buffer[..length as usize];
            self.from.read_exact_at(chunk, self.pending.start)?;
            self.to.write_all(chunk)?;
            self.pending.start += length;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    fn log() -> Vec<u8> {
        let long = "v\r\n".repeat(100);
        let commands: [&[&str]; 5] =
            [&["SELECT", "3"], &["MULTI"], &["set", "k", &long], &["EXEC"], &["DEL", "", "b", "c"]];
        ("#TS:17\r\n".to_string() + &commands.map(encode).concat()).into()
    }

    /// Returns a description of each entry, and whether the input was complete.
    fn parse(bytes: &[u8]) -> io::Result<(Vec<String>, bool)> {
        let mut entries = Entries::new(BufReader::with_capacity(7, bytes));
        let mut all = vec![];
        let mut end = 0;
        while let Some(entry) = entries.read()? {
            assert!(entry.range.start == end && entry.range.end <= bytes.len() as u64);
            end = entry.range.end;
            let name = String::from_utf8_lossy(entry.annotation("#").unwrap_or(entry.name()));
            let Entry { arguments, database, is_in_transaction, .. } = entry;
            all.push(format!(
                "{name} {arguments} {database} {is_in_transaction} {}",
                entry.value().len()
            ));
        }
        Ok((all, entries.require_complete().is_ok()))
    }

    #[test]
    fn commands_have_their_database_and_transaction() {
        let expected = [
            "TS:17 0 0 false 0",
            "SELECT 1 3 false 0",
            "MULTI 0 3 false 0",
            "set 2 3 true 64",
            "EXEC 0 3 true 0",
            "DEL 3 3 false 1",
        ];
        assert_eq!(parse(&log()).unwrap(), (expected.map(String::from).to_vec(), true));
    }

    #[test]
    fn input_that_is_cut_is_complete_only_between_transactions() {
        let log = log();
        let complete = (0..=log.len()).map(|cut| parse(&log[..cut]).unwrap()).filter(|read| read.1);
        assert_eq!(Vec::from_iter(complete.map(|read| read.0.len())), [0, 1, 2, 5, 6]);
    }

    #[test]
    fn damaged_input_never_panics() {
        let mut random = StdRng::seed_from_u64(1);
        let mut refused = 0;
        for _ in 0..20_000 {
            let mut log = log();
            for _ in 0..random.random_range(1..4) {
                let at = random.random_range(0..log.len());
                let insertions: [&[u8]; 6] =
                    [b"", b"\r\n", b"*0\r\n", b"18446744073709551615", b"-", &[random.random()]];
                let inserted = insertions[random.random_range(0..insertions.len())];
                log.splice(at..at + random.random_range(0..2), inserted.iter().copied());
            }
            refused += usize::from(parse(&log).is_err());
        }
        assert!(refused > 10_000, "{refused}");
    }
}
