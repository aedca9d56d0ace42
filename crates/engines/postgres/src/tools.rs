//! Runs PostgreSQL's own programs, and parses LSNs and the output of `pg_controldata`.

use crate::{session_options, wal_names::segment_name};
use mainstay_drivers::{
    Result,
    engine::Node,
    runtime::{ToolCommand, ToolOutput, ToolStreams},
};
use mainstay_engine_support::{arg, environment, host_files, stderr_summary};
use mainstay_model::{Error, ErrorCode, Sensitive, node::WalPosition};
use std::{ops::Range, path::Path, time::Duration};

/// How long a tool may make no progress while it waits for another server, which may first have to
/// flush a large cache. A tool that makes progress has no time limit.
pub(super) const LONG_TIMEOUT: Duration = Duration::from_secs(30 * 60);
pub(super) const SHORT_TIMEOUT: Duration = Duration::from_secs(60);

/// One run of a program of the node's PostgreSQL version.
pub(super) struct Tool<'a> {
    pub name: &'a str,
    pub args: Vec<String>,
    pub env: Vec<(&'a str, String)>,
    pub stdin: Vec<u8>,
    pub timeout: Duration,
}

impl Tool<'_> {
    /// Runs the tool, and returns its output with any exit status.
    pub async fn run(self, node: &Node) -> Result<ToolOutput> {
        node.runtime.exec(self.command(node)?).await
    }

    /// Like `run`, but with files as input and output, for data of any size.
    pub async fn run_with_streams(self, node: &Node, streams: ToolStreams) -> Result<ToolOutput> {
        node.runtime.exec_with_streams(self.command(node)?, streams).await
    }

    /// Builds the command, for callers that connect its input and output themselves.
    pub fn command(self, node: &Node) -> Result<ToolCommand> {
        let program = node.installed.bin_dir.join(self.name);
        if !host_files::is_file(&program) {
            let message = format!(
                "{} is missing in {}; reinstall the server package",
                self.name,
                node.installed.bin_dir.display()
            );
            return Err(Error::failed(ErrorCode::ToolMissing, message));
        }
        let mut env = environment(node);
        env.insert("PGOPTIONS".into(), session_options::for_tools(&node.installed.version));
        env.extend(self.env.into_iter().map(|(k, v)| (k.to_string(), v)));
        Ok(ToolCommand {
            env,
            stdin: self.stdin,
            timeout: self.timeout,
            ..node.tool_command(program, self.args)
        })
    }

    /// Runs the tool. An exit status other than 0 becomes an error with the tool's last lines.
    pub async fn run_checked(self, node: &Node) -> Result<ToolOutput> {
        let name = self.name.to_string();
        let out = self.run(node).await?;
        if out.status == 0 {
            return Ok(out);
        }
        // These tools work on files. Any other may quote a statement or a row.
        const FILE_TOOLS: [&str; 6] = [
            "initdb",
            "pg_basebackup",
            "pg_checksums",
            "pg_controldata",
            "pg_rewind",
            "pg_waldump",
        ];
        let detail = match FILE_TOOLS.contains(&name.as_str()) {
            true => stderr_summary(&out),
            false => Sensitive(stderr_summary(&out)).to_string(),
        };
        Err(Error::failed(
            ErrorCode::ToolFailed,
            format!(
                "{name} for node {} failed (exit status {}): {detail}",
                node.plan.name, out.status
            ),
        ))
    }
}

/// Returns the last arguments of `pg_waldump`, which select a `range` of the WAL in `dir`. The
/// range must not be empty.
///
/// Without the name of a segment, the tool takes the segment size from the first file that the
/// directory lists. It fails if that is one which the server has filled with zeros for later use.
pub(super) fn waldump_range(
    dir: &Path,
    timeline: u32,
    segment_bytes: u64,
    range: Range<u64>,
) -> Vec<String> {
    let segment = |lsn: u64| segment_name(timeline, lsn / segment_bytes, segment_bytes);
    vec![
        format!("--path={}", arg(dir)),
        format!("--start={}", format_lsn(range.start)),
        format!("--end={}", format_lsn(range.end)),
        segment(range.start),
        segment(range.end - 1),
    ]
}

