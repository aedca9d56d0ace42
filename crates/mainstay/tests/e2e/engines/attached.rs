//! Clusters that run without Mainstay: stubs of rke2 and Camunda, around a real etcd and a real
//! OpenSearch. Their restores are done with the very commands that `restore steps` prints.

use crate::support::{
    Mainstay,
    clients::{curl, repository_root, stub_engine_dir},
    decode_output,
};
use mainstay_testkit::{servers::Moto, until};
use serde_json::{Value, json};
use std::{
    io::{BufRead, BufReader},
    os::unix::{fs::PermissionsExt, process::CommandExt},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

/// Ends with the test, with all that it has started.
struct Server(Child);

impl Server {
    /// With its first line.
    fn start(command: &mut Command) -> (Server, String) {
        let mut child =
            command.process_group(0).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        (Server(child), line.trim().into())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = rustix::process::kill_process_group(
            rustix::process::Pid::from_child(&self.0),
            rustix::process::Signal::KILL,
        );
        let _ = self.0.wait();
    }
}

fn unpacked(name: &str) -> Option<PathBuf> {
    repository_root()
        .join(".deps")
        .join(name)
        .canonicalize()
        .inspect_err(|_| mainstay_testkit::missing(&format!("{name} is not unpacked")))
        .ok()
}

/// Runs the commands of all steps except those with this title, in `dir`. `own` are shell
/// functions.
fn follow_steps(m: &Mainstay, backup: &Value, dir: &Path, own: &str, without: &str) {
    let steps = m.cli(&["restore", "steps", backup["id"].as_str().unwrap()]);
    let wanted = steps["steps"].as_array().unwrap().iter().filter(|step| step["title"] != without);
    let script: Vec<_> = wanted
        .flat_map(|step| step["commands"].as_array().unwrap())
        .map(|command| command.as_str().unwrap())
        .collect();
    let cli = m.command(&[]);
    let mut shell = Command::new("bash");
    let script =
        format!("mainstay() {{ {:?} \"$@\"; }}; {own}\n{}", cli.get_program(), script.join("\n"));
    shell
        .envs(cli.get_envs().filter_map(|(name, value)| Some((name, value?))))
        .env("no_proxy", "*")
        .env("CURL_HOME", dir);
    let done = decode_output(
        shell.args(["-eo", "pipefail", "-c", &script]).current_dir(dir).output().unwrap(),
    );
    assert_eq!(done.code, 0, "{script}\n{}\n{}", done.out, done.err);
}

#[test]
fn rke2_is_backed_up_with_its_token_and_restored_on_an_empty_server() {
    let Some(etcd) = unpacked("etcd") else { return };
    let stub = stub_engine_dir(
        "rke2",
        &["etcd", "etcdctl", "etcdutl"].map(|name| (name, etcd.join("usr/bin").join(name))),
    );
    let data = stub.path().join("data");
    let bin = stub.path().join("opt/rke2/bin");
    let port = 9345;
    std::fs::create_dir_all(stub.path().join("opt/rke2"))
        .and_then(|()| std::fs::rename(stub.path().join("usr/bin"), &bin))
        .unwrap();
    let host =
        format!("127.250.{}.{}", std::process::id() / 250 % 250, std::process::id() % 250 + 1);
    let start = || {
        Server::start(Command::new(bin.join("rke2")).args([
            "server",
            &format!("--data-dir={}", data.display()),
            &format!("--address={host}:{port}"),
        ]))
    };
    let keys = |args: &[&str]| {
        decode_output(
            Command::new(bin.join("etcdctl"))
                .current_dir(&data)
                .arg("--endpoints=unix://client:0")
                .args(args)
                .output()
                .unwrap(),
        )
        .out
    };
    std::fs::create_dir(&data).unwrap();
    let server = start();
    let m = Mainstay::start_with(&["--engine-dir", stub.path().to_str().unwrap()]);
    keys(&["put", "/registry/pods/web", "kept"]);
    assert!(
        m.try_cli(&["cluster", "create", "kube", "--engine", "rke2"])
            .err
            .contains("cluster attach")
    );
    let dir = format!("data_dir={}", data.display());
    let url = format!("url=https://{host}:{port}");
    assert_eq!(
        m.cli(&["cluster", "attach", "kube", "--engine", "rke2", "--set", &dir, "--set", &url])["status"],
        "running"
    );
    m.cli(&["schedule", "pause", "kube"]);
    // One snapshot of the server's own, and one that an interrupted backup has left.
    let node =
        std::fs::read_dir(m.data().join("nodes")).unwrap().next().unwrap().unwrap().file_name();
    let snapshots = data.join("server/db/snapshots");
    let node = node.to_str().unwrap().replace('_', "-");
    std::fs::create_dir(&snapshots).unwrap();
    ["mainstay-by-hand-1", &format!("mainstay-{node}-0-1")]
        .iter()
        .for_each(|name| std::fs::write(snapshots.join(name), "").unwrap());
    let backup = m.cli(&["backup", "create", "kube"]);
    assert_eq!(std::fs::read_to_string(data.join("listed")).unwrap(), "mainstay-by-hand-1");
    let id = backup["id"].as_str().unwrap();
    assert_eq!(
        (&backup["proof"], &backup["engine_version"]),
        (&json!("verified"), &json!("1.33.1+rke2r1"))
    );
    for refused in [
        &["cluster", "stop", "kube", "--yes"][..],
        &["node", "add", "kube"],
        &["cluster", "credentials", "kube"],
    ] {
        assert!(m.try_cli(refused).err.contains("is attached"), "{refused:?}");
    }
    for refused in [&["restore", "run", id, "--new", "copy", "--yes"][..], &["backup", "test", id]]
    {
        assert!(m.try_cli(refused).err.contains("restore steps"), "{refused:?}");
    }
    std::fs::write(data.join("server/token"), "another").unwrap();
    assert!(m.try_cli(&["backup", "create", "kube"]).err.contains("does not open the snapshot"));

    drop(server);
    assert_eq!(m.cli(&["cluster", "show", "kube"])["status"], "unreachable");
    ["server/db", "server/token"].iter().for_each(|lost| {
        std::fs::rename(data.join(lost), data.join(lost.replace('/', "-"))).unwrap()
    });
    follow_steps(
        &m,
        &backup,
        stub.path(),
        "systemctl() { :; }; kubectl() { :; }",
        "Join the other servers again, one at a time",
    );
    let _server = start();
    assert!(keys(&["get", "/registry/pods/web"]).contains("kept"));
    m.cli(&["cluster", "delete", "kube", "--yes"]);
    assert!(
        keys(&["get", "/registry/pods/web"]).contains("kept"),
        "{:?}",
        m.node_and_tmp_entries()
    );
    assert!(m.node_and_tmp_entries().is_empty(), "{:?}", m.node_and_tmp_entries());
}

/// The calls of one backup, in Camunda's order.
const STEPS: [&str; 10] = [
    "pause",
    "start operate",
    "start optimize",
    "poll operate",
    "poll optimize",
    "start records",
    "poll records",
    "start zeebe",
    "poll zeebe",
    "resume",
];

struct Camunda {
    url: String,
    search: String,
    dir: tempfile::TempDir,
    _servers: [Server; 2],
}

impl Camunda {
    fn start() -> Option<Camunda> {
        let home = unpacked("opensearch")?.join("usr/share/opensearch");
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        std::fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o755)).unwrap();
        for name in ["search", "repository", "store", "bin"] {
            std::fs::create_dir(at(name)).unwrap();
            std::fs::set_permissions(at(name), PermissionsExt::from_mode(0o777)).unwrap();
        }
        let settings = json!({
            "discovery.type": "single-node", "http.port": 0, "transport.port": 0, "node.portsfile": true, "plugins.security.disabled": true,
            "path.data": at("search"), "path.logs": at("search"), "path.repo": [at("repository")],
            "cluster.routing.allocation.disk.threshold_enabled": false,
        });
        std::fs::write(at("search/opensearch.yml"), settings.to_string()).unwrap();
        std::fs::write(at("search/log4j2.properties"), "rootLogger.level = off").unwrap();
        let mut java = Command::new("java");
        java.args([
            "-Xmx400m",
            "-XX:TieredStopAtLevel=1",
            "-Djava.security.manager=allow",
            "-Dlog4j2.disable.jmx=true",
            "-Dopensearch.distribution.type=tar",
        ]);
        java.args([
            format!("-Dopensearch.path.home={}", home.display()),
            format!("-Dopensearch.path.conf={}", at("search").display()),
        ]);
        java.args([
            "-cp",
            &format!("{}/lib/*", home.display()),
            "org.opensearch.bootstrap.OpenSearch",
        ])
        .current_dir(at("search"));
        if rustix::process::geteuid().is_root() {
            java.uid(65534).gid(65534);
            std::os::unix::fs::chown(at("repository"), Some(65534), Some(65534)).unwrap();
        }
        let opensearch = Server(java.process_group(0).stderr(Stdio::null()).spawn().unwrap());
        let address = || {
            Some(
                std::fs::read_to_string(at("search/http.ports"))
                    .ok()?
                    .lines()
                    .find(|line| line.starts_with("127."))?
                    .to_string(),
            )
        };
        until("OpenSearch listens", || address().is_some());
        let search = format!("http://{}", address()?);
        let stub = repository_root().join("tests/stubs/camunda").canonicalize().unwrap();
        let repository =
            json!({ "type": "fs", "settings": { "location": at("repository") } }).to_string();
        until("it has the repository", || {
            curl(&search, "PUT", "/_snapshot/camunda", &["--json", &repository]).is_some()
        });
        std::os::unix::fs::symlink(&stub, at("bin/restore")).unwrap();
        let (stub, port) = Server::start(Command::new(stub).arg(&search).current_dir(dir.path()));
        Some(Camunda {
            url: format!("http://127.0.0.1:{port}"),
            search,
            dir,
            _servers: [opensearch, stub],
        })
    }

    fn stub(&self, set: Value) -> Value {
        curl(&self.url, "POST", "/stub", &["--json", &set.to_string()]).unwrap()
    }

    /// In the broker and in every application.
    fn start_process(&self, name: &str) {
        std::fs::write(self.dir.path().join("state"), name).unwrap();
        self.export("", "zeebe-record", name);
    }

    fn export(&self, prefix: &str, records: &str, name: &str) {
        let optimize = [
            format!("{prefix}optimize-process-definition_v6"),
            format!("{prefix}optimize-process-instance-{name}_v8"),
        ];
        for index in optimize.into_iter().chain([
            format!("{prefix}operate-list-view-8.3.0_"),
            format!("{records}_{name}_8.8.3_2025-06-03"),
        ]) {
            assert!(
                curl(
                    &self.search,
                    "PUT",
                    &format!("/{index}/_doc/{name}?refresh=true"),
                    &["--json", "{}"]
                )
                .is_some()
            );
        }
    }

    /// The ids of all documents in these indices.
    fn documents(&self, indices: &str) -> Vec<Value> {
        let found = curl(&self.search, "GET", &format!("/{indices}/_search"), &[]).unwrap();
        found["hits"]["hits"].as_array().unwrap().iter().map(|hit| hit["_id"].clone()).collect()
    }

    fn attach(&self, m: &Mainstay, more: &[&str]) -> crate::support::CommandOutput {
        let url = &self.url;
        let dir = self.dir.path().display();
        std::fs::write(self.dir.path().join("password"), "s3cret\n").unwrap();
        let all = format!(
            "cluster attach flows --engine camunda --set url={url}/ --set search_url={url}/search --set repository=camunda \
             --set store_dir={dir}/store --set repository_dir={dir}/repository/ --username backup --password-file {dir}/password"
        );
        m.try_cli(&[&all.split_whitespace().collect::<Vec<_>>(), more].concat())
    }
}

