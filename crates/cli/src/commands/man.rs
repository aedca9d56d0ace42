//! `mainstay man`: a manual page for each command.

use crate::{args::Args, exit::Outcome};
use mainstay_model::Error;
use std::path::Path;

pub fn run(dir: &Path, version: &'static str) -> Outcome<()> {
    let written = std::fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(Args::command_line().version(version), dir));
    written.map_err(|e| Error::from(e).context(dir.display()).into())
}