/// Returns the output of `pg_controldata`, whether the server runs or not.
pub(super) async fn read_control_data(node: &Node) -> Result<String> {
    let args = vec!["-D".into(), arg(&node.paths.data)];
    let out =
        Tool { name: "pg_controldata", args, env: vec![], stdin: vec![], timeout: SHORT_TIMEOUT }
            .run_checked(node)
            .await?;
    Ok(String::from_utf8_lossy(&out.stdout).into_owned())
}

/// The fields of `pg_control` that Mainstay uses.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct ControlData {
    pub state: String,
    pub system_identifier: String,
    pub checkpoint: u64,
    pub timeline: u32,
    pub data_checksums: bool,
}

impl ControlData {
    pub async fn read(node: &Node) -> Result<ControlData> {
        ControlData::parse(&read_control_data(node).await?).ok_or_else(|| {
            Error::integrity(format!(
                "the control file in {} is not readable",
                node.paths.data.display()
            ))
        })
    }

    fn parse(text: &str) -> Option<ControlData> {
        let value = |key: &str| {
            text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(':')).map(str::trim)
        };
        Some(ControlData {
            state: value("Database cluster state")?.into(),
            system_identifier: value("Database system identifier")?.into(),
            checkpoint: parse_lsn(value("Latest checkpoint location")?)?,
            timeline: value("Latest checkpoint's TimeLineID")?.parse().ok()?,
            data_checksums: value("Data page checksum version")? != "0",
        })
    }

    pub fn is_shut_down(&self) -> bool {
        self.state == "shut down" || self.state == "shut down in recovery"
    }

    /// Returns the position one byte after the start of the last checkpoint record. Records are
    /// replayed whole, so a replica that has reached this position has the complete record.
    pub fn position(&self) -> WalPosition {
        wal_position(&self.system_identifier, self.timeline, self.checkpoint + 1)
    }
}

/// Parses an LSN such as `0/6000028`.
pub(super) fn parse_lsn(text: &str) -> Option<u64> {
    let (high, low) = text.trim().split_once('/')?;
    Some(
        u64::from(u32::from_str_radix(high, 16).ok()?) << 32
            | u64::from(u32::from_str_radix(low, 16).ok()?),
    )
}

pub(super) fn format_lsn(bytes: u64) -> String {
    format!("{:X}/{:X}", bytes >> 32, bytes & 0xffff_ffff)
}

/// Builds a WAL position whose history is the system identifier and the timeline. After a
/// promotion, the old primary's later positions are then not comparable with the new primary's.
pub(super) fn wal_position(system: &str, timeline: u32, bytes: u64) -> WalPosition {
    WalPosition::from_bytes(format!("{system}/{timeline}"), format_lsn(bytes), bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_positions_read_back() {
        for (text, bytes) in [("0/6000028", 0x600_0028), ("16/B374D848", 0x16_b374_d848)] {
            assert_eq!(parse_lsn(text), Some(bytes));
            assert_eq!(format_lsn(bytes), text);
        }
        assert_eq!(parse_lsn("6000028"), None);
    }

    #[test]
    fn a_range_of_the_wal_names_no_segment_after_its_end() {
        assert_eq!(
            waldump_range(Path::new("/wal"), 2, 16 << 20, 0x100_0028..0x300_0000),
            [
                "--path=/wal",
                "--start=0/1000028",
                "--end=0/3000000",
                "000000020000000000000001",
                "000000020000000000000002"
            ]
        );
    }

    #[test]
    fn control_data_is_read_by_its_keys() {
        let text = "Database system identifier:           7710355847522381633\n\
                    Database cluster state:               shut down\n\
                    Latest checkpoint location:           0/1752D30\n\
                    Latest checkpoint's TimeLineID:       3\n\
                    Data page checksum version:           1\n";
        let control = ControlData::parse(text).unwrap();
        assert!(control.is_shut_down());
        assert!(control.data_checksums);
        assert_eq!(control.position(), wal_position("7710355847522381633", 3, 0x175_2d31));
        assert_eq!(ControlData::parse("nothing"), None);
    }
}
