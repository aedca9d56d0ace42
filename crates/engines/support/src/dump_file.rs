//! Opens a dump in the forms that people save it in: compressed with gzip, or in UTF-8 or
//! UTF-16 with a byte-order mark.

use crate::{
    host_files,
    migrating::{GZIP, unreadable},
};
use encoding_rs::{Decoder, DecoderResult, UTF_8};
use flate2::read::MultiGzDecoder;
use mainstay_drivers::Result;
use mainstay_model::Error;
use std::{
    io::{self, BufRead, BufReader, Cursor, Read},
    path::Path,
};

/// How many bytes of the content are inspected to detect its format.
const HEAD_BYTES: usize = 512;
const BUFFER_BYTES: usize = 64 << 10;

/// The longest statement, or line of statements, in a dump. Each is held in memory as a whole.
pub const MAX_DUMP_STATEMENT_BYTES: usize = 256 << 20;

/// Says that a statement or line is longer than [`MAX_DUMP_STATEMENT_BYTES`]. `advice` is the
/// engine's way to get shorter ones.
pub fn long_statement_message(advice: &str) -> String {
    format!(
        "a statement or line is longer than {} MiB, the limit for dumps; if no quote is left open, {advice}, or migrate from the running server",
        MAX_DUMP_STATEMENT_BYTES >> 20
    )
}

/// Archive formats that are refused: the magic bytes, a description, and the program that unpacks
/// the format.
const UNSUPPORTED_ARCHIVES: [(&[u8], &str, &str); 8] = [
    (b"PK\x03\x04", "a zip file", "unzip"),
    (b"PK\x05\x06", "a zip file", "unzip"),
    (b"\x28\xb5\x2f\xfd", "compressed with zstd", "unzstd"),
    (b"\xfd7zXZ\0", "compressed with xz", "unxz"),
    (b"BZh", "compressed with bzip2", "bunzip2"),
    (b"\x04\x22\x4d\x18", "compressed with lz4", "unlz4"),
    (b"7z\xbc\xaf\x27\x1c", "a 7z file", "7z x"),
    (&GZIP, "compressed with gzip twice", "gunzip"),
];

type Content = Box<dyn BufRead + Send>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// The file has no byte-order mark, so its bytes are passed on unchanged.
    Unmarked,
    Utf8,
    Utf16,
}

pub struct DumpFile {
    /// The content, decompressed and without a byte-order mark. UTF-16 is converted to UTF-8; line
    /// ends are unchanged.
    pub content: Content,
    /// The first bytes of the content.
    pub head: Vec<u8>,
    /// Whether the file is compressed with gzip.
    pub is_packed: bool,
    pub encoding: Encoding,
    /// Whether the file is UTF-16 with CR LF, as the `>` of Windows PowerShell writes it. The
    /// original line ends may have been LF, CR or both.
    pub has_new_line_ends: bool,
}

impl DumpFile {
    /// Opens the dump. This blocks, and reads a UTF-16 file to its end. Errors recommend `option`,
    /// with which the dump tool writes the file itself, such as `pg_dump --file`.
    pub fn open(path: &Path, option: &str) -> Result<DumpFile> {
        let mut dump = DumpFile::decode(path)?;
        if dump.head.len() < HEAD_BYTES && dump.head.trim_ascii().is_empty() {
            return Err(Error::invalid(
                "file",
                "the dump is empty; the command that made it has probably failed, so run it again",
            ));
        }
        if let Some((_, description, program)) =
            UNSUPPORTED_ARCHIVES.iter().find(|(magic, ..)| dump.head.starts_with(magic))
        {
            return Err(Error::invalid(
                "file",
                format!("the dump is {description}; unpack it with {program} first"),
            ));
        }
        if dump.encoding == Encoding::Utf16 {
            dump.has_new_line_ends = detect_powershell_redirect(DumpFile::decode(path)?, option)?;
        }
        Ok(dump)
    }

