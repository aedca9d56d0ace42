//! The channel's index. It has hundreds of megabytes, so it stays compressed in temporary files,
//! and each scan parses only the records whose file names are wanted.
//!
//! The channel is the conda repository of packages. Its index, `repodata.json`, maps the file name
//! of each package to a record with its version, checksum and dependencies. A scan searches the
//! text for keys that end in `conda"`, instead of parsing all of it.

use crate::{
    channel_client::{ChannelClient, download_error},
    installs::Installs,
    releases::PackageRelease,
};
use mainstay_model::{Error, ErrorCode, Result, error::sanitize};
use memchr::memmem;
use rattler_conda_types::{PackageRecord, RepoDataRecord};
use reqwest::Url;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;
use std::{
    collections::BTreeSet,
    fs::File,
    io::{Read, Seek, Write},
};

const MAX_DOWNLOAD_BYTES: u64 = 2 << 30;
const MAX_JSON_BYTES: u64 = 4 << 30;
/// The free space is checked again after so many bytes.
const SPACE_CHECK_INTERVAL_BYTES: u64 = 16 << 20;
const READ_CHUNK_BYTES: usize = 4 << 20;
const MAX_RECORD_BYTES: usize = 256 << 10;
const MAX_FILE_NAME_BYTES: usize = 512;
/// The limit of records that one scan may return.
pub(crate) const MAX_RECORDS: usize = 50_000;
/// The end of a record's key, and of the key [`V3_SECTION`]. Quotes inside JSON strings are
/// escaped, so this is always the end of a string.
const KEY_END: &str = "conda\"";
/// The key of the object in `v3` that has the `.conda` packages, by their file names without that
/// ending (CEP 48). No other object of an index has this key.
const V3_SECTION: &str = "conda";

