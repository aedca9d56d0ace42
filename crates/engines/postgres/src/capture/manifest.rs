//! Writes and parses the backup manifest, which lists each file's size and checksum. It has
//! PostgreSQL's own format, so that `pg_verifybackup` can verify a restored directory without
//! Mainstay.

use super::pieces::{FileChecksum, ManifestEntry};
use crate::tools::{format_lsn, parse_lsn};
use serde::Deserialize;
use sha2::{Digest, Sha256};
use std::fmt::Write;

/// The range of WAL that makes the files consistent.
pub(super) struct WalRange {
    pub timeline: u32,
    pub start: u64,
    pub stop: u64,
}

/// Writes a manifest in format 1, which every version reads. Format 2 adds only what PostgreSQL's
/// own incremental backups need.
pub(super) fn render(files: &[ManifestEntry], range: &WalRange) -> String {
    let mut out = String::from("{ \"PostgreSQL-Backup-Manifest-Version\": 1,\n\"Files\": [\n");
    for (i, file) in files.iter().enumerate() {
        let comma = if i + 1 == files.len() { "" } else { "," };
        let _ = writeln!(
            out,
            "{{ \"Path\": {}, \"Size\": {}, \"Last-Modified\": \"{}\", \"Checksum-Algorithm\": \"{}\", \"Checksum\": \"{}\" }}{comma}",
            serde_json::Value::from(file.path.as_str()),
            file.size,
            format_time(file.modified),
            file.sum.algorithm,
            file.sum.hex,
        );
    }
    let start = format_lsn(range.start);
    let stop = format_lsn(range.stop);
    let _ = write!(
        out,
        "],\n\"WAL-Ranges\": [\n{{ \"Timeline\": {}, \"Start-LSN\": \"{start}\", \"End-LSN\": \"{stop}\" }}\n],\n",
        range.timeline
    );
    let sum = hex::encode(Sha256::digest(out.as_bytes()));
    let _ = writeln!(out, "\"Manifest-Checksum\": \"{sum}\"}}");
    out
}

const CHECKSUM_KEY: &str = "\"Manifest-Checksum\"";

#[derive(Deserialize)]
struct ManifestFiles {
    #[serde(rename = "Files")]
    files: Vec<ManifestJsonEntry>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ManifestJsonEntry {
    path: String,
    size: u64,
    #[serde(rename = "Last-Modified")]
    last_modified: String,
    #[serde(rename = "Checksum-Algorithm")]
    algorithm: String,
    checksum: String,
}

/// Returns the entries of a manifest that [`render`] wrote, or `None` if it was changed or damaged.
pub(crate) fn parse(manifest: &[u8]) -> Option<Vec<ManifestEntry>> {
    let text = std::str::from_utf8(manifest).ok()?;
    let body = &text[..text.rfind(CHECKSUM_KEY)?];
    if !text.contains(&hex::encode(Sha256::digest(body.as_bytes()))) {
        return None;
    }
    let entry = |file: ManifestJsonEntry| {
        let modified = jiff::fmt::strtime::parse(
            "%Y-%m-%d %H:%M:%S",
            file.last_modified.strip_suffix(" GMT")?,
        )
        .ok()?;
        let modified = modified
            .to_datetime()
            .ok()?
            .to_zoned(jiff::tz::TimeZone::UTC)
            .ok()?
            .timestamp()
            .as_second();
        Some(ManifestEntry {
            path: file.path,
            size: file.size,
            modified,
            sum: FileChecksum { algorithm: file.algorithm, hex: file.checksum },
            pieces: None,
        })
    };
    serde_json::from_str::<ManifestFiles>(text).ok()?.files.into_iter().map(entry).collect()
}

/// Returns the same manifest without some files, or `None` if it was changed or damaged.
pub(crate) fn without_files(manifest: &[u8], is_omitted: impl Fn(&str) -> bool) -> Option<String> {
    let mut files = parse(manifest)?;
    files.retain(|file| !is_omitted(&file.path));
    let ManifestWalRanges { ranges: [range] } = serde_json::from_slice(manifest).ok()?;
    let timeline = range["Timeline"].as_u64()?.try_into().ok()?;
    let position = |name: &str| parse_lsn(range[name].as_str()?);
    Some(render(
        &files,
        &WalRange { timeline, start: position("Start-LSN")?, stop: position("End-LSN")? },
    ))
}

/// Returns the LSN from which the backup is consistent.
pub(crate) fn stop_lsn(manifest: &[u8]) -> Option<u64> {
    let ManifestWalRanges { ranges: [range] } = serde_json::from_slice(manifest).ok()?;
    parse_lsn(range["End-LSN"].as_str()?)
}

#[derive(Deserialize)]
struct ManifestWalRanges {
    #[serde(rename = "WAL-Ranges")]
    ranges: [serde_json::Value; 1],
}

fn format_time(seconds: i64) -> String {
    let time = jiff::Timestamp::from_second(seconds).unwrap_or(jiff::Timestamp::UNIX_EPOCH);
    time.strftime("%Y-%m-%d %H:%M:%S GMT").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_json_and_sums_itself() {
        let entry = ManifestEntry {
            path: "a\"b".into(),
            size: 3,
            modified: 86_400,
            sum: FileChecksum { algorithm: "SHA256".into(), hex: "00".into() },
            pieces: None,
        };
        let entries = [
            entry.clone(),
            ManifestEntry {
                path: "b".into(),
                sum: FileChecksum { algorithm: "CRC32C".into(), hex: "01".into() },
                ..entry
            },
        ];
        let text = render(&entries, &WalRange { timeline: 1, start: 0x200_0028, stop: 0x200_0100 });
        let json: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(json["Files"][0]["Path"], "a\"b");
        assert_eq!(json["Files"][1]["Last-Modified"], "1970-01-02 00:00:00 GMT");
        assert_eq!(json["WAL-Ranges"][0]["End-LSN"], "0/2000100");
        let body = &text[..text.rfind("\"Manifest-Checksum\"").unwrap()];
        assert_eq!(json["Manifest-Checksum"], hex::encode(Sha256::digest(body.as_bytes())));
        assert_eq!(parse(text.as_bytes()).unwrap(), entries, "what is written reads back");
        assert_eq!(without_files(text.as_bytes(), |_| false).unwrap(), text);
        assert_eq!(
            parse(without_files(text.as_bytes(), |path| path == "b").unwrap().as_bytes()).unwrap(),
            entries[..1]
        );
        for bad in [
            text.replace("\"Size\": 3", "\"Size\": 4"),
            text[..text.len() / 2].to_string(),
            String::new(),
        ] {
            assert_eq!(parse(bad.as_bytes()), None);
        }
    }
}
