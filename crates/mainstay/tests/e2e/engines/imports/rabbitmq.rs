//! A broker that Mainstay does not manage is migrated, backed up, lost and recovered.

use crate::support::{
    Mainstay, binary,
    clients::{Client, amqp, curl, start_with_engine},
    decode_output, files, lose_data_dir, unpacked_dir,
};
use mainstay_testkit::{reserve_port, saw, until};
use serde_json::{Value, json};
use std::{
    fs::File,
    io::{Read, Write},
    net::{Shutdown, TcpListener, TcpStream},
    path::Path,
    process::{Child, Command, Stdio},
    sync::mpsc::{Receiver, Sender, channel},
    thread,
    time::Duration,
};

const PASSWORD: &str = "password-of-the-old-broker";
/// Declared without a type, as most applications do.
const ORDERS: &str = "declare orders default";

/// A plain RabbitMQ with the administrator `mover`.
struct OldBroker {
    process: Child,
    port: u16,
    management_port: u16,
    dir: tempfile::TempDir,
}

impl OldBroker {
    fn start(build: &Path) -> OldBroker {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let port = reserve_port([127, 0, 0, 1]);
        let management_port = reserve_port([127, 0, 0, 1]);
        let configuration = format!(
            "listeners.tcp.1 = 127.0.0.1:{port}\nmanagement.tcp.ip = 127.0.0.1\n\
             management.tcp.port = {management_port}\ndefault_user = mover\n\
             default_pass = {PASSWORD}\nlog.console = true\nlog.file = false\n\
             deprecated_features.permit.queue_master_locator = true\n"
        );
        std::fs::write(at("rabbitmq.conf"), configuration).unwrap();
        std::fs::write(at("enabled_plugins"), "[rabbitmq_management].\n").unwrap();
        let home = build.join("usr/lib/rabbitmq");
        let process = Command::new(build.join("usr/lib/erlang/bin/erl"))
            .args("-noinput -s rabbit boot -boot start_sasl +sbwt none".split(' '))
            .args("-start_epmd false -erl_epmd_port 25671 -dist_listen false".split(' '))
            .args("-name old@127.0.0.1 -kernel prevent_overlapping_partitions false".split(' '))
            .args("-syslog logger [] -syslog syslog_error_logger false".split(' '))
            .current_dir(dir.path())
            .env("HOME", dir.path())
            .env("LANG", "C.UTF-8")
            .env("ERL_LIBS", home.join("plugins"))
            .env("RABBITMQ_HOME", &home)
            .env("RABBITMQ_PLUGINS_DIR", home.join("plugins"))
            .env("RABBITMQ_NODENAME", "old@127.0.0.1")
            .env("RABBITMQ_USE_LONGNAME", "true")
            .env("RABBITMQ_CONF_ENV_FILE", at("absent.conf"))
            .env("RABBITMQ_CONFIG_FILE", at("rabbitmq.conf"))
            .env("RABBITMQ_CONFIG_FILES", at("absent.d"))
            .env("RABBITMQ_ADVANCED_CONFIG_FILE", at("absent.config"))
            .env("RABBITMQ_ENABLED_PLUGINS_FILE", at("enabled_plugins"))
            .env("RABBITMQ_LOG_BASE", at("log"))
            .env("RABBITMQ_MNESIA_BASE", at("data"))
            .stdin(Stdio::null())
            .stdout(File::create(at("out.log")).unwrap())
            .spawn()
            .unwrap();
        let mut old = OldBroker { process, port, management_port, dir };
        until("the old broker serves", || {
            let log = std::fs::read_to_string(old.dir.path().join("out.log")).unwrap_or_default();
            assert_eq!(old.process.try_wait().unwrap(), None, "{log}");
            old.get("users").is_some() && log.contains("Server startup complete")
        });
        old
    }

    fn api(&self) -> String {
        format!("http://mover:{PASSWORD}@127.0.0.1:{}/api/", self.management_port)
    }

    fn get(&self, path: &str) -> Option<Value> {
        curl(&self.api(), "GET", path, &[])
    }

    fn has_temporary_user(&self) -> bool {
        self.get("users").unwrap().to_string().contains("mainstay-migration")
    }

    /// Runs commands as the application's user.
    fn amqp(&self, commands: &[&str]) -> Option<String> {
        amqp(&format!("amqp://app:app-secret@127.0.0.1:{}/shop", self.port), None, commands)
    }

