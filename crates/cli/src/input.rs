//! Reads files and standard input for commands. Accepts UTF-8 and UTF-16, a byte order mark, and
//! any line endings. It also parses and checks the arguments that several commands share: times,
//! lists, and the source of a restore.

use crate::{
    exit::{Failure, Outcome},
    output::note,
};
use mainstay_model::{Error, Secret, text, time_input};
use std::{
    collections::VecDeque,
    path::{Path, PathBuf},
};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};

/// The most bytes that [`Lines`] holds: one line, or all of an input that is not plain UTF-8.
const MAX_HELD_BYTES: u64 = 64 << 20;

/// Reads a text file, or standard input for `-`.
pub fn read(file: &Path) -> Outcome<String> {
    let unreadable = |e| Failure::usage(format!("cannot read {}: {e}", file.display()));
    let read = match file.as_os_str() == "-" {
        true => text::read(std::io::stdin()),
        false => text::read(std::fs::File::open(file).map_err(unreadable)?),
    };
    read.map_err(|e| file_error(file, &e))
}

pub fn file_error(file: &Path, e: &Error) -> Failure {
    Failure::usage(format!("{}: {}", file.display(), e.message))
}

/// Reads a file of several lines, such as certificates or a private key, if one is given.
pub(crate) fn read_optional(file: Option<PathBuf>) -> Outcome<Option<String>> {
    file.as_deref().map(read).transpose()
}

/// Reads a password or another secret of one line. Spaces at its ends, and unusual ones copied from
/// a web page, may or may not belong to it, so they are kept and a warning is printed.
pub(crate) fn read_secret(file: Option<&Path>) -> Outcome<Option<Secret>> {
    let Some(file) = file else { return Ok(None) };
    // A long name without a slash or a dot may be the secret itself, so the error leaves it out.
    if !file.exists()
        && file.to_str().is_some_and(|name| name.len() >= 30 && !name.contains(['/', '.']))
    {
        return Err(Failure::usage(
            "there is no such file; give the name of a file with the secret, or - for standard input",
        ));
    }
    let text = read(file)?;
    let line = text::single_line(&text).map_err(|e| file_error(file, &e))?;
    if line.trim() != line || line.contains(|c: char| c != ' ' && c.is_whitespace()) {
        note(format!(
            "{}: the secret begins or ends with a space, or contains a tab or an unusual space; it is used exactly as written",
            file.display()
        ));
    }
    Ok(Some(Secret::new(line)))
}

/// Converts a typed time to the API's format. A time without a zone is in this machine's zone, and
/// a note says so.
pub fn parse_time(flag: &str, text: Option<String>) -> Outcome<Option<String>> {
    let Some(text) = text else { return Ok(None) };
    let local_zone = jiff::tz::TimeZone::system();
    let time = time_input::parse(&text, jiff::Timestamp::now().into(), Some(&local_zone))
        .map_err(|e| Failure::usage(format!("{flag}: {}", e.message)))?;
    if time.time_zone() == &local_zone {
        note(format!("{flag}: using {}", time_input::format_zoned(&time)));
    }
    Ok(Some(mainstay_model::Time::from(time.timestamp()).to_string()))
}

/// Requires a backup or a point in time. Refuses `--from-cluster` with only the ID of a backup,
/// because the server would ignore the cluster.
pub(crate) fn check_source(
    backup: Option<&str>,
    until: Option<&str>,
    from_cluster: Option<&str>,
) -> Outcome<()> {
    if backup.is_none() && until.is_none() {
        return Err(Failure::usage(
            "name what to restore from: a point in time, such as --until '5 minutes ago', the ID of \
             a backup, or `latest` for the newest backup",
        ));
    }
    if from_cluster.is_some()
        && until.is_none()
        && !backup.is_some_and(mainstay_model::restore::is_latest)
    {
        return Err(Failure::usage(
            "--from-cluster needs --until, or `latest` in place of the backup's ID",
        ));
    }
    Ok(())
}

/// Returns all items of an option that takes a list and may be repeated.
pub(crate) fn split_lists(texts: &[String]) -> Vec<String> {
    texts.iter().flat_map(|text| text::split_list(text)).map(String::from).collect()
}

/// Reads lines as they arrive. Input in UTF-16 is read to its end first.
pub(crate) struct Lines<R> {
    reader: R,
    /// The remaining lines, if the whole input was read at once.
    buffered: Option<VecDeque<String>>,
    has_started: bool,
}

impl<R: AsyncBufRead + Unpin> Lines<R> {
    pub fn new(reader: R) -> Self {
        Lines { reader, buffered: None, has_started: false }
    }

