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

/// The directories of dependencies, build output and test output, which the copy of `web` omits.
const NOT_COPIED: [&str; 3] = ["node_modules", "dist", "out"];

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
        web = build_web_copy(&root).unwrap_or(web);
        vec![root.join("docs"), root.join("web/src")]
    };
    println!("cargo::rerun-if-changed=build.rs");
    for path in watched {
        println!("cargo::rerun-if-changed={}", path.display());
    }
    println!("cargo::rustc-env=MAINSTAY_DASHBOARD={}", path_from_crate(&web.join(DASHBOARD)));
    println!("cargo::rustc-env=MAINSTAY_MANUAL={}", path_from_crate(&web.join(MANUAL)));
}

/// Returns `path` in a form that begins with this crate's directory, going up with `..` where
/// needed. The files are embedded compressed, which works only with such a path.
fn path_from_crate(path: &Path) -> String {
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

/// Builds the dashboard and the manual in `OUT_DIR`, and returns the copy of `web` that has them.
/// After a failure, it prints a warning and returns `None`.
fn build_web_copy(root: &Path) -> Option<PathBuf> {
    let copy = PathBuf::from(std::env::var_os("OUT_DIR")?).join("dashboard");
    let outcome = run_npm_build(root, &copy);
    if let Err(why) = &outcome {
        println!(
            "cargo::warning=this binary may lack the dashboard and the manual: {why}; install Node 20.19 or later and npm, then install it again"
        );
    }
    outcome.ok()
}

/// Copies the sources below `root` to `copy`, and builds them with npm. Returns the copy of `web`.
fn run_npm_build(root: &Path, copy: &Path) -> io::Result<PathBuf> {
    let web = copy.join("web");
    copy_sources(&root.join("web"), &web)?;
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
            let npm_output = String::from_utf8_lossy(&[out.stdout, out.stderr].concat())
                .trim()
                .replace('\n', " ");
            return Err(io::Error::other(format!("npm {} failed: {npm_output}", args.join(" "))));
        }
    }
    Ok(web)
}

fn copy_sources(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let (entry, name) = entry.map(|entry| (entry.path(), entry.file_name()))?;
        if NOT_COPIED.iter().any(|left_out| name == *left_out) {
            continue;
        }
        if entry.is_dir() {
            copy_sources(&entry, &to.join(name))?;
        } else {
            fs::copy(&entry, to.join(name))?;
        }
    }
    Ok(())
}
