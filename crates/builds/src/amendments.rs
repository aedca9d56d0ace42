//! Lines that Mainstay adds to files of a build.

use crate::cache::io_error;
use mainstay_model::Result;
use std::{fs, io::ErrorKind, path::Path};

/// The files and their added lines. `trusted = true` lets database owners create the extension
/// `vector`, whose script only declares types and C functions. The line must be in the build's own
/// file, because PostgreSQL before 18 reads control files only from its own directory.
const AMENDMENTS: [(&str, &str); 1] =
    [("usr/share/extension/vector.control", "\ntrusted = true\n")];

/// The files below `home` that lack their line, each with its new content.
pub(crate) fn pending_amendments(home: &Path) -> Result<Vec<(&'static str, String)>> {
    let mut amended = vec![];
    for (path, line) in AMENDMENTS {
        match fs::read_to_string(home.join(path)) {
            Ok(text) => amended.extend((!text.ends_with(line)).then(|| (path, text + line))),
            Err(e) if e.kind() == ErrorKind::NotFound => {}
            Err(e) => return Err(io_error(home, e)),
        }
    }
    Ok(amended)
}

/// Replaces a file atomically, because a server may read it at any moment.
pub(crate) fn replace(home: &Path, path: &str, content: &[u8]) -> Result<()> {
    let file = home.join(path);
    let temporary = home.join(".amended");
    let write = || {
        fs::write(&temporary, content)?;
        fs::set_permissions(&temporary, fs::metadata(&file)?.permissions())?;
        fs::File::open(&temporary)?.sync_all()?;
        fs::rename(&temporary, &file)
    };
    write().map_err(|e| io_error(&file, e))
}
