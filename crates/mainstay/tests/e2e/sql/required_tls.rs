//! Clusters that require TLS, and the addresses of clients, with the engines' own clients.

use crate::support::{
    CommandOutput, Credentials, Mainstay, Resp, Session,
    clients::{self, repository_root},
    decode_output,
};
use mainstay_testkit::until;
use rustix::process::{Signal, kill_process};
use serde_json::Value;
use std::{
    net::SocketAddr,
    process::{Command, Stdio},
};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpSocket, TcpStream},
    runtime::Runtime,
};

const CLIENT: &str = "127.0.0.77";
const REFUSAL: &str = "this cluster requires TLS";

/// These clients cannot choose their own address, so they connect through a relay that has
/// `CLIENT`.
fn from_client_address(runtime: &Runtime, login: Credentials) -> Credentials {
    async fn relay(mut client: TcpStream, to: SocketAddr) -> std::io::Result<()> {
        let socket = TcpSocket::new_v4()?;
        socket.bind(SocketAddr::new(CLIENT.parse().unwrap(), 0))?;
        copy_bidirectional(&mut client, &mut socket.connect(to).await?).await.map(drop)
    }
    let to = SocketAddr::new(login.host.parse().unwrap(), login.port);
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let port = listener.local_addr().unwrap().port();
    runtime.spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(relay(client, to));
        }
    });
    Credentials { host: "127.0.0.1".into(), port, ..login }
}

fn at(endpoint: &Value, login: &Credentials) -> Credentials {
    Credentials {
        host: endpoint["host"].as_str().unwrap().into(),
        port: endpoint["port"].as_u64().unwrap() as u16,
        ..login.clone()
    }
}

fn psql(login: &Credentials, has_tls: bool) -> Command {
    let mut client = login.psql_command();
    client.env("PGSSLMODE", if has_tls { "require" } else { "disable" });
    client
}

fn mariadb(login: &Credentials, has_tls: bool) -> Command {
    let mut client = Command::new(repository_root().join(".deps/mariadb/usr/bin/mariadb"));
    client.args([
        "--no-defaults",
        "-N",
        "--unbuffered",
        "--skip-reconnect",
        "--skip-ssl-verify-server-cert",
    ]);
    client.args([
        if has_tls { "--ssl" } else { "--skip-ssl" },
        "-u",
        &login.user,
        "-h",
        &login.host,
        "-P",
        &login.port.to_string(),
    ]);
    client.env("MYSQL_PWD", &login.password);
    client
}

fn run(mut client: Command, args: [&str; 2]) -> CommandOutput {
    decode_output(client.args(args).stdin(Stdio::null()).output().unwrap())
}

/// The address and TLS of each session in *Activity*, in order.
fn sessions(m: &Mainstay) -> Vec<String> {
    let all = m.cli(&["cluster", "activity", "shop"])["sessions"].as_array().unwrap().clone();
    let shown = |client: &Value| {
        format!("{} {}", client["address"].as_str().unwrap_or("none"), client["tls"])
    };
    let mut all: Vec<_> = all.iter().map(|session| shown(&session["client"])).collect();
    all.sort();
    all
}

/// The switch names the client with its open session, and closes only that one.
fn switch_with_open_sessions(m: &Mainstay, client: fn(&Credentials, bool) -> Command) {
    let runtime = Runtime::new().unwrap();
    let login = from_client_address(&runtime, m.credentials("shop"));
    let [mut plain, mut secure] =
        [false, true].map(|has_tls| Session::spawn(client(&login, has_tls)));
    assert_eq!(
        [plain.query("select 1"), secure.query("select 1")],
        [Some("1".to_string()), Some("1".to_string())]
    );
    assert_eq!(sessions(m), [format!("{CLIENT} false"), format!("{CLIENT} true")]);

    let unconfirmed = m.try_cli(&["cluster", "tls", "shop", "require"]);
    assert!(unconfirmed.code == 2, "{unconfirmed:?}");
    assert!(
        unconfirmed.err.contains(&format!("{CLIENT} has 1 open connection without TLS")),
        "{unconfirmed:?}"
    );
    assert_eq!(
        m.cli(&["cluster", "tls", "shop", "require", "--dry-run"])["numbers"]["connections_cut"],
        1
    );
    assert_eq!(plain.query("select 2").as_deref(), Some("2"), "nothing was changed yet");
    assert_eq!(m.cli(&["cluster", "tls", "shop", "require", "--yes"])["enforced"], true);
    assert_eq!([plain.query("select 3"), secure.query("select 3")], [None, Some("3".to_string())]);
}

/// The endpoints that the log has refusals of plain text for.
fn refusals(m: &Mainstay) -> Vec<String> {
    let entries = m.cli(&["cluster", "connections", "shop", "--refused"])["entries"]
        .as_array()
        .unwrap()
        .clone();
    let refused =
        entries.iter().filter(|entry| entry["outcome"] == "tls_required" && entry["tls"] == false);
    let mut endpoints: Vec<String> =
        refused.map(|entry| entry["endpoint"].as_str().unwrap().into()).collect();
    endpoints.sort();
    endpoints.dedup();
    endpoints
}

