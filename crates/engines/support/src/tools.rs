//! Runs an engine's programs.

use crate::directories::watch;
use mainstay_drivers::{
    Result,
    engine::Node,
    progress::Progress,
    runtime::{ToolCommand, ToolOutput},
};
use mainstay_model::{Error, ErrorCode, ErrorKind};
use std::{collections::BTreeMap, path::Path, time::Duration};

/// The last three lines a tool said on stderr.
pub fn last_words(out: &ToolOutput) -> String {
    let lines: Vec<_> = out.stderr.lines().map(str::trim).filter(|l| !l.is_empty()).collect();
    if lines.is_empty() {
        "no output".into()
    } else {
        lines[lines.len().saturating_sub(3)..].join("; ")
    }
}

/// A path as an argument. Paths of nodes are ours and UTF-8.
pub fn arg(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// Copies the data of a stopped node into `to`, as its user. File systems that can do it share the
/// blocks of the files.
pub async fn copy_data(node: &Node, to: &Path, progress: &Progress) -> Result<()> {
    node.put_dir(to).await?;
    let args = ["-a", "--reflink=auto", "--", &arg(&node.paths.data.join(".")), &arg(to)]
        .map(String::from);
    let exec = ToolCommand {
        // None of the engine's libraries: this is a program of the host.
        env: [("LC_ALL".to_string(), "C".to_string())].into(),
        timeout: Duration::from_secs(30 * 60),
        ..node.tool_command("/bin/cp", args)
    };
    let out = unless_cancelled(node.runtime.exec(exec), to, progress).await?;
    match out.status {
        0 => Ok(()),
        _ => Err(upgrade_failed(format!("the data could not be copied: {}", last_words(&out)))),
    }
}

/// Ends the tool where the upgrade is cancelled, and counts what it has written.
pub async fn unless_cancelled(
    tool: impl Future<Output = Result<ToolOutput>>,
    writes: &Path,
    progress: &Progress,
) -> Result<ToolOutput> {
    tokio::select! {
        out = tool => out,
        () = watch(writes, progress) => Err(Error::conflict(ErrorCode::Cancelled, "the upgrade was cancelled")),
    }
}

pub fn upgrade_failed(sentence: String) -> Error {
    match sentence.contains("No space left on device") {
        true => Error::new(ErrorKind::NoSpace, ErrorCode::NoSpace, sentence),
        false => Error::failed(ErrorCode::UpgradeFailed, sentence),
    }
}

/// Messages are read by people and code alike: English and UTC whatever the host speaks.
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
