//! A mark identifies Mainstay's processes when their pid is unknown: after a crash between a start
//! and the write of its record, or when a child has left its parent's session (all PostgreSQL
//! backends do).
//!
//! An instance carries the mark in two ways, because programs can destroy either. One is an
//! environment variable, which Redis and PostgreSQL overwrite with their process title. The other
//! is the standard input: an empty, sealed memfd named after the mark. It reads like `/dev/null`
//! and children inherit it, but some children are given another input.

use super::{error_context::ErrorContext, record};
use mainstay_drivers::runtime::InstanceId;
use mainstay_model::Result;
use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};
use std::{ffi::OsString, fs, os::fd::OwnedFd, os::unix::ffi::OsStringExt, path::Path};

const INSTANCE_VARIABLE: &str = "MAINSTAY_INSTANCE";
const TOOL_VARIABLE: &str = "MAINSTAY_TOOL";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProcessMark {
    key: &'static str,
    value: OsString,
}

/// Whether a process has a mark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MarkStatus {
    Marked,
    Unmarked,
    /// The process may not be inspected, as for root in a container without the right to trace.
    Hidden,
}

pub(crate) fn nonce() -> String {
    format!("{:032x}", rand::random::<u128>())
}

impl ProcessMark {
    /// The mark of one start of an instance.
    pub fn instance(id: &InstanceId, nonce: &str) -> Self {
        ProcessMark { key: INSTANCE_VARIABLE, value: format!("{id}:{nonce}").into() }
    }

    /// The mark of one run of a tool. It begins with [`ProcessMark::tools`] of the same directory.
    pub fn tool(state_dir: &Path) -> Self {
        let mut mark = ProcessMark::tools(state_dir);
        mark.value.push(nonce());
        mark
    }

    /// The common prefix of the marks of all tools of one runtime.
    pub fn tools(state_dir: &Path) -> Self {
        let mut value = state_dir.as_os_str().to_owned();
        value.push(":");
        ProcessMark { key: TOOL_VARIABLE, value }
    }

    /// The mark of the instance that a process belongs to, by its standard input.
    pub fn carried_by(pid: i32) -> Option<(InstanceId, ProcessMark)> {
        let link = fs::read_link(format!("/proc/{pid}/fd/0")).ok()?;
        let value = link.to_str()?.strip_prefix("/memfd:mainstay:")?.strip_suffix(" (deleted)")?;
        let (id, nonce) = value.rsplit_once(':')?;
        let id = InstanceId(id.into());
        // The mark of a tool begins with a path.
        record::validate_id(&id).ok()?;
        let mark = ProcessMark::instance(&id, nonce);
        Some((id, mark))
    }

    pub fn env(&self) -> (&'static str, &OsString) {
        (self.key, &self.value)
    }

    /// An empty standard input that carries the mark.
    pub fn stdin(&self) -> Result<OwnedFd> {
        let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
        let file = memfd_create(self.file_name(), flags)
            .with_context(|| "could not create an empty standard input")?;
        let seals = SealFlags::WRITE | SealFlags::GROW | SealFlags::SHRINK | SealFlags::SEAL;
        fcntl_add_seals(&file, seals).with_context(|| "could not seal an empty standard input")?;
        Ok(file)
    }

    pub fn status_of(&self, pid: i32) -> MarkStatus {
        let by_input = match fs::read_link(format!("/proc/{pid}/fd/0")) {
            Ok(target) if target.as_os_str() == self.stdin_link_target().as_os_str() => {
                return MarkStatus::Marked;
            }
            Ok(_) => MarkStatus::Unmarked,
            Err(e) => hidden_if_denied(&e),
        };
        match fs::read(format!("/proc/{pid}/environ")) {
            Ok(environ) if self.is_in_environment(&environ) => MarkStatus::Marked,
            Ok(_) => by_input,
            Err(e) => hidden_if_denied(&e),
        }
    }

    fn is_in_environment(&self, environ: &[u8]) -> bool {
        let value = self.value.clone().into_vec();
        let mut variables = environ.split(|b| *b == 0);
        variables.any(|v| {
            v.strip_prefix(self.key.as_bytes())
                .and_then(|v| v.strip_prefix(b"="))
                .is_some_and(|v| v.starts_with(&value))
        })
    }

    fn file_name(&self) -> String {
        format!("mainstay:{}", self.value.to_string_lossy())
    }

    fn stdin_link_target(&self) -> OsString {
        format!("/memfd:{} (deleted)", self.file_name()).into()
    }
}

fn hidden_if_denied(e: &std::io::Error) -> MarkStatus {
    if e.kind() == std::io::ErrorKind::PermissionDenied {
        MarkStatus::Hidden
    } else {
        MarkStatus::Unmarked
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_is_found_in_an_environment_and_only_there() {
        let mark = ProcessMark::instance(&InstanceId("nd_a".into()), "77");
        assert!(mark.is_in_environment(b"PATH=/bin\0MAINSTAY_INSTANCE=nd_a:77\0"));
        assert!(!mark.is_in_environment(b"MAINSTAY_INSTANCE=nd_a:78\0"));
        assert!(!mark.is_in_environment(b"X=MAINSTAY_INSTANCE=nd_a:77\0"));
        let tools = ProcessMark::tools(Path::new("/var/x"));
        assert!(tools.is_in_environment(b"MAINSTAY_TOOL=/var/x:9\0"));
        assert!(!tools.is_in_environment(b"MAINSTAY_TOOL=/var/xy:9\0"));
    }

    #[test]
    fn this_process_carries_no_mark() {
        assert_eq!(
            ProcessMark::instance(&InstanceId("nd_a".into()), "1")
                .status_of(std::process::id().cast_signed()),
            MarkStatus::Unmarked
        );
    }
}
