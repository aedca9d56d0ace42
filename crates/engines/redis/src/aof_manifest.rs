//! Reads the manifest in which the server lists the parts of its append-only file.

use crate::role::AOF_DIR;
use mainstay_drivers::files;
use std::path::{Path, PathBuf};

#[derive(Debug, PartialEq)]
pub(super) struct AofPart {
    /// The name of a file in [`AOF_DIR`].
    pub name: String,
    /// The server appends to the last increment. The other kind of part is the base.
    pub is_increment: bool,
}

pub(super) fn path(data: &Path) -> PathBuf {
    data.join(AOF_DIR).join("appendonly.aof.manifest")
}

/// Returns the parts that are in use, oldest first. `None` if there is no manifest.
pub(super) fn read(data: &Path) -> Option<Vec<AofPart>> {
    files::read_to_string(path(data)).ok().map(|manifest| parse(&manifest))
}

/// Skips parts of the type `h` (history), which the server is about to delete.
fn parse(manifest: &str) -> Vec<AofPart> {
    let part = |line: &str| match line.split(' ').collect::<Vec<_>>()[..] {
        ["file", name, "seq", _, "type", kind @ ("b" | "i"), ..] if !name.contains('/') => {
            Some(AofPart { name: name.to_string(), is_increment: kind == "i" })
        }
        _ => None,
    };
    manifest.lines().filter_map(part).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_parts_in_use_and_in_the_directory_count() {
        let manifest = "file a.2.base.rdb seq 2 type b\nfile a.1.incr.aof seq 1 type h\nfile ../other seq 2 type i\n\
                        file a.3.incr.aof seq 3 type i startoffset 7\n";
        let part = |name: &str, is_increment| AofPart { name: name.into(), is_increment };
        assert_eq!(parse(manifest), [part("a.2.base.rdb", false), part("a.3.incr.aof", true)]);
    }
}
