//! Webhook notifications with a real receiver: signatures, and a receiver that hangs, is down, or
//! returns after Mainstay was killed.

use crate::support::Mainstay;
use mainstay_testkit::until;
use serde_json::Value;
use std::{
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread::JoinHandle,
    time::{Duration, Instant},
};

const SECRET: &str = "a secret of the end-to-end suite";

struct Request {
    head: String,
    body: Vec<u8>,
}

impl Request {
    fn header(&self, name: &str) -> &str {
        let named = |l: &&str| l.split_once(':').is_some_and(|(n, _)| n.eq_ignore_ascii_case(name));
        self.head.lines().find(named).and_then(|l| l.split_once(": ")).map_or("", |(_, v)| v)
    }

    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap()
    }

    /// As any receiver would: recomputed from the secret, the time in the header and the body.
    fn is_signed(&self) -> bool {
        let signature = self.header("mainstay-signature");
        let t: i64 = signature
            .strip_prefix("t=")
            .and_then(|s| s.split(',').next())
            .unwrap()
            .parse()
            .unwrap();
        signature
            == mainstay_notifiers::sign(
                SECRET,
                mainstay_model::Time::from_micros(t * 1_000_000),
                &self.body,
            )
    }
}

/// A webhook receiver that records each request and answers 204, or that never answers.
pub struct Receiver {
    address: &'static str,
    port: u16,
    received: Arc<Mutex<Vec<Request>>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Receiver {
    fn start(port: u16, hangs: bool) -> Receiver {
        Receiver::at("127.0.0.1", port, hangs)
    }

    pub fn at(address: &'static str, port: u16, hangs: bool) -> Receiver {
        let listener = TcpListener::bind((address, port)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let received = Arc::new(Mutex::new(vec![]));
        let stop = Arc::new(AtomicBool::new(false));
        let recorded = received.clone();
        let stopped = stop.clone();
        let thread = std::thread::spawn(move || {
            let mut held = vec![];
            for stream in listener.incoming().flatten() {
                if stopped.load(Ordering::Relaxed) {
                    return;
                }
                if hangs {
                    held.push(stream);
                } else if let Some(request) = answer(stream) {
                    recorded.lock().unwrap().push(request);
                }
            }
        });
        Receiver { address, port, received, stop, thread: Some(thread) }
    }

    pub fn url(&self) -> String {
        format!("http://{}:{}/hooks/1", self.address, self.port)
    }

    /// Returns the number of messages that contain `text`.
    pub fn count(&self, text: &str) -> usize {
        self.received
            .lock()
            .unwrap()
            .iter()
            .filter(|request| String::from_utf8_lossy(&request.body).contains(text))
            .count()
    }

    /// Returns the bodies of all messages.
    pub fn messages(&self) -> Vec<Value> {
        self.received.lock().unwrap().iter().map(Request::json).collect()
    }

    /// Waits until `count` messages of the event have come, and returns their delivery ids.
    fn wait_for_events(&self, event: &str, count: usize) -> Vec<String> {
        until(&format!("{count} of {event} arrive"), || {
            let received = self.received.lock().unwrap();
            let ids: Vec<String> = received
                .iter()
                .filter(|r| r.header("mainstay-event") == event)
                .map(|r| r.header("mainstay-delivery").into())
                .collect();
            (ids.len() >= count).then_some(ids).ok_or_else(|| {
                Vec::from_iter(received.iter().map(|r| r.header("mainstay-event").to_string()))
            })
        })
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let _ = TcpStream::connect((self.address, self.port));
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

fn answer(mut stream: TcpStream) -> Option<Request> {
    stream.set_read_timeout(Some(Duration::from_secs(10))).ok()?;
    let mut bytes = vec![];
    let mut chunk = [0; 4096];
    loop {
        if let Some(end) = bytes.windows(4).position(|w| w == b"\r\n\r\n") {
            let request = Request {
                head: String::from_utf8_lossy(&bytes[..end]).into_owned(),
                body: bytes[end + 4..].to_vec(),
            };
            if request.body.len() >= request.header("content-length").parse().ok()? {
                stream.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n").ok()?;
                return Some(request);
            }
        }
        match stream.read(&mut chunk).ok()? {
            0 => return None,
            n => bytes.extend_from_slice(&chunk[..n]),
        }
    }
}

#[test]
fn people_are_told() {
    let mut m = Mainstay::start();
    let kv = m.redis_engine();
    m.cli(&["cluster", "create", "shop", "--engine", kv]);
    m.cli(&["backup", "create", "shop"]);
    let begun = Instant::now();
    m.cli(&["backup", "create", "shop"]);
    let alone = begun.elapsed();

    let receiver = Receiver::start(0, false);
    let hanging = Receiver::start(0, true);
    let secret = m.dir.join("hook.secret");
    let own = m.url.clone();
    std::fs::write(&secret, format!("{SECRET}\n")).unwrap();
    let secret = secret.to_str().unwrap();
    let added = m.cli(&[
        "notifier",
        "add",
        "ops",
        "--kind",
        "webhook",
        "--url",
        &receiver.url(),
        "--secret-file",
        secret,
        "--events",
        "all",
    ]);
    assert!(added["target"] == format!("http://127.0.0.1:{}/…", receiver.port), "{added}");
    assert!(added["events"][0] == "all", "{added}");
    let drawn = m.cli(&[
        "notifier",
        "add",
        "deaf",
        "--kind",
        "webhook",
        "--url",
        &hanging.url(),
        "--events",
        "backup_succeeded",
    ]);
    assert!(drawn["secret"].as_str().is_some_and(|s| s.len() >= 32), "{drawn}");
    let url_file = m.dir.join("own.url");
    std::fs::write(&url_file, format!("{own}\n")).unwrap();
    let output = m.try_cli(&[
        "notifier",
        "add",
        "own",
        "--kind",
        "slack",
        "--url-file",
        url_file.to_str().unwrap(),
    ]);
    assert!(output.code == 2, "{output:?}");
    assert!(output.err.contains("Mainstay itself listens on this address"), "{output:?}");
    let output = m.try_cli(&["notifier", "add", "own", "--kind", "webhook", "--url", &own]);
    assert!(output.code == 2, "{} {}", output.code, output.err);
    assert!(
        output.err.contains("Mainstay itself listens on this address"),
        "{} {}",
        output.code,
        output.err
    );

    // A receiver that hangs delays no backup and no other receiver.
    let begun = Instant::now();
    let backup = m.cli(&["backup", "create", "shop"]);
    assert!(
        begun.elapsed() < alone * 20 + Duration::from_secs(60),
        "{:?} instead of {alone:?}",
        begun.elapsed()
    );
    receiver.wait_for_events("backup_succeeded", 1);
    let (told, signed) = {
        let received = receiver.received.lock().unwrap();
        (received[0].json(), received[0].is_signed())
    };
    assert!(signed, "{told}");
    assert_eq!(
        (&told["object"], &told["cluster"], &told["good"]),
        (&backup["id"], &"shop".into(), &true.into())
    );
    assert_eq!(m.cli(&["notifier", "show", "deaf"])["pending"], 1);

    assert_eq!(m.cli(&["notifier", "test", "ops"])["said"], "204 No Content");
    receiver.wait_for_events("test", 1);

    // Nobody is there, Mainstay is killed, both come back: it is told all the same.
    let port = receiver.port;
    drop(receiver);
    m.cli(&["backup", "create", "shop"]);
    let tested = m.try_cli(&["notifier", "test", "ops"]);
    assert!(tested.code == 1, "{} {}", tested.code, tested.err);
    assert!(tested.json()["ok"] == false, "{} {}", tested.code, tested.err);
    m.kill();
    let receiver = Receiver::start(port, false);
    m.up();
    let ids = receiver.wait_for_events("backup_succeeded", 1);
    assert!(ids[0].starts_with("nt_"), "{ids:?}");

    m.cli(&["notifier", "remove", "deaf"]);
    let log = m.log();
    assert!(!log.contains(SECRET), "what is secret was logged");
    assert!(!log.contains("/hooks/1"), "what is secret was logged");
    assert_eq!(m.cli(&["alert", "list", "shop"]), serde_json::json!([]));
}
