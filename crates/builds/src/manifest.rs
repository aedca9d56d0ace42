//! The list of a build's files as they were installed, which reveals later changes.

use crate::{
    amendments,
    cache::{io_error, sha256},
};
use mainstay_model::{Error, Result};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    os::unix::fs::PermissionsExt,
    path::Path,
};

const MANIFEST_FILE: &str = ".files.json";

/// Maps each path to its mode and checksum, or to its link target.
type Manifest = BTreeMap<String, String>;

pub(crate) fn write(dir: &Path) -> Result<()> {
    fs::write(dir.join(MANIFEST_FILE), serde_json::to_vec(&scan(dir)?).map_err(Error::internal)?)
        .map_err(|e| io_error(dir, e))
}

/// Returns one message for each path that differs from the manifest.
pub(crate) fn differences(dir: &Path) -> Result<Vec<String>> {
    let listed = match fs::read(dir.join(MANIFEST_FILE)) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => return Err(io_error(dir, e)),
        read => read.ok().and_then(|json| serde_json::from_slice::<Manifest>(&json).ok()),
    };
    let Some(listed) = listed else {
        return Ok(vec![format!("{MANIFEST_FILE} is missing or damaged")]);
    };
    let found = scan(dir)?;
    let differs = |path: &String| match (listed.get(path), found.get(path)) {
        (Some(_), None) => Some(format!("{path} is missing")),
        (None, Some(_)) => Some(format!("{path} was added")),
        (before, after) => (before != after).then(|| format!("{path} was changed")),
    };
    Ok(BTreeSet::from_iter(listed.keys().chain(found.keys()))
        .into_iter()
        .filter_map(differs)
        .collect())
}

/// Adds the missing lines of `amendments` to the files of an installed build, and updates the
/// manifest. A file that somebody has changed is left alone, and is still reported as changed.
pub(crate) fn amend(dir: &Path) -> Result<()> {
    for (name, content) in amendments::pending_amendments(dir)? {
        let path = dir.join(name);
        let described = || {
            path.symlink_metadata()
                .and_then(|metadata| describe_file(&path, &metadata))
                .map_err(|e| io_error(&path, e))
        };
        let mut listed: Manifest =
            serde_json::from_slice(&fs::read(dir.join(MANIFEST_FILE))?).map_err(Error::internal)?;
        if listed.get(name) == Some(&described()?) {
            amendments::replace(dir, name, content.as_bytes())?;
            listed.insert(name.into(), described()?);
            amendments::replace(
                dir,
                MANIFEST_FILE,
                &serde_json::to_vec(&listed).map_err(Error::internal)?,
            )?;
        }
    }
    Ok(())
}

/// Lists the build's files. Top-level names that start with a dot are Mainstay's own, and are
/// skipped.
fn scan(dir: &Path) -> Result<Manifest> {
    let mut manifest = Manifest::new();
    let mut folders = vec![dir.to_path_buf()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).map_err(|e| io_error(&folder, e))? {
            let path = entry?.path();
            let name = path.strip_prefix(dir).unwrap_or(&path).to_string_lossy().into_owned();
            if !name.starts_with('.') {
                let metadata = path.symlink_metadata().map_err(|e| io_error(&path, e))?;
                manifest
                    .insert(name, describe_file(&path, &metadata).map_err(|e| io_error(&path, e))?);
                folders.extend(metadata.is_dir().then_some(path));
            }
        }
    }
    Ok(manifest)
}

fn describe_file(path: &Path, metadata: &fs::Metadata) -> std::io::Result<String> {
    let mode = metadata.permissions().mode();
    Ok(match metadata.file_type() {
        kind if kind.is_symlink() => format!("-> {}", fs::read_link(path)?.display()),
        kind if kind.is_file() => format!("{mode:o} {}", sha256(File::open(path)?)?),
        _ => format!("{mode:o}"),
    })
}

/// Lets everybody read what a build's own program has written, whatever the umask was.
pub(crate) fn make_readable(path: &Path) -> std::io::Result<()> {
    let metadata = path.symlink_metadata()?;
    let mode = metadata.permissions().mode() & 0o7777;
    let is_executable = mode & 0o100 != 0;
    let wanted = if is_executable { 0o755 } else { 0o644 };
    if !metadata.is_symlink() && mode != wanted {
        fs::set_permissions(path, fs::Permissions::from_mode(wanted))?;
    }
    if metadata.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| make_readable(&entry?.path()))
    } else {
        Ok(())
    }
}
