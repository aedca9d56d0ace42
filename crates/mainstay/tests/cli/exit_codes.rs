//! Exit codes and messages when a server refuses, breaks off or does not answer.

use crate::support::{command, decode_output, mock_server, run, unused_address, words};
use std::{io::Read, net::TcpListener, process::Stdio, time::Duration};

/// A server that gives every request one answer.
fn answering(status: u16, code: &str) -> String {
    let body = format!(
        r#"{{"type":"about:blank#{code}","title":"t","status":{status},"detail":"it is so\u001b[31m","code":"{code}","request_id":"r"}}"#
    );
    mock_server(move |_| (status, body.clone()))
}

#[test]
fn a_change_that_was_sent_and_not_answered_may_have_been_made() {
    // Receives the request and closes the connection.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let closing = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        listener.incoming().flatten().for_each(|mut stream| drop(stream.read(&mut [0; 4096])))
    });
    let table = [
        (&closing, "project create abc", true),
        (&closing, "cluster start abc", true),
        (&closing, "cluster start abc --dry-run", false),
        (&closing, "cluster list", false),
        (&unused_address(), "project create abc", false),
    ];
    for (server, line, unknown) in table {
        let s = run(&[&words(line)[..], &["--server", server, "--token", "t"]].concat());
        assert!(s.code == 7, "{line}: {} {}", s.code, s.err);
        assert!(
            s.err.contains(&format!("no answer from {server}")),
            "{line}: {} {}",
            s.code,
            s.err
        );
        assert_eq!(s.err.contains("may have been carried out"), unknown, "{line}: {}", s.err);
    }
}

#[test]
fn answers_have_their_exit_codes() {
    let table = [
        (400, "malformed", 2),
        (401, "unauthenticated", 5),
        (403, "forbidden", 5),
        (404, "not_found", 3),
        (409, "busy", 4),
        (412, "stale", 4),
        (422, "invalid_field", 2),
        (428, "plan_required", 4),
        (429, "too_many", 4),
        (500, "internal", 1),
        (500, "integrity", 8),
        (504, "timed_out", 6),
        (507, "no_space", 1),
    ];
    for (status, code, exit) in table {
        let server = answering(status, code);
        let s = run(&["audit", "verify", "--server", &server, "--token", "t", "--output", "json"]);
        assert_eq!(s.code, exit, "{status} {code}: {}", s.err);
        assert!(s.out.is_empty(), "{:?}", s.err);
        assert!(s.err.starts_with("error: it is so"), "{:?}", s.err);
        assert!(!s.err.contains('\x1b'), "{:?}", s.err);
        assert_eq!(s.err.lines().count(), 1, "one sentence: {:?}", s.err);
    }
}

#[test]
fn no_token_at_all_is_the_callers_mistake() {
    let server = answering(401, "unauthenticated");
    let s = run(&["cluster", "list", "--server", &server]);
    assert!(s.code == 2, "{} {}", s.code, s.err);
    assert!(s.err.contains("MAINSTAY_TOKEN"), "{} {}", s.code, s.err);
}

#[test]
fn patience_ends_with_6_and_a_signal_with_130() {
    // Accepts and never answers.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = format!("http://{}", listener.local_addr().unwrap());
    let s = run(&["cluster", "list", "--server", &server, "--token", "t", "--timeout", "1"]);
    assert!(s.code == 6, "{} {}", s.code, s.err);
    assert!(s.out.is_empty(), "{} {}", s.code, s.err);
    let home = tempfile::tempdir().unwrap();
    let mut c = command(home.path());
    c.args(["cluster", "list", "--server", &server, "--token", "t"]).stderr(Stdio::piped());
    let child = c.spawn().unwrap();
    std::thread::sleep(Duration::from_millis(700));
    let pid = rustix::process::Pid::from_raw(child.id() as i32).unwrap();
    rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
    let s = decode_output(&child.wait_with_output().unwrap());
    assert!(s.code == 130, "{} {}", s.code, s.err);
    assert!(s.err.contains("interrupted"), "{} {}", s.code, s.err);
}
