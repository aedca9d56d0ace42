//! Finds the dashboard and the manual, which `make web` builds beforehand. `cargo install --git`
//! does not run `make`, so a release build without them builds them here, in a copy of `web`, if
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

const DASHBOARD: &str = "dist";
const MANUAL: &str = "manual/dist";

fn main() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut web = root.join("web");
    let is_built = |folder: &str| root.join("web").join(folder).join("index.html").exists();
    let is_release = std::env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let watched = if !is_release {
        // A debug build reads the files at run time, but only if their folder exists now. It does
        // not watch the manual, so that an edit of a page compiles nothing.
        let _ = fs::create_dir_all(web.join(MANUAL));
        Vec::from_iter(is_built(DASHBOARD).then(|| web.join(DASHBOARD)))
    } else if is_built(DASHBOARD) && is_built(MANUAL) {
        vec![web.join(DASHBOARD), web.join(MANUAL)]
    } else {
        web = build(&root).unwrap_or(web);
        vec![root.join("docs"), root.join("web/src")]
    };
    println!("cargo::rerun-if-changed=build.rs");
    for path in watched {
        println!("cargo::rerun-if-changed={}", path.display());
    }
    println!("cargo::rustc-env=MAINSTAY_DASHBOARD={}", from_here(&web.join(DASHBOARD)));
    println!("cargo::rustc-env=MAINSTAY_MANUAL={}", from_here(&web.join(MANUAL)));
}

/// Compressed files are found only by a path that begins in this crate.
fn from_here(path: &Path) -> String {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    // `..` leaves the real directory, which is at another depth if the path has a symbolic link.
    let real = here.canonicalize().unwrap_or_else(|_| here.into());
    let up = "../".repeat(real.components().count() - 1);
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
            "cargo::warning=this binary may lack the dashboard and the manual: {why}; install Node 20.19 or later and npm, then install it again"
        );
    }
    made.ok()
}

fn made(root: &Path, copy: &Path) -> io::Result<PathBuf> {
    let web = copy.join("web");
    copied(&root.join("web"), &web)?;
    fs::copy(root.join("openapi.json"), copy.join("openapi.json"))?;
    // Pages that were deleted since an earlier build must not stay.
    let _ = fs::remove_dir_all(web.join(MANUAL));
    // With `NODE_ENV=production`, npm would leave out the tools of the build.
    for args in [
        &["ci", "--include=dev"][..],
        &["--prefix", "gen", "ci", "--include=dev"],
        &["run", "gen"],
        &["run", "build"],
        &["run", "manual"],
    ] {
        let mut npm = Command::new("npm");
        let out = npm
            .args(args)
            .current_dir(&web)
            .env("MANUAL_SOURCES", root)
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
    Ok(web)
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