    fn fill(&self) {
        let user =
            |name: &str| json!({ "name": name, "password": format!("{name}-secret"), "tags": [] });
        let definitions = json!({
            "vhosts": [{ "name": "shop" }],
            "users": [user("app"), user("admin"), user("guest")],
            "policies": [{
                "vhost": "shop", "name": "spread", "pattern": "^none$", "apply-to": "queues",
                "priority": 0, "definition": { "queue-master-locator": "min-masters" },
            }],
            "permissions": [
                { "user": "app", "vhost": "shop", "configure": ".*", "write": ".*", "read": ".*" },
            ],
        });
        let body = definitions.to_string();
        let flags = ["-H", "content-type: application/json", "--data-binary", body.as_str()];
        // The answer has no body, so the commands below show whether the import has worked.
        let _ = curl(&self.api(), "POST", "definitions", &flags);
        let orders = format!("publish orders {}", order_numbers());
        let commands = [
            ORDERS,
            orders.as_str(),
            "declare payments quorum x-max-length=1000",
            "publish payments a b c",
            "declare events stream",
            "publish events first",
        ];
        assert!(self.amqp(&commands).is_some());
    }
}

impl Drop for OldBroker {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// More messages than a shovel holds at once.
fn order_numbers() -> String {
    (1..=250).map(|n| n.to_string()).collect::<Vec<_>>().join(" ")
}

/// A relay to a management API. Each request waits until its permit is dropped. Once the gate is
/// dropped, all requests pass.
struct Gate {
    port: u16,
    permits: Receiver<Sender<()>>,
}

impl Gate {
    fn before(target: u16) -> Gate {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let (asks, permits) = channel();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let asks = asks.clone();
                thread::spawn(move || relay(client, target, &asks));
            }
        });
        Gate { port, permits }
    }
}

fn relay(mut client: TcpStream, target: u16, asks: &Sender<Sender<()>>) -> std::io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", target))?;
    let mut answers = server.try_clone()?;
    let mut back = client.try_clone()?;
    thread::spawn(move || {
        let _ = std::io::copy(&mut answers, &mut back);
        let _ = back.shutdown(Shutdown::Both);
    });
    let mut request = [0; 8192];
    while let Ok(length @ 1..) = client.read(&mut request) {
        let (permit, dropped) = channel();
        drop(asks.send(permit));
        let _ = dropped.recv();
        server.write_all(&request[..length])?;
    }
    server.shutdown(Shutdown::Both)
}

/// `migration VERB jobs` with this password, and the management API at this port.
fn migration(m: &Mainstay, old: &OldBroker, verb: &[&str], password: &str, port: u16) -> Command {
    let file = old.dir.path().join("password");
    std::fs::write(&file, password).unwrap();
    let from = format!("amqp://mover@127.0.0.1:{}?management_port={port}", old.port);
    let login = ["jobs", "--from", from.as_str(), "--password-file", file.to_str().unwrap()];
    m.command(&[&["migration"][..], verb, &login, &["--output", "json"]].concat())
}

/// Starts a migration, and holds it at its first request to the source at which `is_reached` is
/// true of its operation. It continues when the permit that this returns is dropped.
fn start_and_hold(
    m: &Mainstay,
    old: &OldBroker,
    is_reached: impl Fn(&Value) -> bool,
) -> Sender<()> {
    let gate = Gate::before(old.management_port);
    let log = old.dir.path().join("start.log");
    let mut start = migration(m, old, &["start", "--yes", "--no-wait"], PASSWORD, gate.port);
    start.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&log).unwrap());
    let mut start = start.spawn().unwrap();
    let plan = || std::fs::read_to_string(&log).unwrap();
    let permit = until("the migration reaches the point of the interruption", || {
        // The pauses of `until` would slow each request down.
        for _ in 0..100 {
            let permit = gate.permits.recv_timeout(Duration::from_secs(1)).ok();
            assert!(start.try_wait().unwrap().is_none_or(|exit| exit.success()), "{}", plan());
            let shown = latest(m);
            assert!(shown["failure"].is_null(), "{shown}");
            if permit.is_none() || is_reached(&shown) {
                return permit;
            }
        }
        None
    });
    assert!(start.wait().unwrap().success(), "{}", plan());
    assert!(plan().contains("emptied"), "{}", plan());
    permit
}

fn latest(m: &Mainstay) -> Value {
    saw(m.cli(&["migration", "show", "jobs"]))
}

