//! Makes the programs of unpacked packages use the build's own loader and libraries.
//!
//! The library search path is written into each ELF file. `LD_LIBRARY_PATH` is no alternative: the
//! host's own programs would inherit it when an engine starts them, and load the wrong C library.

use crate::cache::io_error;
use mainstay_drivers::{
    install::SELF_CONTAINED_MARKER,
    runtime::{Runtime, ToolCommand},
};
use mainstay_model::{Error, ErrorCode, Result, error::sanitize, text::shell_quote};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    os::unix::fs::{FileExt, symlink},
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::runtime::Handle;

const IS_ARM: bool = cfg!(target_arch = "aarch64");
const LIBRARY_DIR: &str =
    if IS_ARM { "usr/lib/aarch64-linux-gnu" } else { "usr/lib/x86_64-linux-gnu" };
const LOADER: &str = if IS_ARM { "ld-linux-aarch64.so.1" } else { "ld-linux-x86-64.so.2" };
/// Further folders with libraries, relative to [`LIBRARY_DIR`]. Debian's scripts would link to them.
const OTHER_LIBRARY_DIRS: [&str; 3] = ["blas", "lapack", ".."];
const ERLANG_ROOT: &str = "usr/lib/erlang";
const PATCHELF: &str = "usr/bin/patchelf";
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq)]
enum ElfKind {
    Program,
    Library,
}

/// Relocates the files in `staging`, which will be renamed to `home`. Fails if one of them would
/// use a library of the host. It blocks, so it must not be called from an async task.
pub(crate) fn relocate(runtime: &dyn Runtime, staging: &Path, home: &Path) -> Result<()> {
    link_postgis_controls(staging)?;
    set_erlang_root(staging, home)?;
    let libraries = staging.join(LIBRARY_DIR);
    let run_loader = |args: Vec<String>| run(runtime, &libraries.join(LOADER), args);
    let patchelf = |flags: &[&str], files: &[&PathBuf]| {
        let start = [
            "--inhibit-cache".into(),
            "--library-path".into(),
            text(&libraries),
            text(&staging.join(PATCHELF)),
        ];
        let flags = flags.iter().map(|flag| flag.to_string());
        run_loader(
            start.into_iter().chain(flags).chain(files.iter().map(|file| text(file))).collect(),
        )
    };
    let files = dynamic_files(staging)?;
    let mut by_path: BTreeMap<String, Vec<&PathBuf>> = BTreeMap::new();
    for (file, _) in &files {
        // The number of folders between `staging` and the file.
        let depth = file.components().count() - staging.components().count() - 1;
        let original = patchelf(&["--print-rpath"], &[file])?;
        by_path.entry(search_path(&libraries, depth, &original)).or_default().push(file);
    }
    for (path, files) in by_path {
        // Unlike DT_RUNPATH, DT_RPATH also counts for the libraries that a library needs.
        patchelf(&["--force-rpath", "--set-rpath", &path], &files)?;
    }
    let programs: Vec<&PathBuf> =
        files.iter().filter(|(_, kind)| *kind == ElfKind::Program).map(|(file, _)| file).collect();
    if !programs.is_empty() {
        patchelf(&["--set-interpreter", &text(&home.join(LIBRARY_DIR).join(LOADER))], &programs)?;
    }
    fs::remove_file(staging.join(PATCHELF))?;
    fs::write(staging.join(SELF_CONTAINED_MARKER), "")?;
    // The loader lists the libraries of each file, and all must be in the build.
    let root = text(&fs::canonicalize(staging)?);
    for (file, _) in &files {
        let listed = run_loader(vec!["--inhibit-cache".into(), "--list".into(), text(file)])?;
        if let Some(line) = foreign_library(&listed, &[&root, &text(staging)]) {
            let name = file.strip_prefix(staging).unwrap_or(file).display();
            let message =
                format!("{name} needs a library that the build lacks: {}", sanitize(line.trim()));
            return Err(Error::conflict(ErrorCode::BuildDoesNotRun, message));
        }
    }
    Ok(())
}

