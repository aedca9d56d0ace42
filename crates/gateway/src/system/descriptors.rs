//! Passes open files to another process over a Unix socket. Each batch travels with one byte, which
//! says whether more follow.

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use std::{
    io::{self, IoSlice, IoSliceMut},
    mem::MaybeUninit,
    os::fd::{BorrowedFd, OwnedFd},
};
use tokio::{io::Interest, net::UnixStream};

/// The kernel takes at most 253 in one message.
const BATCH: usize = 200;
const SPACE: usize = rustix::cmsg_space!(ScmRights(BATCH));
const MORE: u8 = 1;
const END: u8 = 0;

pub(crate) async fn send(socket: &UnixStream, files: &[BorrowedFd<'_>]) -> io::Result<()> {
    for batch in files.chunks(BATCH) {
        socket.async_io(Interest::WRITABLE, || send_batch(socket, MORE, batch)).await?;
    }
    socket.async_io(Interest::WRITABLE, || send_batch(socket, END, &[])).await
}

pub(crate) async fn receive(socket: &UnixStream) -> io::Result<Vec<OwnedFd>> {
    let mut files = vec![];
    while socket.async_io(Interest::READABLE, || receive_batch(socket, &mut files)).await? == MORE {
    }
    Ok(files)
}

fn send_batch(socket: &UnixStream, byte: u8, batch: &[BorrowedFd<'_>]) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); SPACE];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !batch.is_empty() && !control.push(SendAncillaryMessage::ScmRights(batch)) {
        return Err(io::Error::other("the files do not fit into one message"));
    }
    sendmsg(socket, &[IoSlice::new(&[byte])], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

fn receive_batch(socket: &UnixStream, files: &mut Vec<OwnedFd>) -> io::Result<u8> {
    let mut space = [MaybeUninit::uninit(); SPACE];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut byte = [END];
    let received =
        recvmsg(socket, &mut [IoSliceMut::new(&mut byte)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    if received.bytes == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    if received.flags.contains(ReturnFlags::CTRUNC) {
        return Err(io::Error::other("the limit of open files is too low to take all sockets"));
    }
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(batch) = message {
            files.extend(batch);
        }
    }
    Ok(byte[0])
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs::File, os::fd::AsFd};

    #[tokio::test]
    async fn more_files_than_fit_into_one_message_arrive_in_order() {
        let (here, there) = UnixStream::pair().unwrap();
        let empty = tempfile::tempfile().unwrap();
        let last = tempfile::tempfile().unwrap();
        last.set_len(7).unwrap();
        let mut files = vec![empty.as_fd(); 300];
        files.push(last.as_fd());
        send(&here, &files).await.unwrap();
        let mut received = receive(&there).await.unwrap();
        assert_eq!(received.len(), 301);
        assert_eq!(File::from(received.pop().unwrap()).metadata().unwrap().len(), 7);
    }
}