/// Waits until the migration has ended or is stuck, and returns it.
fn outcome(m: &Mainstay) -> Value {
    until("the migration ends", || {
        Some(latest(m))
            .filter(|shown| !shown["finished_at"].is_null() || shown["status"] == "stuck")
    })
}

/// Leaves the cluster empty, and with a migration for `latest` to show.
fn load_definitions(m: &Mainstay) {
    let queue = json!({ "vhost": "/", "name": "loaded", "durable": true, "arguments": {} });
    let file = m.dir.join("definitions.json");
    let start = ["migration", "start", "jobs", "--yes", "--file", file.to_str().unwrap()];
    let policy = |name: &str, keys: Value| json!({ "vhost": "/", "name": name, "pattern": "^none$", "apply-to": "all", "priority": 0, "definition": keys });
    let mut definitions = json!({ "vhosts": [{ "name": "/" }], "queues": [queue] });
    definitions["policies"] = json!([
        policy("sharded", json!({ "shards-per-node": 2 })),
        policy("negative", json!({ "max-length": -1 })),
    ]);
    std::fs::write(&file, definitions.to_string()).unwrap();
    let refused = m.try_cli(&start);
    assert_ne!(refused.code, 0, "{refused:?}");
    for words in ["sharded (policies)", "negative (policies)", "not a valid maximum length"] {
        assert!(format!("{refused:?}").contains(words), "{words}: {refused:?}");
    }

    // A managed RabbitMQ 3 has such an operator policy, and its clients such an argument.
    let mirrored = json!({ "ha-mode": "all", "ha-sync-mode": "automatic" });
    let value =
        json!({ "pattern": ".*", "apply-to": "all", "priority": 0, "definition": mirrored });
    definitions["parameters"] = json!([{ "vhost": "/", "component": "operator_policy", "name": "managed", "value": value }]);
    definitions["policies"] = json!([]);
    definitions["queues"][0]["arguments"] = json!({ "x-queue-master-locator": "min-masters" });
    std::fs::write(&file, definitions.to_string()).unwrap();
    let loaded = m.cli(&start);
    assert!(loaded["notes"].to_string().contains("may apply: managed"), "{loaded}");
    assert_eq!(loaded["tables"], 1, "{loaded}");
    let client = Client::for_cluster(m, "jobs");
    until("the queue exists", || client.amqp(&["read loaded"]));
    assert!(client.amqp(&["delete loaded"]).is_some());
}

fn assert_checks(m: &Mainstay, old: &OldBroker) {
    let check = |password: &str, port: u16| {
        decode_output(migration(m, old, &["check"], password, port).output().unwrap())
    };
    let good = check(PASSWORD, old.management_port);
    assert_eq!(good.code, 0, "{good:?}");
    assert!(good.out.contains("routing key becomes the name of its queue"), "{good:?}");
    let wrong = check("wrong", old.management_port);
    assert_eq!(wrong.code, 1, "{wrong:?}");
    assert!(wrong.out.contains("refused the login of mover"), "{wrong:?}");
    let away = check(PASSWORD, reserve_port([127, 0, 0, 1]));
    assert_eq!(away.code, 1, "{away:?}");
    assert!(away.out.contains("does not answer"), "{away:?}");
    let own = check(PASSWORD, m.url.rsplit(':').next().unwrap().parse().unwrap());
    assert_ne!(own.code, 0, "{own:?}");
    assert!(format!("{own:?}").contains("Mainstay itself listens"), "{own:?}");
}

fn migrate_with_interruptions(m: &mut Mainstay, old: &OldBroker) {
    let permit = start_and_hold(m, old, |shown| shown["step"] == "compare");
    m.cli(&["migration", "cancel", "jobs"]);
    let cancelled = outcome(m);
    drop(permit);
    assert_eq!(cancelled["status"], "cancelled", "{cancelled}");
    assert_eq!(old.amqp(&["read orders"]), Some(order_numbers()));

    // This start is accepted only if the cluster is empty again.
    let permit = start_and_hold(m, old, |_| {
        let lengths = old.get("queues/shop?disable_stats=true&enable_queue_totals=true").unwrap();
        let mut all = lengths.as_array().unwrap().iter();
        all.any(|queue| queue["name"] == "orders" && queue["messages"] == 0)
    });
    m.kill();
    assert!(old.has_temporary_user(), "the move had ended before the kill");
    drop(permit);
    m.up();
    let done = outcome(m);
    assert_eq!(done["status"], "succeeded", "{done}");
    let result = done["output"].to_string();
    assert_eq!(done["output"]["rows"], 253, "{result}");
    assert_eq!(done["output"]["source_effect"], "emptied", "{result}");
    assert!(done["output"]["to_allow_writes"].is_null(), "{result}");
    assert!(done["output"]["paused_seconds"].is_null(), "{result}");
    assert!(result.contains("streams, which start empty: events in shop"), "{result}");
    assert!(result.contains("users whose names the cluster has"), "{result}");
    assert!(result.contains("queue-leader-locator in the policies: spread in shop"), "{result}");
    assert!(!old.has_temporary_user());
    assert_eq!(old.amqp(&["read orders"]).as_deref(), Some(""));
    assert_eq!(old.amqp(&["read payments"]).as_deref(), Some(""));
    assert_eq!(old.amqp(&["first events"]).as_deref(), Some("first"));
}

