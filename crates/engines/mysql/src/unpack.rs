//! Passes the stream of a backup to `mbstream`, which checks the checksum of each chunk and writes
//! the files.

use crate::{
    capture::STREAM_FILE,
    stream_files::{MAGIC, StreamFiles},
    tools::{large_pipe, tool},
};
use mainstay_drivers::{
    Result,
    engine::Node,
    files,
    runtime::{ToolOutput, ToolStreams},
    storage::FileSink,
};
use mainstay_engine_support::{arg, remove_file, stderr_summary};
use mainstay_model::{Error, ErrorCode};
use rustix::fs::{FallocateFlags, fallocate};
use std::{
    fs::File,
    io::{self, PipeWriter, Read, Write},
    os::fd::OwnedFd,
};
use tokio::{runtime::Handle, task::JoinHandle};

/// The file that the empty chunks belong to: see [`MbstreamWriter`].
const FILLER_FILE: &str = "nothing";

/// A running `mbstream`. It ends when this is dropped.
pub(super) struct UnpackProcess(JoinHandle<Result<ToolOutput>>);

impl UnpackProcess {
    /// Starts `mbstream`, and returns it with the writer for the stream.
    pub fn start(
        node: &Node,
        handle: &Handle,
    ) -> Result<(UnpackProcess, MbstreamWriter<PipeWriter>)> {
        let command =
            tool(node, "mbstream", vec!["-x".into(), "-C".into(), arg(&node.paths.data)])?;
        let runtime = node.runtime.clone();
        let (input, output) = large_pipe()?;
        let streams = ToolStreams { input: Some(File::from(OwnedFd::from(input))), output: None };
        Ok((
            UnpackProcess(
                handle.spawn(async move { runtime.exec_with_streams(command, streams).await }),
            ),
            MbstreamWriter { output, files: StreamFiles::new() },
        ))
    }

    /// Starts `mbstream` on a stream that was written to disk. The part that was read is
    /// deallocated, so that a restore does not take twice the size of the data.
    pub async fn start_from_file(node: &Node) -> Result<UnpackProcess> {
        let path = node.paths.data.join(STREAM_FILE);
        let unreadable = |e: io::Error| match e.kind() {
            io::ErrorKind::NotFound => Error::integrity(format!(
                "{} has no {STREAM_FILE}, so the backup is not complete",
                node.paths.data.display()
            )),
            _ => Error::from(e).context(format!("reading {}", path.display())),
        };
        let mut stream = files::open_rw(&path).map_err(unreadable)?;
        let (unpacking, mut writer) = UnpackProcess::start(node, &Handle::current())?;
        let feeding = tokio::task::spawn_blocking(move || {
            let mut buffer = vec![0; 1 << 20];
            let mut offset = 0;
            while let read @ 1.. = stream.read(&mut buffer)? {
                // A file system that cannot punch holes just needs more space.
                let _ = fallocate(
                    &stream,
                    FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
                    offset,
                    read as u64,
                );
                offset += read as u64;
                writer.write(&buffer[..read])?;
            }
            Ok(())
        });
        feeding.await.map_err(Error::internal)?.map_err(unreadable)?;
        Ok(unpacking)
    }

    /// Waits for `mbstream` to exit. The writer must have been dropped.
    pub async fn finish(mut self, node: &Node) -> Result<()> {
        let output = (&mut self.0).await.map_err(Error::internal)??;
        if output.status != 0 {
            let last_lines = stderr_summary(&output);
            let is_host_failure = ["No space left", "Permission denied", "Errcode: 28"]
                .iter()
                .any(|phrase| last_lines.contains(phrase));
            let message = format!(
                "mbstream could not unpack the backup (exit status {}): {last_lines}",
                output.status
            );
            return Err(if is_host_failure {
                Error::failed(ErrorCode::ToolFailed, message)
            } else {
                Error::integrity(message)
            });
        }
        remove_file(&node.paths.data.join(FILLER_FILE)).await?;
        remove_file(&node.paths.data.join(STREAM_FILE)).await
    }
}

impl Drop for UnpackProcess {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Writes the stream to `mbstream`, with an empty chunk after each rename. Without that, `mbstream`
/// takes a following end-of-file chunk for damage. Renames occur when a table that is not InnoDB is
/// renamed or altered during the backup. A damaged stream passes unchanged.
pub(super) struct MbstreamWriter<W> {
    output: W,
    files: StreamFiles,
}

impl<W: Write> MbstreamWriter<W> {
    fn forward(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while let Some(taken) = self.files.feed_until_rename(bytes) {
            self.output.write_all(&bytes[..taken])?;
            self.output.write_all(&empty_chunk())?;
            bytes = &bytes[taken..];
        }
        self.output.write_all(bytes)
    }
}

impl<W: Write + Send> FileSink for MbstreamWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self.forward(bytes) {
            // The tool's exit status and output explain why it stopped reading.
            Err(e) if e.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            result => result,
        }
    }

    fn finish(self: Box<Self>) -> io::Result<()> {
        Ok(())
    }
}

/// Returns a payload chunk with no bytes at offset 0, and its checksum.
fn empty_chunk() -> Vec<u8> {
    [MAGIC, b"\0P", &(FILLER_FILE.len() as u32).to_le_bytes(), FILLER_FILE.as_bytes(), &[0; 20]]
        .concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passed(stream: &[u8], piece: usize) -> Vec<u8> {
        let mut writer = MbstreamWriter { output: vec![], files: StreamFiles::new() };
        stream.chunks(piece).for_each(|bytes| writer.write(bytes).unwrap());
        writer.output
    }

    #[test]
    fn a_new_name_is_followed_by_nothing() {
        let payload =
            [MAGIC, b"\0P\x01\0\0\0a", &[3, 0, 0, 0, 0, 0, 0, 0], &[0; 12], b"abc"].concat();
        let renamed = [MAGIC, b"\0R\x01\0\0\0a\x02\0\0\0bc"].concat();
        let end = [MAGIC, b"\0E\x01\0\0\0d"].concat();
        let stream = [&payload[..], &renamed, &end].concat();
        for piece in [1, 7, 1000] {
            assert_eq!(
                passed(&stream, piece),
                [&payload[..], &renamed, &empty_chunk(), &end].concat()
            );
            for damaged in [&stream[..20], &stream[3..], &payload[..30], b""] {
                assert_eq!(passed(damaged, piece), damaged);
            }
        }
    }
}
