//! Opening a dump as people save it: compressed with gzip, with a byte-order mark, or in UTF-16.

use crate::{
    host_files,
    migrating::{GZIP, unreadable},
};
use flate2::read::MultiGzDecoder;
use mainstay_drivers::Result;
use mainstay_model::Error;
use std::{
    io::{self, BufRead, BufReader, Cursor, Read},
    path::Path,
};

/// How much of the content is looked at to know its format.
const HEAD: usize = 512;
const BUFFER: usize = 64 << 10;

/// How files begin, what they are, and the program that unpacks them.
const PACKED: [(&[u8], &str, &str); 8] = [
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
    /// No mark: the bytes are passed on as they are.
    Unmarked,
    Utf8,
    Utf16Le,
    Utf16Be,
}

pub struct DumpFile {
    /// Unpacked and without a byte-order mark. UTF-16 has become UTF-8; line ends are as in the
    /// file.
    pub content: Content,
    /// The first bytes of the content.
    pub head: Vec<u8>,
    pub is_packed: bool,
    pub encoding: Encoding,
    /// UTF-16 with CR LF, as the `>` of Windows PowerShell writes it. A line end in it may have
    /// been LF, CR or both.
    pub has_new_line_ends: bool,
}

impl DumpFile {
    /// Blocks, and reads UTF-16 to its end. `option` makes the dump tool write the file itself,
    /// such as `pg_dump --file`.
    pub fn open(path: &Path, option: &str) -> Result<DumpFile> {
        let mut dump = DumpFile::decoded(path)?;
        if dump.head.len() < HEAD && dump.head.trim_ascii().is_empty() {
            return Err(Error::invalid(
                "file",
                "the dump is empty; the command that made it has probably failed, so run it again",
            ));
        }
        if let Some((_, what, program)) =
            PACKED.iter().find(|(start, ..)| dump.head.starts_with(start))
        {
            return Err(Error::invalid(
                "file",
                format!("the dump is {what}; unpack it with {program} first"),
            ));
        }
        if matches!(dump.encoding, Encoding::Utf16Le | Encoding::Utf16Be) {
            dump.has_new_line_ends = judge_redirected(DumpFile::decoded(path)?, option)?;
        }
        Ok(dump)
    }

    fn decoded(path: &Path) -> Result<DumpFile> {
        let (head, file) = peek(host_files::open(path)?)?;
        let is_packed = head.starts_with(&GZIP);
        let (head, mut bytes) =
            if is_packed { peek(MultiGzDecoder::new(file))? } else { (head, file) };
        let (encoding, mark) = match head[..] {
            [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
                return Err(Error::invalid("file", "the dump is in UTF-32; save it as UTF-8"));
            }
            [0xef, 0xbb, 0xbf, ..] => (Encoding::Utf8, 3),
            [0xff, 0xfe, ..] => (Encoding::Utf16Le, 2),
            [0xfe, 0xff, ..] => (Encoding::Utf16Be, 2),
            [1..=127, 0, 1..=127, 0, ..] => (Encoding::Utf16Le, 0),
            [0, 1..=127, 0, 1..=127, ..] => (Encoding::Utf16Be, 0),
            _ => (Encoding::Unmarked, 0),
        };
        bytes.read_exact(&mut [0; 3][..mark]).map_err(unreadable)?;
        let (head, content) = match encoding {
            Encoding::Unmarked | Encoding::Utf8 => peek(bytes)?,
            Encoding::Utf16Le => {
                peek(Utf16 { bytes, unit: u16::from_le_bytes, text: Cursor::default() })?
            }
            Encoding::Utf16Be => {
                peek(Utf16 { bytes, unit: u16::from_be_bytes, text: Cursor::default() })?
            }
        };
        Ok(DumpFile { content, head, is_packed, encoding, has_new_line_ends: false })
    }
}

/// The first bytes, and all of them.
fn peek(mut from: impl Read + Send + 'static) -> Result<(Vec<u8>, Content)> {
    let mut head = vec![];
    from.by_ref().take(HEAD as u64).read_to_end(&mut head).map_err(unreadable)?;
    Ok((head.clone(), Box::new(BufReader::with_capacity(BUFFER, Cursor::new(head).chain(from)))))
}

/// Whether all lines end with CR LF. Windows PowerShell reads the output of a program in the
/// console's code page, which the file does not name, so only ASCII is known to be what the program
/// wrote.
fn judge_redirected(mut dump: DumpFile, option: &str) -> Result<bool> {
    let mut lines = 0u64;
    let mut with_return = 0u64;
    let mut last = 0;
    let mut foreign = None;
    let mut is_binary = dump.head.starts_with(&GZIP[..1]);
    while !is_binary {
        let block = dump.content.fill_buf().map_err(unreadable)?;
        for &byte in block {
            lines += u64::from(byte == b'\n');
            with_return += u64::from(byte == b'\n' && last == b'\r');
            foreign = foreign.or((!byte.is_ascii()).then_some(lines + 1));
            is_binary |= byte == 0;
            last = byte;
        }
        match block.len() {
            0 => break,
            taken => dump.content.consume(taken),
        }
    }
    let is_redirected = lines > 0 && with_return == lines;
    let again = format!("create it again with {option} in place of `>`");
    let why = match foreign {
        _ if is_binary => format!(
            "the dump is binary data that was saved as UTF-16, as PowerShell's `>` does, which destroys it; {again}"
        ),
        Some(line) if is_redirected => format!(
            "the dump is in UTF-16, as PowerShell's `>` writes it, which may have changed the characters beyond ASCII (the first is in \
             line {line}); {again}, or save it as UTF-8 if its text is right"
        ),
        _ => return Ok(is_redirected),
    };
    Err(Error::invalid("file", why))
}

