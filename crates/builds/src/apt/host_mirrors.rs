//! Finds the mirrors of Debian that this machine's APT uses. They are near, and a firewall lets
//! them through. They need no trust, as every index is signed.

use crate::mirror::Mirror;
use reqwest::Url;
use std::{fs, path::PathBuf};

/// The suites by which a source is recognised as Debian's own.
const RELEASES: [&str; 5] = ["bullseye", "bookworm", "trixie", "forky", "stable"];

/// Returns the first source whose path has this ending, such as `/debian/`.
pub(super) fn find(ending: &str) -> Vec<Url> {
    let others = fs::read_dir("/etc/apt/sources.list.d").into_iter().flatten().flatten();
    let mut files: Vec<PathBuf> = others.map(|entry| entry.path()).collect();
    files.retain(|file| file.extension().is_some_and(|end| end == "list" || end == "sources"));
    // Debian's own sources are read first: its installer writes `sources.list`, and its images have
    // `debian.sources`.
    files.sort_by_key(|file| !file.ends_with("debian.sources"));
    files.insert(0, "/etc/apt/sources.list".into());
    let texts = files.iter().filter_map(|file| fs::read_to_string(file).ok());
    Vec::from_iter(
        texts.flat_map(|text| debian_urls(&text)).find(|url| url.path().ends_with(ending)),
    )
}

/// Reads both formats of APT's sources.
fn debian_urls(text: &str) -> Vec<Url> {
    let mut sources: Vec<Vec<&str>> = vec![];
    for line in text.lines().filter(|line| line.starts_with("deb ")) {
        sources.push(line.split('#').next().unwrap_or_default().split_whitespace().collect());
    }
    for paragraph in text.split("\n\n").filter(|paragraph| !paragraph.contains("\nEnabled: no")) {
        let values = paragraph.lines().filter_map(|line| {
            ["URIs:", "Suites:", "Components:"].iter().find_map(|field| line.strip_prefix(field))
        });
        sources.push(values.flat_map(str::split_whitespace).collect());
    }
    let is_release = |word: &&str| RELEASES.contains(&word.trim_end_matches("-security"));
    sources.retain(|words| words.contains(&"main") && words.iter().any(is_release));
    let mirrors = sources.iter().flatten().filter_map(|word| word.parse::<Mirror>().ok());
    mirrors.map(|mirror| mirror.url().clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sources_of_debian_count() {
        let text = "deb [arch=amd64] http://a.example/debian bookworm main contrib\n\
            # deb http://off.example/debian bookworm main\n\
            deb https://docker.example/linux/debian bookworm stable\n\
            deb http://ubuntu.example/ubuntu noble main\n\
            deb mirror+file:///etc/apt/mirrors/debian.list bookworm main\n\n\
            Types: deb\nURIs: http://b.example/debian-security/\nSuites: trixie-security\nComponents: main\n\n\
            Types: deb\nURIs: http://c.example/debian\nEnabled: no\nSuites: trixie\nComponents: main\n";
        let urls: Vec<String> = debian_urls(text).iter().map(Url::to_string).collect();
        assert_eq!(urls, ["http://a.example/debian/", "http://b.example/debian-security/"]);
    }
}
