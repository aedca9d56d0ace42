//! `mainstay completions`: the script that lets a shell complete Mainstay's commands.

use crate::{args::Args, exit::Outcome, output};
use clap_complete::Shell;

pub fn run(shell: Shell) -> Outcome<()> {
    let mut script = vec![];
    clap_complete::generate(shell, &mut Args::command_line(), "mainstay", &mut script);
    output::write_raw(script)
}