fn backups(m: &Mainstay) -> Vec<Value> {
    m.cli(&["backup", "list", "flows"]).as_array().unwrap().clone()
}

fn refuses_what_would_not_restore(m: &Mainstay, camunda: &Camunda) {
    let optimize = format!("optimize_url={}/optimize", camunda.url);
    assert!(camunda.attach(m, &[]).err.contains("has indices of Optimize"));
    assert!(camunda.attach(m, &["--set", &optimize]).err.contains("touch "));
    ["store", "repository"].iter().for_each(|dir| {
        std::fs::write(camunda.dir.path().join(dir).join("mainstay-may-read"), "").unwrap()
    });
    assert!(
        camunda
            .attach(m, &["--set", &format!("optimize_url={}", m.url)])
            .err
            .contains("Mainstay itself listens")
    );
    assert_eq!(camunda.attach(m, &["--set", &optimize]).json()["status"], "running");
    m.cli(&["schedule", "pause", "flows"]);
    for (fail, why) in [
        ("pause", "a partition has no leader"),
        ("optimize", "Optimize is FAILED: disk full"),
        ("zeebe", "Zeebe is FAILED"),
    ] {
        camunda.stub(json!({ "fail": fail }));
        let refused = m.try_cli(&["backup", "create", "flows"]);
        assert!(refused.err.contains(why), "{}", refused.err);
        assert!(camunda.stub(json!({ "fail": "" }))["paused"] == false, "{}", refused.err);
    }
    camunda.stub(json!({ "fail": "resume" }));
    assert!(m.try_cli(&["backup", "create", "flows"]).err.contains("resuming exporting"));
    assert!(
        m.cli(&["cluster", "show", "flows"])["status_reason"]
            .as_str()
            .unwrap()
            .contains("exporting may still be paused")
    );
    camunda.stub(json!({ "fail": "" }));
    until("exporting goes on without another backup", || {
        camunda.stub(json!({}))["paused"] == false
    });
    assert!(
        backups(m)
            .iter()
            .all(|backup| backup["proof"] == "none" && backup["status"] != "completed")
    );
}