fn text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// Returns the search path of a file. The entries of its `original` path that are relative to the
/// file come first, as a maker's private libraries are found only through them. Any other entry
/// would lead to the host.
fn search_path(libraries: &Path, depth: usize, original: &str) -> String {
    let is_relative = |entry: &&str| entry.starts_with("$ORIGIN") || entry.starts_with("${ORIGIN}");
    let mut entries: Vec<String> =
        original.trim().split(':').filter(is_relative).map(String::from).collect();
    let main = format!("$ORIGIN/{}{LIBRARY_DIR}", "../".repeat(depth));
    let others = OTHER_LIBRARY_DIRS.iter().filter(|dir| libraries.join(dir).is_dir());
    entries.push(main.clone());
    entries.extend(others.map(|dir| format!("{main}/{dir}")));
    entries.join(":")
}

/// Returns the first line of the loader's list whose library is not below one of `roots`.
fn foreign_library<'a>(listed: &'a str, roots: &[&str]) -> Option<&'a str> {
    let is_own = |path: &str| roots.iter().any(|root| path.starts_with(root));
    listed.lines().find(|line| line.split_once(" => ").is_some_and(|(_, path)| !is_own(path)))
}

fn run(runtime: &dyn Runtime, program: &Path, args: Vec<String>) -> Result<String> {
    let command = ToolCommand { timeout: TIMEOUT, ..ToolCommand::new(program.into(), args) };
    let output = Handle::current().block_on(runtime.exec(command))?;
    if output.status == 0 {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let reason: String =
        output.stderr.trim().chars().filter(|c| !c.is_control()).take(400).collect();
    Err(Error::conflict(
        ErrorCode::BuildDoesNotRun,
        format!("its programs cannot be set up: {reason}"),
    ))
}

/// Lists the programs and plugins. The shared libraries themselves inherit their search path.
fn dynamic_files(staging: &Path) -> Result<Vec<(PathBuf, ElfKind)>> {
    let skipped = [LIBRARY_DIR, PATCHELF, "usr/share"].map(|path| staging.join(path));
    let mut found = vec![];
    let mut folders = vec![staging.to_path_buf()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).map_err(|e| io_error(&folder, e))? {
            let entry = entry?;
            let path = entry.path();
            match entry.file_type()? {
                _ if skipped.contains(&path) => {}
                kind if kind.is_dir() => folders.push(path),
                kind if kind.is_file() => {
                    found.extend(elf_kind(&File::open(&path)?).map(|kind| (path, kind)))
                }
                _ => {}
            }
        }
    }
    Ok(found)
}

/// Reads the program headers of a 64-bit, little-endian ELF file. Returns `None` for any other
/// file, and for a program that is linked statically.
fn elf_kind(file: &File) -> Option<ElfKind> {
    const MAGIC: &[u8] = b"\x7fELF\x02\x01";
    const PROGRAM_HEADER_BYTES: u64 = 56;
    const PT_DYNAMIC: u32 = 2;
    const PT_INTERP: u32 = 3;
    let mut header = [0; 64];
    file.read_exact_at(&mut header, 0).ok().filter(|()| header.starts_with(MAGIC))?;
    // `e_phoff` and `e_phnum`: where the program headers begin, and how many there are.
    let table = u64::from_le_bytes(header[32..40].try_into().ok()?);
    let count = u16::from_le_bytes([header[56], header[57]]);
    let mut kind = None;
    for index in 0..u64::from(count) {
        let mut segment_type = [0; 4];
        file.read_exact_at(&mut segment_type, table.checked_add(index * PROGRAM_HEADER_BYTES)?)
            .ok()?;
        match u32::from_le_bytes(segment_type) {
            PT_INTERP => return Some(ElfKind::Program),
            PT_DYNAMIC => kind = Some(ElfKind::Library),
            _ => {}
        }
    }
    kind
}

