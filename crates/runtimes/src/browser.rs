//! Opens a page in the browser of the user's desktop.

use std::{
    os::unix::process::CommandExt,
    process::{Command, Stdio},
};

/// Opens the page without waiting. A failure is not reported, because the caller prints the address
/// too. The browser survives a Ctrl-C of the caller.
pub fn open(url: &str) {
    // Anything else could be an option, a file, or the address of another program.
    if !url.starts_with("https://") && !url.starts_with("http://") {
        return;
    }
    #[allow(
        clippy::disallowed_methods,
        reason = "the desktop's opener needs the user's environment, which engines never get"
    )]
    let mut command = Command::new("xdg-open");
    command
        .arg(url)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0);
    if let Ok(mut child) = command.spawn() {
        std::thread::spawn(move || child.wait());
    }
}
