//! Lines that Mainstay adds to files of a build.

use crate::cache::at;
use mainstay_model::Result;
use std::{fs, io::ErrorKind, path::Path};

/// A server before version 18 reads control files from nowhere else. This script only declares
/// types and functions in C, so owners may run it.
const AMENDMENTS: [(&str, &str); 1] =
    [("usr/share/extension/vector.control", "\ntrusted = true\n")];

/// The files below `home` that lack their line, each with its new content.
pub(crate) fn missing(home: &Path) -> Result<Vec<(&'static str, String)>> {
    let mut all = vec![];
    for (path, line) in AMENDMENTS {
        match fs::read_to_string(home.join(path)) {
            Ok(text) => all.extend((!text.ends_with(line)).then(|| (path, text + line))),
            Err(e) if e.kind() == ErrorKind::NotFound => {}
            Err(e) => return Err(at(home, e)),
        }
    }
    Ok(all)
}

/// A server may read the file at any moment, so it is replaced at once.
pub(crate) fn replace(home: &Path, path: &str, content: &[u8]) -> Result<()> {
    let file = home.join(path);
    let new = home.join(".amended");
    let write = || {
        fs::write(&new, content)?;
        fs::set_permissions(&new, fs::metadata(&file)?.permissions())?;
        fs::File::open(&new)?.sync_all()?;
        fs::rename(&new, &file)
    };
    write().map_err(|e| at(&file, e))
}
