//! Unpacks a `.conda` package: a zip file with one `.tar.zst` of metadata and one of content.

use crate::tree::{Tree, damaged_archive_error, relative_path};
use mainstay_model::{Error, ErrorCode, Result};
use memchr::memmem;
use rattler_conda_types::package::{FileMode, PackageFile, PathsJson};
use std::{fs::File, io::Read, os::unix::ffi::OsStrExt, path::Path};
use zip::ZipArchive;

/// The folder for packages in a build's directory, which then looks like a machine's root.
const PREFIX: &str = "usr";

/// Unpacks a package into `tree`. Some files contain their install prefix, which is set to `home`,
/// the final place of the tree.
pub(crate) fn unpack(package: File, tree: &mut Tree<'_>, home: &Path) -> Result<()> {
    let mut zip = ZipArchive::new(package).map_err(damaged_archive_error)?;
    let paths = paths(open_member(&mut zip, "info-")?)?;
    tree.unpack(open_member(&mut zip, "pkg-")?, &|path| Ok(Some(Path::new(PREFIX).join(path))))?;
    let prefix = home.join(PREFIX);
    for entry in paths.paths {
        let Some(found) = entry.prefix_placeholder.filter(|found| !found.placeholder.is_empty())
        else {
            continue;
        };
        let old = found.placeholder.as_bytes();
        let new = prefix.as_os_str().as_bytes();
        tree.rewrite(&Path::new(PREFIX).join(relative_path(&entry.relative_path)?), |content| {
            match found.file_mode {
                FileMode::Text => Ok(replace(&content, old, new)),
                FileMode::Binary if new.len() <= old.len() => {
                    Ok(replace_in_c_strings(content, old, new))
                }
                FileMode::Binary => {
                    let message = format!(
                        "the path {} is longer than {} bytes; use a shorter data directory",
                        prefix.display(),
                        old.len()
                    );
                    Err(Error::conflict(ErrorCode::BuildUnsupported, message))
                }
            }
        })?;
    }
    Ok(())
}

/// Whether conda would run a script of the package when it installs or removes it.
pub(crate) fn has_install_script(package: File) -> Result<bool> {
    let mut zip = ZipArchive::new(package).map_err(damaged_archive_error)?;
    let paths = paths(open_member(&mut zip, "info-")?)?;
    Ok(paths.paths.iter().any(|entry| is_install_script(&entry.relative_path.to_string_lossy())))
}

fn is_install_script(path: &str) -> bool {
    path.starts_with("bin/.")
        && ["-pre-link.sh", "-post-link.sh", "-pre-unlink.sh", "-post-unlink.sh"]
            .iter()
            .any(|end| path.ends_with(end))
}

/// Opens and decompresses the zip's `.tar.zst` whose name begins with `start`.
fn open_member<'a>(zip: &'a mut ZipArchive<File>, start: &str) -> Result<impl Read + 'a> {
    let is_wanted = |name: &str| name.starts_with(start) && name.ends_with(".tar.zst");
    let index = (0..zip.len()).find(|index| {
        zip.by_index_raw(*index)
            .is_ok_and(|file| is_wanted(&String::from_utf8_lossy(file.name_raw())))
    });
    let index = index.ok_or_else(|| damaged_archive_error(format!("no {start}*.tar.zst")))?;
    Ok(zstd::Decoder::new(zip.by_index(index).map_err(damaged_archive_error)?)?)
}

/// Reads `info/paths.json`, the list of the package's files, from the tar of its metadata.
fn paths(info: impl Read) -> Result<PathsJson> {
    for entry in tar::Archive::new(info).entries().map_err(damaged_archive_error)? {
        let entry = entry.map_err(damaged_archive_error)?;
        if entry.path().is_ok_and(|path| path == PathsJson::package_path()) {
            return PathsJson::from_reader(entry).map_err(damaged_archive_error);
        }
    }
    Err(damaged_archive_error("no info/paths.json"))
}

fn replace(content: &[u8], old: &[u8], new: &[u8]) -> Vec<u8> {
    let mut replaced = Vec::with_capacity(content.len());
    let mut copied = 0;
    for offset in memmem::find_iter(content, old) {
        replaced.extend_from_slice(&content[copied..offset]);
        replaced.extend_from_slice(new);
        copied = offset + old.len();
    }
    replaced.extend_from_slice(&content[copied..]);
    replaced
}

/// Replaces text in NUL-terminated strings. Each is padded to its old length, so that no offset
/// changes.
fn replace_in_c_strings(mut content: Vec<u8>, old: &[u8], new: &[u8]) -> Vec<u8> {
    let mut from = 0;
    while let Some(start) = memmem::find(&content[from..], old).map(|offset| from + offset) {
        let after = start + old.len();
        from = memchr::memchr(0, &content[after..]).map_or(content.len(), |offset| after + offset);
        let mut string = replace(&content[start..from], old, new);
        string.resize(from - start, 0);
        content[start..from].copy_from_slice(&string);
    }
    content
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binary_keeps_its_length_and_offsets() {
        let replaced = replace_in_c_strings(
            b"a\0x=/old_/lib:/old_/bin\0next\0/old_".to_vec(),
            b"/old_",
            b"/n",
        );
        assert_eq!(replaced, b"a\0x=/n/lib:/n/bin\0\0\0\0\0\0\0next\0/n\0\0\0");
        assert_eq!(
            replace(b"#!/old_/bin/x /old_", b"/old_", b"/much/longer"),
            b"#!/much/longer/bin/x /much/longer"
        );
    }
}
