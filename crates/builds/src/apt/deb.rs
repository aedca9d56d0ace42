//! Unpacks the files of a `.deb` package. Its scripts are never run.

use crate::tree::{AbsoluteLinks, Tree, damaged_archive_error, decompressed};
use mainstay_model::Result;
use mainstay_model::build::Build;
use std::{
    fs::File,
    path::{Path, PathBuf},
};

/// The folders and files that no engine needs.
const UNUSED: [&str; 12] = [
    "usr/include",
    "usr/lib/systemd",
    "usr/lib/tmpfiles.d",
    "usr/lib64",
    "usr/sbin/iconvconfig",
    "usr/sbin/ldconfig",
    "usr/share/bash-completion",
    "usr/share/info",
    "usr/share/lintian",
    "usr/share/locale",
    "usr/share/man",
    "usr/share/zsh",
];
/// Debian's PostgreSQL reads time zones only from here.
const TIME_ZONES: &str = "/usr/share/zoneinfo/UTC";

pub(crate) fn unpack(package: File, tree: &mut Tree<'_>) -> Result<()> {
    let mut archive = ar::Archive::new(package);
    while let Some(member) = archive.next_entry() {
        let member = member.map_err(damaged_archive_error)?;
        if member.header().identifier().starts_with(b"data.tar") {
            // Absolute links would point into the host, mostly at its configuration.
            tree.absolute_links = AbsoluteLinks::Skip;
            return tree.unpack(decompressed(member)?, &|path| Ok(destination(path)));
        }
    }
    Err(damaged_archive_error("no data.tar"))
}

fn destination(path: &Path) -> Option<PathBuf> {
    // Older packages have files in folders that Debian has since merged into `usr`.
    let is_merged = ["bin", "lib", "sbin"].iter().any(|folder| path.starts_with(folder));
    let path = if is_merged { Path::new("usr").join(path) } else { path.into() };
    let is_licence = path.ends_with("copyright");
    let is_of_jit = path.starts_with("usr/lib/postgresql")
        && path
            .iter()
            .any(|part| part == "bitcode" || part.as_encoded_bytes().starts_with(b"llvmjit"));
    let is_unused = is_of_jit
        || path.starts_with("usr/share/doc") && !is_licence
        || UNUSED.iter().any(|unused| path.starts_with(unused));
    (path.starts_with("usr") && !is_unused).then_some(path)
}

/// Returns why the build would not run on this host, if it needs a file that the host lacks.
pub(crate) fn require_host_files(build: &Build) -> Result<(), &'static str> {
    let is_postgres = build.debs().any(|release| release.name.starts_with("postgresql-"));
    if is_postgres && !Path::new(TIME_ZONES).exists() {
        return Err("it needs the host's time zones; install the package tzdata");
    }
    Ok(())
}