    /// Opens the file, decompresses it, and decodes it as its byte-order mark says.
    fn decode(path: &Path) -> Result<DumpFile> {
        let (head, file) = peek(host_files::open(path)?)?;
        let is_packed = head.starts_with(&GZIP);
        let (head, mut bytes) =
            if is_packed { peek(MultiGzDecoder::new(file))? } else { (head, file) };
        if let [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] = head[..] {
            return Err(Error::invalid("file", "the dump is in UTF-32; save it as UTF-8"));
        }
        // No format of a dump begins like this, and an engine might skip the text after a zero.
        if let [1..=127, 0, 1..=127, 0, ..] | [0, 1..=127, 0, 1..=127, ..] = head[..] {
            let message = "the dump has zero bytes between its characters, like UTF-16 without a byte-order mark; save it as UTF-8";
            return Err(Error::invalid("file", message));
        }
        let (encoding, (head, content)) = match encoding_rs::Encoding::for_bom(&head) {
            None => (Encoding::Unmarked, (head, bytes)),
            Some((marked, mark_length)) if marked == UTF_8 => {
                bytes.read_exact(&mut [0; 3][..mark_length]).map_err(unreadable)?;
                (Encoding::Utf8, peek(bytes)?)
            }
            Some((marked, _)) => {
                let decoder = Some(marked.new_decoder_with_bom_removal());
                (Encoding::Utf16, peek(Utf16Reader { bytes, decoder, text: Cursor::default() })?)
            }
        };
        Ok(DumpFile { content, head, is_packed, encoding, has_new_line_ends: false })
    }
}

/// Returns the first bytes of `reader`, and a reader of all its bytes.
fn peek(mut reader: impl Read + Send + 'static) -> Result<(Vec<u8>, Content)> {
    let mut head = vec![];
    reader.by_ref().take(HEAD_BYTES as u64).read_to_end(&mut head).map_err(unreadable)?;
    Ok((
        head.clone(),
        Box::new(BufReader::with_capacity(BUFFER_BYTES, Cursor::new(head).chain(reader))),
    ))
}

/// Returns whether all lines of a UTF-16 dump end with CR LF, as after PowerShell's `>`. Such a
/// dump is refused unless it is ASCII: PowerShell reads a program's output in the console's code
/// page, which the file does not name. Binary data is always refused.
fn detect_powershell_redirect(mut dump: DumpFile, option: &str) -> Result<bool> {
    let mut lines = 0u64;
    let mut crlf_lines = 0u64;
    let mut previous = 0;
    let mut first_non_ascii_line = None;
    // Only the first magic byte of gzip is ASCII, and so survives the conversion to UTF-16.
    let mut is_binary = dump.head.starts_with(&GZIP[..1]);
    while !is_binary {
        let block = dump.content.fill_buf().map_err(unreadable)?;
        for &byte in block {
            lines += u64::from(byte == b'\n');
            crlf_lines += u64::from(byte == b'\n' && previous == b'\r');
            first_non_ascii_line = first_non_ascii_line.or((!byte.is_ascii()).then_some(lines + 1));
            is_binary |= byte == 0;
            previous = byte;
        }
        match block.len() {
            0 => break,
            taken => dump.content.consume(taken),
        }
    }
    let is_redirected = lines > 0 && crlf_lines == lines;
    let advice = format!("create it again with {option} in place of `>`");
    let message = match first_non_ascii_line {
        _ if is_binary => format!(
            "the dump is binary data that was saved as UTF-16, as PowerShell's `>` does, which destroys it; {advice}"
        ),
        Some(line) if is_redirected => format!(
            "the dump is in UTF-16, as PowerShell's `>` writes it, which may have changed the characters beyond ASCII (the first is in \
             line {line}); {advice}, or save it as UTF-8 if its text is right"
        ),
        _ => return Ok(is_redirected),
    };
    Err(Error::invalid("file", message))
}

/// Reads UTF-16 as UTF-8. Unlike the reader of `encoding_rs_io`, it fails at invalid bytes instead
/// of replacing them.
struct Utf16Reader {
    bytes: Content,
    /// `None` after the end of the file.
    decoder: Option<Decoder>,
    text: Cursor<String>,
}