    /// Returns the next line without its line break, or `None` at the end of the input.
    pub async fn next(&mut self) -> Result<Option<String>, Error> {
        if let Some(buffered) = &mut self.buffered {
            return Ok(buffered.pop_front());
        }
        let mut line = Vec::new();
        let mut reader = (&mut self.reader).take(MAX_HELD_BYTES);
        reader.read_until(b'\n', &mut line).await?;
        let is_first = !std::mem::replace(&mut self.has_started, true);
        let is_utf16 = matches!(line.as_slice(), [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
        // A first line without `\n` is the whole input, whose lines may end with a lone `\r`.
        let is_read_whole = is_first && (is_utf16 || !line.ends_with(b"\n"));
        if is_read_whole {
            reader.read_to_end(&mut line).await?;
        }
        if reader.limit() == 0 {
            return Err(Error::malformed(format!(
                "a line, or a script in UTF-16, has {} MiB or more; use shorter lines and UTF-8, or import the file as a dump",
                MAX_HELD_BYTES >> 20
            )));
        }
        if is_read_whole {
            let buffered =
                self.buffered.insert(text::decode(&line)?.lines().map(String::from).collect());
            return Ok(buffered.pop_front());
        }
        let text = text::decode(&line)?;
        Ok((!line.is_empty()).then(|| text.strip_suffix('\n').unwrap_or(&text).to_string()))
    }
}

/// Works like [`parse_time`], but a plain duration means that long ago.
pub(crate) fn parse_time_or_age(flag: &str, text: Option<String>) -> Outcome<Option<String>> {
    let has_unit = |text: &&str| text.ends_with(char::is_alphabetic);
    match text.as_deref().filter(has_unit).and_then(mainstay_model::amount::parse_duration) {
        Some(ms) => Ok(Some(
            mainstay_model::Time::from(jiff::Timestamp::now())
                .plus_seconds(-(ms / 1000).cast_signed())
                .to_string(),
        )),
        None => parse_time(flag, text),
    }
}

/// Converts `--since` and `--until` to query parameters.
pub(crate) fn parse_period(
    period: crate::args::inspect::Period,
) -> Outcome<[(&'static str, Option<String>); 2]> {
    let since = parse_time_or_age("--since", period.since)?;
    let until = parse_time_or_age("--until", period.until)?;
    match [&since, &until].map(|time| time.as_deref()?.parse::<jiff::Timestamp>().ok()) {
        [Some(start), Some(end)] if start > end => {
            Err(Failure::usage("--since is later than --until; swap them"))
        }
        _ => Ok([("since", since), ("until", until)]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn lines(bytes: &[u8]) -> Result<Vec<String>, Error> {
        let mut lines = Lines::new(bytes);
        let mut all = vec![];
        while let Some(line) = lines.next().await? {
            all.push(line);
        }
        Ok(all)
    }

    #[tokio::test]
    async fn statements_are_the_same_however_they_were_saved() {
        let script = "select 'é';\n\n-- a note\nselect 2;\n";
        let windows = format!("\u{feff}{}", script.replace('\n', "\r\n"));
        let wide: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let expected: Vec<String> = script.lines().map(String::from).collect();
        let old = script.replace('\n', "\r");
        for saved in [
            script.as_bytes(),
            windows.as_bytes(),
            &wide,
            old.as_bytes(),
            script.trim_end().as_bytes(),
        ] {
            assert_eq!(lines(saved).await.as_ref(), Ok(&expected), "{saved:?}");
        }
        assert!(lines(&wide[2..]).await.unwrap_err().message.contains("UTF-8"));
        assert_eq!(lines(b"").await, Ok(vec![]));
        assert!(lines(b"select 1;\nselect '\xe9';\n").await.unwrap_err().message.contains("UTF-8"));
    }

    #[tokio::test]
    async fn a_line_without_an_end_is_refused() {
        let mut lines = Lines::new(tokio::io::BufReader::new(tokio::io::repeat(b'a')));
        assert!(lines.next().await.unwrap_err().message.contains("64 MiB"));
    }

    #[test]
    fn a_secret_is_one_line_of_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("secret");
        let saved = |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            read_secret(Some(&file)).map(|secret| secret.unwrap().reveal().to_string())
        };
        assert_eq!(saved(b"\xef\xbb\xbf\r\np a ss \r\n\r\n").as_deref(), Ok("p a ss "));
        assert!(saved(b"one\ntwo\n").unwrap_err().message.contains("2 lines"));
        assert!(saved(b"\n").unwrap_err().message.contains("empty"));
    }
}
