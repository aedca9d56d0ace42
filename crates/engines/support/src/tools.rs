//! Runs an engine's programs.

use crate::directories::track_written_bytes;
use mainstay_drivers::{
    Result,
    engine::Node,
    progress::Progress,
    runtime::{ToolCommand, ToolOutput},
};
use mainstay_model::{Error, ErrorCode, ErrorKind};
use std::{collections::BTreeMap, path::Path, time::Duration};

/// Returns the last three lines of a tool's stderr, as one line.
pub fn stderr_summary(output: &ToolOutput) -> String {
    let lines: Vec<_> =
        output.stderr.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    if lines.is_empty() {
        "no output".into()
    } else {
        lines[lines.len().saturating_sub(3)..].join("; ")
    }
}

/// Converts a path to an argument. Mainstay chooses the paths of nodes, so they are UTF-8.
pub fn arg(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// Copies the data of a stopped node into `to`, as its user. File systems that can do it share the
/// blocks of the files. Its errors are those of an upgrade.
pub async fn copy_data(node: &Node, to: &Path, progress: &Progress) -> Result<()> {
    node.put_dir(to).await?;
    let args = ["-a", "--reflink=auto", "--", &arg(&node.paths.data.join(".")), &arg(to)]
        .map(String::from);
    let command = ToolCommand {
        // `cp` is a program of the host, so it must not load the engine's libraries.
        env: [("LC_ALL".to_string(), "C".to_string())].into(),
        timeout: Duration::from_secs(30 * 60),
        ..node.tool_command("/bin/cp", args)
    };
    let output = unless_cancelled(node.runtime.exec(command), to, progress).await?;
    match output.status {
        0 => Ok(()),
        _ => Err(upgrade_failed(format!(
            "the data could not be copied: {}",
            stderr_summary(&output)
        ))),
    }
}

/// Runs a tool of an upgrade until it ends or is cancelled, and counts the bytes that it writes
/// below `output_dir` as progress.
pub async fn unless_cancelled(
    tool: impl Future<Output = Result<ToolOutput>>,
    output_dir: &Path,
    progress: &Progress,
) -> Result<ToolOutput> {
    tokio::select! {
        output = tool => output,
        () = track_written_bytes(output_dir, progress) => Err(Error::conflict(ErrorCode::Cancelled, "the upgrade was cancelled")),
    }
}

/// The error for a failed step of an upgrade. It has the kind `NoSpace` if the tool's output in
/// `message` reports a full disk.
pub fn upgrade_failed(message: String) -> Error {
    match message.contains("No space left on device") {
        true => Error::new(ErrorKind::NoSpace, ErrorCode::NoSpace, message),
        false => Error::failed(ErrorCode::UpgradeFailed, message),
    }
}

/// Returns the environment for the engine's programs. It selects English and UTC on any host,
/// because code parses their messages too.
pub fn environment(node: &Node) -> BTreeMap<String, String> {
    node.installed
        .env
        .clone()
        .into_iter()
        .chain([("LC_ALL".into(), "C".into()), ("TZ".into(), "UTC".into())])
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_told_from_a_refusal() {
        assert_eq!(upgrade_failed("cp: No space left on device".into()).kind, ErrorKind::NoSpace);
        assert_eq!(
            upgrade_failed("Checking for presence of required libraries: fatal".into()).code,
            "upgrade_failed"
        );
    }
}