#[test]
fn postgres() {
    if !std::path::Path::new("/usr/sbin/pgbouncer").exists() {
        return mainstay_testkit::missing("connection pooling: pgbouncer is not installed");
    }
    let m = Mainstay::start();
    assert_eq!(
        m.cli(&["cluster", "create", "shop", "--engine", "postgres", "--replicas", "1"])["require_tls"],
        false
    );
    switch_with_open_sessions(&m, psql);

    let login = m.credentials("shop");
    let shop = m.cli(&["cluster", "pooling", "shop", "on"]);
    for endpoint in [
        &shop["endpoints"]["read_write"],
        &shop["endpoints"]["read_only"],
        &shop["pooling"]["endpoint"],
    ] {
        let refused = run(psql(&at(endpoint, &login), false), ["-c", "select 1"]);
        assert!(refused.err.contains(REFUSAL), "{endpoint}: {refused:?}");
        assert_eq!(
            run(psql(&at(endpoint, &login), true), ["-c", "select 1"]).out.trim(),
            "1",
            "{endpoint}"
        );
    }
    assert_eq!(refusals(&m), ["pooled", "read_only", "read_write"]);
    let activity =
        || m.cli(&["cluster", "activity", "shop"])["sessions"].as_array().unwrap().clone();
    let is_pooler = |session: &Value| {
        session["client"]["endpoint"] == "pooled" && session["client"]["address"].is_null()
    };
    assert!(activity().iter().any(is_pooler), "{:?}", activity());

    // Before version 17, psql sends its cancel request in plain text.
    let sleeper = psql(&login, true)
        .args(["-c", "select pg_sleep(60)"])
        .stdin(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    until("it sleeps", || {
        activity().iter().any(|session| session["query"] == "select pg_sleep(60)")
    });
    kill_process(rustix::process::Pid::from_child(&sleeper), Signal::INT).unwrap();
    let cancelled = decode_output(sleeper.wait_with_output().unwrap());
    assert!(cancelled.err.contains("canceling statement"), "{cancelled:?}");

    let backup = m.cli(&["backup", "create", "shop"]);
    m.cli(&["restore", "run", backup["id"].as_str().unwrap(), "--new", "copy"]);
    assert!(run(psql(&m.credentials("copy"), false), ["-c", "select 1"]).err.contains(REFUSAL));
    m.cli(&["cluster", "tls", "shop", "allow"]);
    assert_eq!(run(psql(&login, false), ["-c", "select 1"]).out.trim(), "1");
}

#[test]
fn mariadb_speaks_tls_itself() {
    let Some(m) = clients::start_with_engine("mariadb") else { return };
    let shop = m.cli(&[
        "cluster",
        "create",
        "shop",
        "--engine",
        "mariadb",
        "--replicas",
        "1",
        "--set",
        "innodb_log_file_size=32MB",
    ]);
    switch_with_open_sessions(&m, mariadb);
    let login = m.credentials("shop");
    for endpoint in [&shop["endpoints"]["read_write"], &shop["endpoints"]["read_only"]] {
        let refused = run(mariadb(&at(endpoint, &login), false), ["-e", "select 1"]);
        assert!(refused.err.contains("3159"), "{endpoint}: {refused:?}");
        assert!(refused.err.contains(REFUSAL), "{endpoint}: {refused:?}");
        assert_eq!(
            run(mariadb(&at(endpoint, &login), true), ["-e", "select 1"]).out.trim(),
            "1",
            "{endpoint}"
        );
    }
    assert_eq!(refusals(&m), ["read_only", "read_write"]);
}

#[test]
fn shards_that_require_tls_from_the_start() {
    let m = Mainstay::start();
    let shop = m.cli(&[
        "cluster",
        "create",
        "shop",
        "--engine",
        m.redis_engine(),
        "--shards",
        "2",
        "--replicas",
        "0",
        "--require-tls",
    ]);
    let login = m.credentials("shop");
    for endpoint in shop["endpoints"]["nodes"]
        .as_array()
        .unwrap()
        .iter()
        .chain([&shop["endpoints"]["read_write"]])
    {
        let refused = at(endpoint, &login).redis(&["ping"]);
        assert!(
            format!("{}{}", refused.out, refused.err).contains(REFUSAL),
            "{endpoint}: {refused:?}"
        );
        assert_eq!(
            at(endpoint, &login).redis(&["--tls", "--insecure", "ping"]).out.trim(),
            "PONG",
            "{endpoint}"
        );
    }
    assert_eq!(refusals(&m), ["node", "read_write"]);

    m.cli(&["cluster", "tls", "shop", "allow"]);
    let runtime = Runtime::new().unwrap();
    let session = Resp::connect(&from_client_address(&runtime, login)).unwrap();
    assert_eq!(sessions(&m), [format!("{CLIENT} false")]);
    drop(session);
    let warnings =
        || m.cli(&["cluster", "tls", "shop", "require", "--dry-run"])["warnings"].to_string();
    until("the client is named as a recent one", || {
        warnings().contains(&format!("{CLIENT} last connected without TLS"))
    });
}