/// Mainstay dies when Camunda has done a step and not yet said so.
fn killed_at(m: &mut Mainstay, camunda: &Camunda, step: &str) {
    camunda.stub(json!({ "hold": step, "holding": false }));
    m.cli(&["backup", "create", "flows", "--no-wait"]);
    until(step, || camunda.stub(json!({}))["holding"] == true);
    assert_eq!(backups(m)[0]["status"], "running", "{step}");
    m.kill();
    assert_eq!(camunda.stub(json!({ "hold": "", "calls": [] }))["paused"], step != "resume");
    m.up();
    until("the backup ends", || backups(m)[0]["status"] != "running");
    let after = camunda.stub(json!({}));
    let backup = backups(m).swap_remove(0);
    // Nothing of the interrupted attempt counts: the completed backup has every step behind it.
    assert_eq!(after["calls"], json!([&["resume"], &STEPS[..]].concat()), "{step}");
    assert_eq!(
        (&after["paused"], &backup["status"], &backup["proof"]),
        (&json!(false), &json!("completed"), &json!("verified")),
        "{backup}"
    );
    assert_eq!(
        std::fs::read_dir(camunda.dir.path().join("store/contents/1")).unwrap().count(),
        1,
        "{step}"
    );
}

#[test]
fn a_backup_of_camunda_is_whole_or_none_and_exporting_goes_on() {
    let Some(camunda) = Camunda::start() else { return };
    let mut m = Mainstay::start();
    let dir = camunda.dir.path();
    camunda.start_process("first");
    refuses_what_would_not_restore(&m, &camunda);
    for (name, region) in [("east", "a"), ("west", "b")] {
        m.cli(&[
            "storage",
            "add",
            name,
            "--kind",
            "local",
            "--path",
            m.dir.join(name).to_str().unwrap(),
            "--region",
            region,
        ]);
    }
    let backup = m.cli(&["backup", "create", "flows", "--dual-region"]);
    assert_eq!(
        (backup["copies"].as_array().unwrap().len(), &backup["engine_version"]),
        (2, &json!("8.8.3"))
    );
    assert!(m.try_cli(&["backup", "create", "flows"]).err.contains("one manual backup an hour"));

    camunda.start_process("second");
    std::fs::remove_file(dir.join("state")).unwrap();
    std::fs::write(dir.join(".curlrc"), "user = backup:s3cret").unwrap();
    follow_steps(&m, &backup, dir, "", "");
    assert_eq!(camunda.documents("*"), ["first"; 4]);
    assert_eq!(std::fs::read_to_string(dir.join("state")).unwrap(), "first");

    m.cli(&["backup", "delete", backup["id"].as_str().unwrap(), "--yes"]);
    camunda.stub(json!({ "calls": [] }));
    // As up to Camunda 8.7.
    let old = [format!("url={}/old", camunda.url), format!("operate_url={}/operate", camunda.url)];
    assert_eq!(camunda.attach(&m, &["--set", &old[0], "--set", &old[1]]).code, 0);
    assert_eq!(
        m.cli(&["backup", "create", "flows"])["contents"],
        "Operate, Optimize, Zeebe, exported records"
    );
    assert_eq!(
        (camunda.stub(json!({}))["calls"].take(), camunda.attach(&m, &[]).code),
        (json!(STEPS), 0)
    );

    m.cli(&["cluster", "backup-policy", "flows", "--manual-limit", "off"]);
    STEPS.iter().for_each(|step| killed_at(&mut m, &camunda, step));
    m.cli(&["cluster", "backup-policy", "flows", "--apply", "--yes"]);
    let kept =
        |status: &str| backups(&m).iter().filter(|backup| backup["status"] == status).count();
    assert_eq!((kept("completed"), kept("failed")), (3, 3));
}