/// Links `postgis.control` to `postgis-3.control`, and so on, as the package's script would.
fn link_postgis_controls(staging: &Path) -> Result<()> {
    let versions =
        fs::read_dir(staging.join("usr/share/postgresql")).into_iter().flatten().flatten();
    for folder in versions.map(|version| version.path().join("extension")) {
        let files: Vec<_> = fs::read_dir(&folder).into_iter().flatten().flatten().collect();
        for name in files.iter().filter_map(|file| file.file_name().into_string().ok()) {
            if let Some(extension) = name.strip_suffix("-3.control") {
                symlink(&name, folder.join(format!("{extension}.control")))?;
            }
        }
    }
    Ok(())
}

/// Writes the build's Erlang root into the scripts `erl`. Debian's scripts ignore `ERL_ROOTDIR`, and
/// would start the host's Erlang.
fn set_erlang_root(staging: &Path, home: &Path) -> Result<()> {
    let root = staging.join(ERLANG_ROOT);
    let host_line = format!("ROOTDIR=/{ERLANG_ROOT}\n");
    let quoted = shell_quote(&text(&home.join(ERLANG_ROOT)));
    let build_line = format!("ROOTDIR={quoted}\n");
    // The folder of the runtime system has a copy of the script.
    let folders = fs::read_dir(&root).into_iter().flatten().flatten().map(|entry| entry.path());
    for script in folders.chain([root.clone()]).map(|folder| folder.join("bin/erl")) {
        if !script.symlink_metadata().is_ok_and(|found| found.is_file()) {
            continue;
        }
        let content = fs::read_to_string(&script).map_err(|e| io_error(&script, e))?;
        // The two scripts may be hard links of one file.
        if !content.contains(&host_line) && !content.contains(&build_line) {
            let message = "its script erl does not name Erlang's directory in a known way";
            return Err(Error::conflict(ErrorCode::BuildDoesNotRun, message));
        }
        fs::write(&script, content.replace(&host_line, &build_line))
            .map_err(|e| io_error(&script, e))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn erlang_starts_from_the_build_whatever_its_path() {
        let staging = tempfile::tempdir().unwrap();
        let scripts = ["bin/erl", "erts-17.1/bin/erl"]
            .map(|script| staging.path().join(ERLANG_ROOT).join(script));
        for script in &scripts {
            fs::create_dir_all(script.parent().unwrap()).unwrap();
            fs::write(script, "ROOTDIR=/usr/lib/erlang\n").unwrap();
        }
        let home = Path::new("/Ann's $data");
        set_erlang_root(staging.path(), home).unwrap();
        for script in &scripts {
            let content = fs::read_to_string(script).unwrap();
            assert_eq!(content.trim_end(), r"ROOTDIR='/Ann'\''s $data/usr/lib/erlang'");
        }
        fs::write(&scripts[0], "ROOTDIR=/opt/erlang\n").unwrap();
        let refused = set_erlang_root(staging.path(), home).unwrap_err();
        assert_eq!(refused.code, ErrorCode::BuildDoesNotRun);
    }

    #[test]
    fn a_file_keeps_its_private_folders_and_loses_those_of_the_host() {
        let dir = tempfile::tempdir().unwrap();
        let libraries = dir.path().join(LIBRARY_DIR);
        let of_build = format!("$ORIGIN/../../{LIBRARY_DIR}");
        assert_eq!(search_path(&libraries, 2, "\n"), of_build);
        assert_eq!(
            search_path(&libraries, 2, "/usr/lib:$ORIGIN/../lib/mysql/private::${ORIGIN}\n"),
            format!("$ORIGIN/../lib/mysql/private:${{ORIGIN}}:{of_build}")
        );
    }

    #[test]
    fn a_library_of_the_host_is_found() {
        let own =
            "\tlinux-vdso.so.1 (0x7f)\n\tlibc.so.6 => /my data/b/usr/bin/../lib/libc.so.6 (0x7f)\n";
        assert_eq!(foreign_library(own, &["/my data/b"]), None);
        for line in ["\tlibz.so.1 => /lib/libz.so.1 (0x7f)", "\tlibz.so.1 => not found"] {
            assert_eq!(foreign_library(&format!("{own}{line}\n"), &["/my data/b"]), Some(line));
        }
    }
}
