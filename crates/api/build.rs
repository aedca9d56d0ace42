//! Finds the dashboard, which `make web` builds beforehand. `cargo install --git` does not run
//! `make`, so a release build without the dashboard builds it here, in a copy of the sources, if
//! npm is installed. Otherwise the binary serves a notice instead.
#![allow(
    clippy::disallowed_methods,
    reason = "no runtime starts programs while the program is built"
)]

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// What is made of the sources, and what tests leave.
const LEFT_OUT: [&str; 3] = ["node_modules", "dist", "out"];

fn main() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let dist = root.join("web/dist");
    let is_there = dist.join("index.html").exists();
    let changed = if is_there { dist.display().to_string() } else { "build.rs".into() };
    println!("cargo::rerun-if-changed={changed}");
    let is_release = std::env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let built = if is_there || !is_release { dist } else { build(&root).unwrap_or(dist) };
    println!("cargo::rustc-env=MAINSTAY_DASHBOARD={}", from_here(&built));
}

/// Compressed files are found only by a path that begins in this crate.
fn from_here(path: &Path) -> String {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let up = "../".repeat(here.components().count() - 1);
    let path = if path.starts_with(here) {
        path.into()
    } else {
        here.join(up).join(path.strip_prefix("/").unwrap_or(path))
    };
    path.display().to_string()
}

fn build(root: &Path) -> Option<PathBuf> {
    let copy = PathBuf::from(std::env::var_os("OUT_DIR")?).join("dashboard");
    let made = made(root, &copy);
    if let Err(why) = &made {
        println!(
            "cargo::warning=this binary has no dashboard: {why}; install Node 20.19 or later and npm, then install it again"
        );
    }
    made.ok()
}

fn made(root: &Path, copy: &Path) -> io::Result<PathBuf> {
    let web = copy.join("web");
    copied(&root.join("web"), &web)?;
    fs::copy(root.join("openapi.json"), copy.join("openapi.json"))?;
    for args in [&["ci"][..], &["--prefix", "gen", "ci"], &["run", "gen"], &["run", "build"]] {
        let mut npm = Command::new("npm");
        let out = npm
            .args(args)
            .current_dir(&web)
            .stdin(Stdio::null())
            .output()
            .map_err(|e| io::Error::other(format!("npm: {e}")))?;
        if !out.status.success() {
            let said = String::from_utf8_lossy(&[out.stdout, out.stderr].concat())
                .trim()
                .replace('\n', " ");
            return Err(io::Error::other(format!("npm {} failed: {said}", args.join(" "))));
        }
    }
    Ok(web.join("dist"))
}

fn copied(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let (entry, name) = entry.map(|entry| (entry.path(), entry.file_name()))?;
        if LEFT_OUT.iter().any(|left_out| name == *left_out) {
            continue;
        }
        if entry.is_dir() {
            copied(&entry, &to.join(name))?;
        } else {
            fs::copy(&entry, to.join(name))?;
        }
    }
    Ok(())
}
