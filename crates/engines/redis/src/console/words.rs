//! Splits a typed command into words at spaces, except inside quotes. Double quotes allow the
//! escapes of `redis-cli`, so that any bytes can be typed; single quotes allow only `\'`.

/// The most words that a command can have.
const MAX_WORDS: usize = 4096;
const BELL: u8 = 0x07;
const BACKSPACE: u8 = 0x08;

pub(super) fn split(line: &str) -> Result<Vec<Vec<u8>>, &'static str> {
    let mut words = Vec::new();
    let mut rest = line.trim().as_bytes();
    while !rest.is_empty() {
        let (word, left) = read_word(rest)?;
        words.push(word);
        rest = left.trim_ascii_start();
        if words.len() > MAX_WORDS {
            return Err("a command can have at most 4096 words");
        }
    }
    match words.first() {
        Some(name) if !name.is_empty() => Ok(words),
        _ => Err("a command must start with its name"),
    }
}

/// Reads the first word. Returns it, and the rest of the line.
fn read_word(mut rest: &[u8]) -> Result<(Vec<u8>, &[u8]), &'static str> {
    let mut word = Vec::new();
    while let Some((first, tail)) = rest.split_first() {
        match first {
            b'"' | b'\'' => {
                rest = read_quoted(*first, tail, &mut word)?;
                if rest.first().is_some_and(|c| !c.is_ascii_whitespace()) {
                    return Err(
                        "a closing quote must be followed by a space or the end of the line",
                    );
                }
            }
            c if c.is_ascii_whitespace() => break,
            c => {
                word.push(*c);
                rest = tail;
            }
        }
    }
    Ok((word, rest))
}

/// Appends the text up to the closing quote to `word`, and returns the rest of the line.
fn read_quoted<'a>(
    quote: u8,
    mut rest: &'a [u8],
    word: &mut Vec<u8>,
) -> Result<&'a [u8], &'static str> {
    loop {
        rest = match rest {
            [] => return Err("a quote is missing at the end"),
            [c, tail @ ..] if *c == quote => return Ok(tail),
            [b'\\', b'\'', tail @ ..] if quote == b'\'' => {
                word.push(b'\'');
                tail
            }
            [b'\\', b'x', high, low, tail @ ..]
                if quote == b'"' && high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                let digits = [*high, *low];
                word.extend(hex::decode(digits).unwrap_or_default());
                tail
            }
            [b'\\', c, tail @ ..] if quote == b'"' => {
                word.push(match c {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'b' => BACKSPACE,
                    b'a' => BELL,
                    c => *c,
                });
                tail
            }
            [c, tail @ ..] => {
                word.push(*c);
                tail
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_what_was_typed() {
        let split_text = |line: &str| {
            split(line).map(|words| {
                words.iter().map(|w| String::from_utf8_lossy(w).into_owned()).collect::<Vec<_>>()
            })
        };
        assert_eq!(split_text("  SET  a   b ").unwrap(), ["SET", "a", "b"]);
        assert_eq!(
            split_text(r#"set 'a b' "c \"d\"\n" '' "ä""#).unwrap(),
            ["set", "a b", "c \"d\"\n", "", "ä"]
        );
        assert_eq!(split(r#"set k "\x00\xff\xzz""#).unwrap()[2], b"\x00\xffxzz");
        assert_eq!(split_text(r"echo 'it\'s \n'").unwrap(), ["echo", r"it's \n"]);
        for bad in ["", "get 'a", "get \"a", "get 'a'b", "'' a", "get \"a\\"] {
            assert!(split_text(bad).is_err(), "{bad}");
        }
    }
}
