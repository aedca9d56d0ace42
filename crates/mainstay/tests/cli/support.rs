//! Runs the binary, and starts mock servers for it to talk to.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    path::Path,
    process::{Command, Output, Stdio},
    time::Duration,
};

pub const BIN: &str = env!("CARGO_BIN_EXE_mainstay");

/// The exit code and the output of a command.
pub struct CommandOutput {
    pub code: i32,
    pub out: String,
    pub err: String,
}

pub fn decode_output(output: &Output) -> CommandOutput {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    CommandOutput {
        code: output.status.code().unwrap_or(-1),
        out: text(&output.stdout),
        err: text(&output.stderr),
    }
}

/// Returns the command line with an empty environment, so that it finds no server, token or user's
/// file.
pub fn command(home: &Path) -> Command {
    let mut cli = Command::new(BIN);
    cli.env_clear()
        .env("HOME", home)
        .env("XDG_CONFIG_HOME", home)
        .env("XDG_DATA_HOME", home)
        .stdin(Stdio::null());
    cli
}

pub fn run(args: &[&str]) -> CommandOutput {
    let home = tempfile::tempdir().unwrap();
    decode_output(&command(home.path()).args(args).output().unwrap())
}

pub fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Returns a URL at which no server listens.
pub fn unused_address() -> String {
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
    let mut request_body = vec![0u8; length];
    let _ = reader.read_exact(&mut request_body);
    request.push_str(&String::from_utf8_lossy(&request_body));
    let (status, body) = reply(&request);
    let head = format!(
        "HTTP/1.1 {status} X\r\nContent-Type: application/problem+json\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    let _ = stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(body.as_bytes()));
}
