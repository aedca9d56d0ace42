//! Access to files that no engine controls: installed programs, and paths that an administrator
//! names. Links are followed. For the files of nodes, use [`mainstay_drivers::files`].
#![allow(clippy::disallowed_methods, reason = "the one place for paths that are trusted")]

use std::{
    fs::{File, Metadata, ReadDir},
    io::Result,
    path::{Path, PathBuf},
};

pub fn is_file(path: impl AsRef<Path>) -> bool {
    path.as_ref().is_file()
}

pub fn is_dir(path: impl AsRef<Path>) -> bool {
    path.as_ref().is_dir()
}

pub fn exists(path: impl AsRef<Path>) -> bool {
    path.as_ref().exists()
}

pub fn metadata(path: impl AsRef<Path>) -> Result<Metadata> {
    std::fs::metadata(path)
}

pub fn canonicalize(path: impl AsRef<Path>) -> Result<PathBuf> {
    std::fs::canonicalize(path)
}

pub fn open(path: impl AsRef<Path>) -> Result<File> {
    File::open(path)
}

pub fn read(path: impl AsRef<Path>) -> Result<Vec<u8>> {
    std::fs::read(path)
}

pub fn read_to_string(path: impl AsRef<Path>) -> Result<String> {
    std::fs::read_to_string(path)
}

pub fn read_dir(path: impl AsRef<Path>) -> Result<ReadDir> {
    std::fs::read_dir(path)
}