impl Read for Utf16Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.text.fill_buf()?.is_empty()
            && let Some(decoder) = &mut self.decoder
        {
            let block = self.bytes.fill_buf()?;
            let is_last = block.is_empty();
            let mut text = String::with_capacity(BUFFER_BYTES);
            let (result, taken) =
                decoder.decode_to_string_without_replacement(block, &mut text, is_last);
            if let DecoderResult::Malformed(..) = result {
                let message = "it begins as UTF-16, but is cut off or goes on otherwise";
                return Err(io::Error::other(message));
            }
            self.bytes.consume(taken);
            self.text = Cursor::new(text);
            if is_last {
                self.decoder = None;
            }
        }
        self.text.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_testkit::next_seed;
    use rand::{RngExt, SeedableRng, rngs::StdRng};
    use std::io::Write;

    fn read_dump(bytes: &[u8]) -> Result<(Vec<u8>, Encoding, bool, bool)> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        let mut dump = DumpFile::open(file.path(), "tool --file")?;
        let mut content = vec![];
        dump.content.read_to_end(&mut content).map_err(unreadable)?;
        assert_eq!(dump.head, content[..content.len().min(HEAD_BYTES)]);
        Ok((content, dump.encoding, dump.is_packed, dump.has_new_line_ends))
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(vec![], flate2::Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    fn utf16_le(text: &str) -> Vec<u8> {
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    }

    #[test]
    fn every_form_gives_the_same_text() {
        // One surrogate pair lies across the end of a buffer.
        let text = format!("-- é\r\n{}\n", "a👍".repeat(BUFFER_BYTES));
        let marked = format!("\u{feff}{text}");
        let utf16_be =
            |text: &str| text.encode_utf16().flat_map(u16::to_be_bytes).collect::<Vec<u8>>();
        for (bytes, encoding) in [
            (text.clone().into_bytes(), Encoding::Unmarked),
            (marked.clone().into_bytes(), Encoding::Utf8),
            (utf16_le(&marked), Encoding::Utf16),
            (utf16_be(&marked), Encoding::Utf16),
        ] {
            assert!(
                read_dump(&bytes) == Ok((text.clone().into_bytes(), encoding, false, false)),
                "{encoding:?}"
            );
            assert!(
                read_dump(&gzip(&bytes)) == Ok((text.clone().into_bytes(), encoding, true, false)),
                "{encoding:?}"
            );
        }
        assert_eq!(
            read_dump(&utf16_le("\u{feff}a;\r\n")),
            Ok((b"a;\r\n".to_vec(), Encoding::Utf16, false, true))
        );
    }

    #[test]
    fn what_cannot_be_loaded_is_named_with_the_way_out() {
        for (bytes, expected) in [
            (vec![], "is empty"),
            (gzip(b""), "is empty"),
            (utf16_le("\u{feff}\r\n"), "is empty"),
            (b"PK\x03\x04abc".to_vec(), "unzip"),
            (b"\x28\xb5\x2f\xfdabc".to_vec(), "unzstd"),
            (gzip(&gzip(b"a;")), "twice"),
            (gzip(b"SELECT 1;")[..15].to_vec(), "cannot be read"),
            (utf16_le("\u{feff}--\r\n'M├╝ller'\r\n"), "line 2); create it again with tool --file"),
            (utf16_le("\u{feff}PGDMP\u{1}\u{e}\0"), "binary"),
            (utf16_le("\u{feff}abc")[..7].to_vec(), "cut off"),
            (utf16_le("SELECT 1;"), "without a byte-order mark"),
        ] {
            let message = read_dump(&bytes).unwrap_err().message;
            assert!(message.contains(expected), "{expected}: {message}");
        }
    }

    #[test]
    fn any_bytes_after_a_mark_are_refused_or_decoded_without_loss() {
        let mut random = StdRng::seed_from_u64(next_seed());
        for _ in 0..500 {
            let length = random.random_range(0..12);
            let rest = (0..length)
                .map(|_| [0, b'a', b'\r', b'\n', 0xd8, 0xdc, 0xff][random.random_range(0..7)]);
            let bytes: Vec<u8> = [0xff, 0xfe].into_iter().chain(rest).collect();
            if let Ok((text, ..)) = read_dump(&bytes) {
                assert_eq!(utf16_le(std::str::from_utf8(&text).unwrap()), bytes[2..]);
            }
        }
    }
}
