//! Makes a stream of CSV safe to open in a spreadsheet, which runs cells that start like a formula.
//! An apostrophe makes such a cell text. Numbers stay numbers.
//!
//! In many countries a spreadsheet splits at semicolons. It then misses the quotes, and begins a
//! cell after each semicolon and line break in the text, so a formula there is escaped too.

use bytes::Bytes;
use futures::StreamExt;
use mainstay_rpc::ChunkStream;

/// How much of a cell is held back to judge it, as a cell can be as large as a file.
const HEAD_BYTES: usize = 256;
const FORMULA_STARTS: [char; 4] = ['=', '+', '-', '@'];

/// Every line of `csv` has to end with a line feed, including the last one.
pub(crate) fn escape_formulas(csv: ChunkStream) -> ChunkStream {
    let mut escaper = Escaper::default();
    Box::pin(csv.map(move |chunk| chunk.map(|bytes| Bytes::from(escaper.escape(&bytes)))))
}

#[derive(Default)]
struct Escaper {
    is_in_quotes: bool,
    /// The beginning of the current cell, until it is judged.
    head: Vec<u8>,
    is_judged: bool,
    /// Whether only spaces and quotes have followed a semicolon or a line break in this cell.
    is_after_separator: bool,
}

impl Escaper {
    fn escape(&mut self, chunk: &[u8]) -> Vec<u8> {
        let mut output = Vec::with_capacity(chunk.len());
        for &byte in chunk {
            self.is_in_quotes ^= byte == b'"';
            let ends_cell = !self.is_in_quotes && matches!(byte, b',' | b'\n');
            if self.is_after_separator && FORMULA_STARTS.contains(&char::from(byte)) {
                self.push(b'\'', false, &mut output);
            }
            self.is_after_separator = match byte {
                b';' | b'\r' | b'\n' => !ends_cell,
                b' ' | b'\t' | b'"' => self.is_after_separator,
                _ => false,
            };
            self.push(byte, ends_cell, &mut output);
        }
        output
    }

    /// Writes one byte, or holds it back until the beginning of its cell is judged.
    fn push(&mut self, byte: u8, ends_cell: bool, output: &mut Vec<u8>) {
        if !self.is_judged && !ends_cell && self.head.len() < HEAD_BYTES {
            self.head.push(byte);
            return;
        }
        if !self.is_judged {
            if is_formula(&self.head, ends_cell) {
                let after_quote = usize::from(self.head.starts_with(b"\""));
                self.head.insert(after_quote, b'\'');
            }
            output.append(&mut self.head);
        }
        output.push(byte);
        self.is_judged = !ends_cell;
    }
}

/// Whether a cell that begins with `head` may run as a formula.
fn is_formula(head: &[u8], is_whole: bool) -> bool {
    let text = String::from_utf8_lossy(head);
    let is_number = is_whole && text.parse::<f64>().is_ok();
    match text.strip_prefix('"').unwrap_or(&text).trim_start().chars().next() {
        Some(first) => FORMULA_STARTS.contains(&first) && !is_number,
        None => !is_whole,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formulas_become_text_wherever_the_chunks_end() {
        let long = "x".repeat(HEAD_BYTES * 2);
        let spaces = " ".repeat(HEAD_BYTES * 2);
        let cells = [
            ("=1+1".to_string(), "'=1+1".to_string()),
            ("-1+A1".into(), "'-1+A1".into()),
            ("\t@SUM(A1)".into(), "'\t@SUM(A1)".into()),
            (r#""=A(""b"",1)""#.into(), r#""'=A(""b"",1)""#.into()),
            ("\"a,=1\n=2\"".into(), "\"a,=1\n'=2\"".into()),
            ("a;=1+1;b; c;".into(), "a;'=1+1;b; c;".into()),
            ("=1; @A1".into(), "'=1; '@A1".into()),
            (r#""a;""+1""#.into(), r#""a;""'+1""#.into()),
            (format!("{long};-A1"), format!("{long};'-A1")),
            ("-12.5".into(), "-12.5".into()),
            (String::new(), String::new()),
            ("\"\"".into(), "\"\"".into()),
            (format!("+{long}"), format!("'+{long}")),
            (format!("{long}=1"), format!("{long}=1")),
            (format!("{spaces}=1"), format!("'{spaces}=1")),
        ];
        for (cell, escaped) in cells {
            let csv = format!("{cell},{cell}\n{cell}\n");
            for size in [1, 3, csv.len()] {
                let mut escaper = Escaper::default();
                let output: Vec<u8> =
                    csv.as_bytes().chunks(size).flat_map(|chunk| escaper.escape(chunk)).collect();
                let expected = format!("{escaped},{escaped}\n{escaped}\n");
                assert_eq!(String::from_utf8(output).unwrap(), expected);
            }
        }
    }
}