/// Reads UTF-16 as UTF-8.
struct Utf16 {
    bytes: Content,
    unit: fn([u8; 2]) -> u16,
    text: Cursor<String>,
}

impl Utf16 {
    fn decode_more(&mut self) -> io::Result<String> {
        let mut bytes = vec![];
        self.bytes.by_ref().take(BUFFER as u64).read_to_end(&mut bytes)?;
        // The two halves of a character stay together.
        if bytes.last_chunk().is_some_and(|last| (0xd800..0xdc00).contains(&(self.unit)(*last))) {
            self.bytes.by_ref().take(2).read_to_end(&mut bytes)?;
        }
        let (pairs, rest) = bytes.as_chunks();
        let text = char::decode_utf16(pairs.iter().copied().map(self.unit))
            .collect::<std::result::Result<String, _>>();
        text.ok().filter(|_| rest.is_empty()).ok_or_else(|| {
            io::Error::other("it begins as UTF-16, but is cut off or goes on otherwise")
        })
    }
}

impl Read for Utf16 {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        if self.text.fill_buf()?.is_empty() {
            self.text = Cursor::new(self.decode_more()?);
        }
        self.text.read(to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_testkit::next_seed;
    use rand::{RngExt, SeedableRng, rngs::StdRng};
    use std::io::Write;

    fn opened(bytes: &[u8]) -> Result<(Vec<u8>, Encoding, bool, bool)> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        let mut dump = DumpFile::open(file.path(), "tool --file")?;
        let mut all = vec![];
        dump.content.read_to_end(&mut all).map_err(unreadable)?;
        assert_eq!(dump.head, all[..all.len().min(HEAD)]);
        Ok((all, dump.encoding, dump.is_packed, dump.has_new_line_ends))
    }

    fn packed(bytes: &[u8]) -> Vec<u8> {
        let mut to = flate2::write::GzEncoder::new(vec![], flate2::Compression::fast());
        to.write_all(bytes).unwrap();
        to.finish().unwrap()
    }

    fn little(text: &str) -> Vec<u8> {
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    }

    #[test]
    fn every_form_gives_the_same_text() {
        // One of the characters of two units lies across the end of a buffer.
        let text = format!("-- é\r\n{}\n", "a👍".repeat(BUFFER));
        let marked = format!("\u{feff}{text}");
        let big = |text: &str| text.encode_utf16().flat_map(u16::to_be_bytes).collect::<Vec<u8>>();
        for (bytes, encoding) in [
            (text.clone().into_bytes(), Encoding::Unmarked),
            (marked.clone().into_bytes(), Encoding::Utf8),
            (little(&marked), Encoding::Utf16Le),
            (little(&text), Encoding::Utf16Le),
            (big(&marked), Encoding::Utf16Be),
            (big(&text), Encoding::Utf16Be),
        ] {
            assert!(
                opened(&bytes) == Ok((text.clone().into_bytes(), encoding, false, false)),
                "{encoding:?}"
            );
            assert!(
                opened(&packed(&bytes)) == Ok((text.clone().into_bytes(), encoding, true, false)),
                "{encoding:?}"
            );
        }
        assert_eq!(
            opened(&little("\u{feff}a;\r\n")),
            Ok((b"a;\r\n".to_vec(), Encoding::Utf16Le, false, true))
        );
    }

    #[test]
    fn what_cannot_be_loaded_is_named_with_the_way_out() {
        for (bytes, said) in [
            (vec![], "is empty"),
            (packed(b""), "is empty"),
            (little("\u{feff}\r\n"), "is empty"),
            (b"PK\x03\x04abc".to_vec(), "unzip"),
            (b"\x28\xb5\x2f\xfdabc".to_vec(), "unzstd"),
            (packed(&packed(b"a;")), "twice"),
            (packed(b"SELECT 1;")[..15].to_vec(), "cannot be read"),
            (little("\u{feff}--\r\n'M├╝ller'\r\n"), "line 2); create it again with tool --file"),
            (little("\u{feff}PGDMP\u{1}\u{e}\0"), "binary"),
            (little("\u{feff}abc")[..7].to_vec(), "cut off"),
        ] {
            let message = opened(&bytes).unwrap_err().message;
            assert!(message.contains(said), "{said}: {message}");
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
            if let Ok((text, ..)) = opened(&bytes) {
                assert_eq!(little(std::str::from_utf8(&text).unwrap()), bytes[2..]);
            }
        }
    }
}