/// Returns the settings with which it was attached.
fn refuses_what_it_cannot_read(m: &Mainstay, camunda: &Camunda, s3_url: &str) -> Vec<String> {
    let key = camunda.dir.path().join("key");
    let mut settings: Vec<String> = vec![];
    let mut refused = |why: &str, then: &[&str]| {
        let output = camunda.attach(m, &settings.iter().map(String::as_str).collect::<Vec<_>>());
        assert!(output.code != 0, "{why}: {}", output.err);
        assert!(output.err.contains(why), "{why}: {}", output.err);
        assert!(!output.err.contains(SECRET_KEY), "{why}: {}", output.err);
        settings.extend(then.iter().flat_map(|setting| ["--set".to_string(), setting.to_string()]));
    };
    camunda.stub(json!({ "tenants": ["default", "risk"] }));
    refused("several physical tenants", &[]);
    camunda.stub(json!({ "tenants": [] }));
    camunda.stub(json!({ "relational": true, "type": "gcs", "prefix": "acme-prod-" }));
    refused("not a relational database", &[]);
    camunda.stub(json!({ "relational": false }));
    camunda.export("acme-prod-", "acme-zeebe", "first");
    refused("acme-", &[&format!("optimize_url={}/optimize", camunda.url)]);
    refused("set it to acme-zeebe_*", &["record_indices=acme-zeebe*"]);
    camunda.export("acme-test-", "acme-zeebe-test", "theirs");
    refused("matches both", &["other_indices=acme-test-*,acme-zeebe-test_*"]);
    refused("of the type gcs", &["repository_dir=s3://camunda/other"]);
    camunda.stub(json!({ "type": "s3", "s3": s3_url }));
    refused(
        "must be s3://camunda/repository",
        &["repository_dir=s3://camunda/repository/", "store_dir=gs://camunda/store"],
    );
    refused("are not supported", &["store_dir=s3://camunda/store"]);
    refused(
        "is required for a store on S3",
        &[&format!("s3_url={}", camunda.url), &format!("s3_key_file={}", key.display())],
    );
    std::fs::write(
        &key,
        format!("[default]\naws_access_key_id = AK\naws_secret_access_key = {SECRET_KEY}\n"),
    )
    .unwrap();
    std::fs::set_permissions(&key, PermissionsExt::from_mode(0o644)).unwrap();
    refused("chmod 600", &[]);
    std::fs::set_permissions(&key, PermissionsExt::from_mode(0o600)).unwrap();
    refused("rejected the access key", &[&format!("s3_url={s3_url}")]);
    settings
}