fn assert_content_and_rights(m: &Mainstay) {
    let admin = m.credentials("jobs");
    let run = |login: &str, vhost: &str, commands: &[&str]| {
        amqp(&format!("amqp://{login}@{}:{}/{vhost}", admin.host, admin.port), None, commands)
    };
    let login = |name: &str| {
        let shown = m.cli(&["db-user", "credentials", "jobs", name]);
        format!("{name}:{}", shown["password"].as_str().unwrap())
    };
    let app = "app:app-secret";
    let orders = until("the cluster serves", || run(app, "shop", &[ORDERS, "read orders"]));
    assert_eq!(orders, order_numbers());
    let owner = format!("admin:{}", admin.password);
    assert_eq!(run(&owner, "shop", &["read payments"]).as_deref(), Some("a b c"));
    assert_eq!(run(app, "%2F", &["declare other"]), None);
    assert_eq!(run("guest:guest-secret", "shop", &["read orders"]), None);

    let reader = login("reader");
    assert_eq!(run(&reader, "shop", &["read orders"]), Some(order_numbers()));
    assert_eq!(run(&reader, "shop", &["publish orders more"]), None);
    assert_eq!(run(&reader, "shop", &["declare other"]), None);
    assert_eq!(run(&reader, "billing", &["read bills"]), None);
    let biller = login("biller");
    assert!(run(&biller, "billing", &["declare bills"]).is_some());
    assert_eq!(run(&biller, "shop", &["read orders"]), None);
}

#[test]
fn a_broker_is_imported_and_survives_the_loss_of_the_machine() {
    let Some(build) = unpacked_dir("rabbitmq") else { return };
    let Some(mut m) = start_with_engine("rabbitmq") else { return };
    let old = OldBroker::start(&build);
    old.fill();
    let cloud = m.dir.join("cloud");
    let kit = m.dir.join("control-plane.kit");
    let storage = ["--kind", "local", "--offsite", "yes", "--path", cloud.to_str().unwrap()];
    m.cli(&[&["storage", "add", "cloud"][..], &storage].concat());
    m.cli(&["backup", "control-plane", "--save-kit", kit.to_str().unwrap()]);
    m.cli(&["storage", "use", "cloud"]);
    m.cli(&["cluster", "create", "jobs", "--engine", "rabbitmq"]);
    m.cli(&["database", "create", "jobs", "billing"]);
    m.cli(&["db-user", "create", "jobs", "biller", "--access", "owner", "--database", "billing"]);

    load_definitions(&m);
    assert_checks(&m, &old);
    migrate_with_interruptions(&mut m, &old);
    drop(old);
    for file in files(&m.data().join("nodes")).iter().filter(|file| file.is_file()) {
        let content = std::fs::read(file).unwrap_or_default();
        assert!(!String::from_utf8_lossy(&content).contains(PASSWORD), "{}", file.display());
    }
    m.cli(&["db-user", "create", "jobs", "reader", "--access", "consume", "--database", "shop"]);
    assert!(m.cli(&["db-user", "list", "jobs"]).to_string().contains(r#""access":"consume""#));
    assert_content_and_rights(&m);

    m.cli(&["backup", "create", "jobs", "--stop-nodes", "--yes"]);
    m.cli(&["backup", "control-plane", "--now"]);
    lose_data_dir(&mut m);
    let mut recover = Command::new(binary());
    recover.args(["recover", "--all", "--yes", "--key"]).arg(&kit);
    recover.arg("--data-dir").arg(m.data()).arg("--engine-dir").arg(&build);
    let back = decode_output(recover.stdin(Stdio::null()).output().unwrap());
    assert_eq!(back.code, 0, "{back:?}");
    m.up();
    assert_content_and_rights(&m);
}