/// Selects the packages that a scan returns.
pub(crate) type Filter<'a> = &'a dyn Fn(&PackageRelease<'_>) -> bool;

/// The folders of the channel, each with its index.
pub(crate) struct Repodata(Vec<(&'static str, File)>);

impl Repodata {
    pub async fn download(
        source: &ChannelClient<'_>,
        arch: &str,
        installs: &Installs,
    ) -> Result<Repodata> {
        installs.cache.create()?;
        let mut files = vec![];
        for folder in [if arch == "arm64" { "linux-aarch64" } else { "linux-64" }, "noarch"] {
            let file = tempfile::tempfile_in(installs.cache.dir())?;
            download(source, folder, &file, installs).await?;
            files.push((folder, file));
        }
        Ok(Repodata(files))
    }

    #[cfg(test)]
    pub fn of_json(json: &[u8]) -> Repodata {
        let file = tempfile::tempfile().unwrap();
        zstd::stream::copy_encode(json, &file, 1).unwrap();
        Repodata(vec![("linux-64", file)])
    }

    /// The wanted `.conda` packages that have a checksum and a size.
    pub fn records(&self, is_wanted: Filter<'_>) -> Result<Vec<RepoDataRecord>> {
        let mut records = vec![];
        // The solver refuses a package that is listed twice, as one may be in `v3` and outside.
        let mut urls = BTreeSet::new();
        for (folder, file) in &self.0 {
            let mut file: &File = file;
            file.rewind()?;
            let json = zstd::Decoder::new(file)?;
            scan(json, is_wanted, &mut |name, value| {
                let found = parse_record(folder, name, value);
                records.extend(found.filter(|found| urls.insert(found.url.clone())));
                if records.len() > MAX_RECORDS {
                    Err(format!("more than {MAX_RECORDS} of its packages match"))
                } else {
                    Ok(())
                }
            })
            .map_err(|reason| {
                Error::integrity(format!("the channel's index of {folder} is invalid: {reason}"))
            })?;
        }
        Ok(records)
    }
}

/// Downloads one folder's index. Some mirrors have only the plain index, which is compressed here.
async fn download(
    source: &ChannelClient<'_>,
    folder: &str,
    file: &File,
    installs: &Installs,
) -> Result<()> {
    let path = format!("{folder}/repodata.json");
    match source.request(&format!("{path}.zst"), 0).await {
        Ok(response) => save_response(source, response, file, installs).await,
        Err(e) if e.is_transient() => Err(e),
        Err(_) => {
            let response = source.request(&path, 0).await?;
            let mut compressed = zstd::Encoder::new(file, 1)?;
            save_response(source, response, &mut compressed, installs).await?;
            Ok(compressed.finish().map(drop)?)
        }
    }
}

async fn save_response(
    source: &ChannelClient<'_>,
    mut response: reqwest::Response,
    mut writer: impl Write,
    installs: &Installs,
) -> Result<()> {
    let mut size = 0;
    let mut checked = 0;
    while let Some(chunk) = response.chunk().await.map_err(|e| download_error(&e.without_url()))? {
        source.require_not_cancelled()?;
        size += chunk.len() as u64;
        if size > MAX_DOWNLOAD_BYTES {
            return Err(Error::failed(ErrorCode::DownloadFailed, "the index is larger than 2 GiB"));
        }
        if size > checked {
            installs.require_space("the channel's index", SPACE_CHECK_INTERVAL_BYTES)?;
            checked = size + SPACE_CHECK_INTERVAL_BYTES;
        }
        writer.write_all(&chunk)?;
    }
    Ok(())
}

type RecordVisitor<'a> = &'a mut dyn FnMut(&str, Value) -> Result<(), String>;

/// Calls `visit` with each wanted file name and its record. The index is read in chunks. The last
/// `MAX_RECORD_BYTES` of the buffer wait for the next chunk, so that a record is complete when it
/// is parsed. `MAX_FILE_NAME_BYTES` before them stay too, so that a key that began there can still
/// be read.
fn scan(json: impl Read, is_wanted: Filter<'_>, visit: RecordVisitor<'_>) -> Result<(), String> {
    let mut json = json.take(MAX_JSON_BYTES);
    let mut buffer = vec![];
    let key_ends = memmem::Finder::new(KEY_END);
    // The keys that end before this offset in the buffer are done.
    let mut offset = 0;
    let mut is_in_v3 = false;
    loop {
        let is_first = buffer.is_empty();
        let is_last = json
            .by_ref()
            .take(READ_CHUNK_BYTES as u64)
            .read_to_end(&mut buffer)
            .map_err(|e| e.to_string())?
            < READ_CHUNK_BYTES;
        if is_first && !buffer.trim_ascii_start().starts_with(b"{")
            || is_last && !buffer.trim_ascii_end().ends_with(b"}")
        {
            return Err("it is not a complete JSON object".into());
        }
        let end = if is_last { buffer.len() } else { buffer.len() - MAX_RECORD_BYTES };
        while offset < end {
            if is_in_v3 {
                match visit_v3_entry(&buffer[offset..], is_wanted, visit)? {
                    Some(rest) => offset = buffer.len() - rest.len(),
                    None => is_in_v3 = false,
                }
                continue;
            }
            let Some(found) = key_ends.find(&buffer[offset..]).filter(|found| offset + found < end)
            else {
                offset = end;
                break;
            };
            offset += found + KEY_END.len();
            let (before, after) = buffer.split_at(offset);
            // The list of removed packages has names without a record.
            let Some(value) = after.trim_ascii_start().strip_prefix(b":") else { continue };
            let Some(key) = last_string(before) else { continue };
            if key != V3_SECTION {
                visit_if_wanted(key, value, is_wanted, visit)?;
            } else if let Some(entries) = value.trim_ascii_start().strip_prefix(b"{") {
                offset = buffer.len() - entries.len();
                is_in_v3 = true;
            }
        }
        if is_last {
            return Ok(());
        }
        let scanned = end - MAX_FILE_NAME_BYTES;
        buffer.drain(..scanned);
        offset -= scanned;
    }
}

/// Reads the entry of [`V3_SECTION`] that `json` begins with, and returns what follows it. `None`
/// at the end of the section.
fn visit_v3_entry<'a>(
    json: &'a [u8],
    is_wanted: Filter<'_>,
    visit: RecordVisitor<'_>,
) -> Result<Option<&'a [u8]>, String> {
    let json = json.trim_ascii_start();
    if json.starts_with(b"}") {
        return Ok(None);
    }
    let invalid = "its section v3 is not JSON";
    let entry = json.strip_prefix(b",").unwrap_or(json);
    let (stem, after_key) = first_value::<String>(entry).ok_or(invalid)?;
    let value = after_key.trim_ascii_start().strip_prefix(b":").ok_or(invalid)?;
    visit_if_wanted(&format!("{stem}.conda"), value, is_wanted, visit)?;
    let (_, rest) = first_value::<IgnoredAny>(value).ok_or(invalid)?;
    Ok(Some(rest))
}

/// Passes the record at the start of `json` to `visit`, if `file` is wanted.
fn visit_if_wanted(
    file: &str,
    json: &[u8],
    is_wanted: Filter<'_>,
    visit: RecordVisitor<'_>,
) -> Result<(), String> {
    if !PackageRelease::parse(file).is_some_and(|release| is_wanted(&release)) {
        return Ok(());
    }
    match first_value::<Value>(json) {
        Some((value, _)) => visit(file, value),
        None => Err(format!("the record of {} is not JSON", sanitize(file))),
    }
}

/// The value that `json` begins with, and the bytes after it.
fn first_value<T: DeserializeOwned>(json: &[u8]) -> Option<(T, &[u8])> {
    let mut values = serde_json::Deserializer::from_slice(json).into_iter::<T>();
    let value = values.next()?.ok()?;
    Some((value, &json[values.byte_offset()..]))
}

/// The content of the JSON string that `json` ends with.
fn last_string(json: &[u8]) -> Option<&str> {
    let open = json.strip_suffix(b"\"")?;
    std::str::from_utf8(&open[memchr::memrchr(b'"', open)? + 1..]).ok()
}

/// Parses a record. An unusable one is skipped, so that it cannot prevent all updates.
fn parse_record(folder: &str, file: &str, value: Value) -> Option<RepoDataRecord> {
    let release = PackageRelease::parse(file)?;
    let is_plain = file.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-+!".contains(&b));
    let is_usable = |record: &PackageRecord| {
        let is_as_named = record.name.as_normalized() == release.name
            && record.version.as_str() == release.version;
        is_plain && is_as_named && record.sha256.is_some() && record.size.is_some()
    };
    let Some(found) = serde_json::from_value::<PackageRecord>(value).ok().filter(is_usable) else {
        tracing::warn!("the channel's record of {} is invalid, and is ignored", sanitize(file));
        return None;
    };
    Some(RepoDataRecord {
        package_record: PackageRecord { subdir: folder.into(), ..found },
        identifier: file.parse().ok()?,
        url: Url::parse(&format!("file:///{folder}/{file}")).ok()?,
        channel: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(json: &str) -> Result<Vec<String>, String> {
        let mut names = vec![];
        let mut visit = |name: &str, _: Value| {
            names.push(name.to_string());
            Ok(())
        };
        scan(json.as_bytes(), &|release| release.name == "a", &mut visit)?;
        Ok(names)
    }

    #[test]
    fn each_record_is_found_once_wherever_a_chunk_ends() {
        let record = r#""a-1-0.conda" : {"license": "b-1-0.conda"}"#;
        for border in [READ_CHUNK_BYTES - MAX_RECORD_BYTES, READ_CHUNK_BYTES] {
            for before in [0, 8, 14, 16, 20, 40] {
                let first = " ".repeat(border - before);
                let second = " ".repeat(MAX_RECORD_BYTES * 2);
                let json = format!(
                    r#"{{{first}{record}, "b-1-0.conda": {{}}, {second}"removed": ["a-2-0.conda"]}}"#
                );
                assert_eq!(names(&json).unwrap(), ["a-1-0.conda"], "{before} before {border}");
            }
        }
    }

    #[test]
    fn the_conda_packages_of_v3_are_found_once_wherever_a_chunk_ends() {
        let v3 = r#""v3": {"conda" : {"a-1-0": {"extra_depends": {"conda": []}}, "b-1-0": {},
            "a-2-0" : {} }, "tar.bz2": {"a-3-0": {}}}"#;
        for before in [0, 8, 12, 17, 20, 40, 62, 70, 90, 104] {
            let first = " ".repeat(READ_CHUNK_BYTES - MAX_RECORD_BYTES - before);
            let second = " ".repeat(MAX_RECORD_BYTES * 2);
            let json = format!(r#"{{{first}{v3}, {second}"a-4-0.conda": {{"name": "conda"}}}}"#);
            let expected = ["a-1-0.conda", "a-2-0.conda", "a-4-0.conda"];
            assert_eq!(names(&json).unwrap(), expected, "{before}");
        }
    }

    #[test]
    fn what_is_no_index_is_refused() {
        for json in [
            "",
            "<html>Sign in</html>",
            r#"{"packages.conda": {"a-1-0.conda": {"name""#,
            r#"{"a-1-0.conda": {name}}"#,
            r#"{"v3": {"conda": {"b-1-0": {name}}}}"#,
        ] {
            assert!(names(json).is_err(), "{json}");
        }
    }
}
