//! Runs the binary, and servers for it to talk to.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    path::Path,
    process::{Command, Output, Stdio},
    time::Duration,
};

pub const BIN: &str = env!("CARGO_BIN_EXE_mainstay");

pub struct Said {
    pub code: i32,
    pub out: String,
    pub err: String,
}

pub fn said(output: &Output) -> Said {
    let text = |b: &[u8]| String::from_utf8_lossy(b).into_owned();
    Said {
        code: output.status.code().unwrap_or(-1),
        out: text(&output.stdout),
        err: text(&output.stderr),
    }
}

/// No server, no token, no files of this machine's user.
pub fn command(home: &Path) -> Command {
    let mut c = Command::new(BIN);
    c.env_clear()
        .env("HOME", home)
        .env("XDG_CONFIG_HOME", home)
        .env("XDG_DATA_HOME", home)
        .stdin(Stdio::null());
    c
}

pub fn run(args: &[&str]) -> Said {
    let home = tempfile::tempdir().unwrap();
    said(&command(home.path()).args(args).output().unwrap())
}

pub fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// An address without a server.
pub fn nobody() -> String {
    let port = mainstay_testkit::reserve_port([127, 0, 0, 1]);
    format!("http://127.0.0.1:{port}")
}

/// Starts a server and returns its address. `reply` gets the first line and the body of a request,
/// and returns the status and the body.
pub fn mock_server(reply: impl Fn(&str) -> (u16, String) + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        listener.incoming().flatten().for_each(|stream| respond(stream, &reply))
    });
    format!("http://{address}")
}

fn respond(mut stream: TcpStream, reply: &impl Fn(&str) -> (u16, String)) {
    stream.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    let mut request = String::new();
    let _ = reader.read_line(&mut request);
    let mut length = 0usize;
    loop {
        let mut line = String::new();
        if reader.read_line(&mut line).unwrap_or(0) == 0 || line == "\r\n" {
            break;
        }
        if let Some(n) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            length = n.trim().parse().unwrap();
        }
    }
    let mut sent = vec![0u8; length];
    let _ = reader.read_exact(&mut sent);
    request.push_str(&String::from_utf8_lossy(&sent));
    let (status, body) = reply(&request);
    let head = format!(
        "HTTP/1.1 {status} X\r\nContent-Type: application/problem+json\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    let _ = stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(body.as_bytes()));
}