const SECRET_KEY: &str = "the-secret-access-key";

/// Its indices have prefixes, another installation shares its search server, and Zeebe makes
/// scheduled backups of its own.
#[test]
fn camunda_is_backed_up_from_s3_and_restored_beside_another_installation() {
    if !Command::new("aws").arg("--version").output().is_ok_and(|out| out.status.success()) {
        return mainstay_testkit::missing("the AWS CLI is not installed");
    }
    let Some((moto, camunda)) = Moto::start().and_then(|moto| Some((moto, Camunda::start()?)))
    else {
        return;
    };
    let m = Mainstay::start();
    let dir = camunda.dir.path();
    moto.bucket("camunda", false);
    moto.request("PUT", "camunda/store/");
    let settings = refuses_what_it_cannot_read(&m, &camunda, &format!("http://{}", moto.address));
    let attach = |more: &[&str]| {
        camunda.attach(
            &m,
            &settings.iter().map(String::as_str).chain(more.iter().copied()).collect::<Vec<_>>(),
        )
    };
    assert_eq!(attach(&[]).json()["status"], "running");
    m.cli(&["schedule", "pause", "flows"]);
    std::fs::write(dir.join("state"), "small").unwrap();
    for (set, why) in [
        (json!({ "lose": "manifests/2/" }), "does not have partition 2"),
        (json!({ "lose": "repository/indices/" }), "lacks shards"),
        (json!({ "lose": "^$", "prefix": "absent-" }), "without any index"),
    ] {
        camunda.stub(set);
        let refused = m.try_cli(&["backup", "create", "flows"]);
        assert!(refused.err.contains(why), "{why}: {}", refused.err);
    }
    // More than one request reads.
    let state: String = (0..1_300_000).map(|n| format!("{n}\n")).collect();
    std::fs::write(dir.join("state"), &state).unwrap();
    camunda.stub(json!({ "prefix": "acme-prod-", "scheduled": true }));
    let backup = m.cli(&["backup", "create", "flows"]);
    assert_eq!(
        (&backup["proof"], &backup["contents"]),
        (&json!("verified"), &json!("Operate and Tasklist, Optimize, Zeebe, exported records"))
    );
    assert!(
        attach(&["--set", "store_dir=s3://camunda/elsewhere"])
            .err
            .contains("does not have partition 1")
    );
    let shown = [
        m.cli(&["restore", "steps", backup["id"].as_str().unwrap()]),
        m.cli(&["cluster", "show", "flows"]),
    ]
    .map(|v| v.to_string());
    assert!(shown[0].contains("SPRING_PROFILES_ACTIVE=restore"));
    assert!(!shown.concat().contains(SECRET_KEY));

    // A later backup takes the place of this one in the repository, and Zeebe's store is lost.
    camunda.export("acme-prod-", "acme-zeebe", "second");
    camunda.export("acme-test-", "acme-zeebe-test", "later");
    std::fs::write(dir.join("state"), "second").unwrap();
    camunda.stub(json!({ "lose": format!("/{}/", camunda.stub(json!({}))["highest"]) }));
    m.cli(&["cluster", "backup-policy", "flows", "--manual-limit", "off"]);
    m.cli(&["backup", "create", "flows"]);
    std::fs::remove_file(dir.join("state")).unwrap();
    std::fs::write(dir.join(".curlrc"), "user = backup:s3cret").unwrap();
    moto.request("PUT", "camunda/repository/notes");
    let own = "for name in ${!AWS_@}; do unset $name; done; export AWS_SHARED_CREDENTIALS_FILE=$PWD/key AWS_CONFIG_FILE=/dev/null \
               AWS_EC2_METADATA_DISABLED=true";
    follow_steps(&m, &backup, dir, own, "");
    assert_eq!(camunda.documents("acme-prod-*,acme-zeebe_*"), ["first"; 4]);
    assert_eq!(camunda.documents("acme-test-*,acme-zeebe-test_*").len(), 8);
    assert!(std::fs::read_to_string(dir.join("state")).unwrap() == state);
    assert!(dir.join("repository/notes").exists());
}
