//! Finds programs and libraries that were replaced on disk while a process runs them, as a package
//! manager does.

use super::error_context::ErrorContext;
use mainstay_model::Result;
use std::{collections::BTreeSet, fs, path::Path};

pub(crate) fn find(pid: i32) -> Result<Vec<String>> {
    let maps = fs::read(format!("/proc/{pid}/maps"))
        .with_context(|| format!("could not read the memory map of process {pid}"))?;
    Ok(find_in_maps(&String::from_utf8_lossy(&maps), |path| Path::new(path).exists()))
}

/// Finds the replaced files in a memory map. Code that a server generates or unpacks itself has no
/// file either, but is skipped because no package replaced it.
fn find_in_maps(maps: &str, exists: impl Fn(&str) -> bool) -> Vec<String> {
    let code = maps
        .lines()
        .filter(|line| line.split(' ').nth(1).is_some_and(|rights| rights.contains('x')));
    let deleted: BTreeSet<&str> =
        code.filter_map(|line| line[line.find('/')?..].strip_suffix(" (deleted)")).collect();
    let is_packaged = |path: &&str| {
        path.starts_with("/usr/")
            || path.starts_with("/lib")
            || !path.starts_with("/dev/") && exists(path)
    };
    deleted.into_iter().filter(is_packaged).map(String::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_replaced_code_counts() {
        for (rights, file, expected) in [
            ("r-xp", "/usr/bin/server (deleted)", Some("/usr/bin/server")),
            ("r-xp", "/usr/lib/libz.so.1.2.13 (deleted)", Some("/usr/lib/libz.so.1.2.13")),
            ("r-xp", "/opt/my engine/server (deleted)", Some("/opt/my engine/server")),
            ("r-xp", "/usr/bin/server", None),
            ("r--p", "/usr/lib/locale/locale-archive (deleted)", None),
            ("r-xp", "/tmp/libnative123.so (deleted)", None),
            ("rwxs", "/dev/zero (deleted)", None),
            ("r-xs", "/memfd:jit (deleted)", None),
            ("r-xp", "", None),
        ] {
            let line =
                format!("55d0c8a00000-55d0c8b00000 {rights} 00001000 fe:01 1234      {file}\n");
            let found = find_in_maps(&line.repeat(2), |path| {
                path.starts_with("/opt/") || path == "/dev/zero"
            });
            assert_eq!(found, Vec::from_iter(expected), "{file}");
        }
    }
}
