//! Keycloak with its PostgreSQL, through its own admin API. `make soak` runs the real server, and
//! `make test` a stub of it.

use crate::{
    hosts::voting::{fleet_with, survives_host_loss},
    support::{
        Credentials, Mainstay,
        clients::{
            curl, kill_node, node_id, restore, run_when_unlocked, start_with_engine,
            stub_engine_dir, wait_until_running,
        },
        fleet::{Fleet, placement},
    },
};
use mainstay_testkit::until;
use serde_json::{Value, json};
use std::process::Command;

/// A client of Keycloak's admin API.
pub(super) struct Admin {
    pub(super) url: String,
    pub(super) login: Credentials,
}

impl Admin {
    pub(super) fn for_cluster(m: &Mainstay, cluster: &str) -> Admin {
        let login = m.credentials(cluster);
        Admin { url: format!("http://{}:{}", login.host, login.port), login }
    }

    pub(super) fn token(&self, realm: &str, user: &str, password: &str) -> Option<String> {
        let form =
            format!("grant_type=password&client_id=admin-cli&username={user}&password={password}");
        Some(
            curl(
                &self.url,
                "POST",
                &format!("/realms/{realm}/protocol/openid-connect/token"),
                &["-d", &form],
            )?["access_token"]
                .as_str()?
                .into(),
        )
    }

    pub(super) fn bearer(&self) -> String {
        format!(
            "Authorization: Bearer {}",
            self.token("master", &self.login.user, &self.login.password)
                .expect("the administrator logs in")
        )
    }

    fn change(&self, method: &str, path: &str, body: &str) {
        let mut client = Command::new("curl");
        client.args([
            "-sS",
            "--fail",
            "--noproxy",
            "*",
            "-X",
            method,
            "-H",
            &self.bearer(),
            "--json",
            body,
        ]);
        assert!(
            client.arg(format!("{}/admin/realms{path}", self.url)).status().unwrap().success(),
            "{method} {path}"
        );
    }

    /// Creates a realm with the user `ann`.
    pub(super) fn add_realm(&self, realm: &str) {
        let ann = r#"{"username":"ann","enabled":true,"email":"a@example.com","firstName":"Ä","lastName":"N","credentials":[{"type":"password","value":"hers"}]}"#;
        self.change(
            "POST",
            "",
            &format!(r#"{{"realm":"{realm}","enabled":true,"users":[{ann}]}}"#),
        );
    }

    /// Gives the administrator a one-time password that nobody has, and a required action.
    fn lock_out(&self) {
        let path = "/admin/realms/master/users?username=admin&exact=true";
        let mut user = curl(&self.url, "GET", path, &["-H", &self.bearer()]).unwrap()[0].take();
        user["credentials"] = json!([{
            "type": "otp",
            "secretData": r#"{"value":"aaaaaaaaaaaaaaaaaaaa"}"#,
            "credentialData": r#"{"subType":"totp","digits":6,"counter":0,"period":30,"algorithm":"HmacSHA1"}"#,
        }]);
        user["requiredActions"] = json!(["UPDATE_PASSWORD"]);
        let path = format!("/master/users/{}", user["id"].as_str().unwrap());
        self.change("PUT", &path, &user.to_string());
    }

    pub(super) fn lets_ann_in(&self, realm: &str) -> bool {
        self.token(realm, "ann", "hers").is_some()
    }

    fn issuer(&self) -> Value {
        let path = "/realms/master/.well-known/openid-configuration";
        curl(&self.url, "GET", path, &[]).unwrap()["issuer"].take()
    }

    pub(super) fn keys(&self, realm: &str) -> Value {
        curl(&self.url, "GET", &format!("/realms/{realm}"), &[]).unwrap()["public_key"].take()
    }
}

pub(super) fn servers(m: &Mainstay) -> Vec<i32> {
    m.processes()
        .into_iter()
        .filter(|(_, line)| line.contains("QuarkusEntryPoint"))
        .map(|(pid, _)| pid)
        .collect()
}

/// An engine directory with the stub as the versions 26.0.1 and 26.0.2.
pub(super) fn stub() -> tempfile::TempDir {
    let dir = stub_engine_dir("keycloak", &[("java", "keycloak".into())]);
    for version in ["26.0.1", "26.0.2"] {
        let jars = dir.path().join(format!("opt/keycloak-{version}/lib/lib/main"));
        std::fs::create_dir_all(&jars).unwrap();
        std::fs::write(jars.join(format!("org.keycloak.keycloak-server-spi-{version}.jar")), "")
            .unwrap();
    }
    dir
}

#[test]
fn a_stub_is_upgraded_and_its_old_data_keeps_the_old_version() {
    let stub = stub();
    let m = Mainstay::start_with(&["--engine-dir", stub.path().to_str().unwrap()]);
    let is_at = |cluster, version| {
        m.cli(&["cluster", "show", cluster])["version"].as_str().unwrap().starts_with(version)
    };
    m.cli(&["cluster", "create", "login", "--engine", "keycloak", "--version", "26.0.1"]);
    let admin = Admin::for_cluster(&m, "login");
    let backup = restores_a_deleted_realm(&m, &admin);
    run_when_unlocked(&m, &["cluster", "upgrade", "login", "--to", "26.0.2", "--yes"]);
    assert!(admin.lets_ann_in("shop"));
    assert!(is_at("login", "26.0.2"));
    let refused = m.try_cli(&["restore", "plan", backup["id"].as_str().unwrap(), "--to", "login"]);
    assert!(refused.code != 0, "{}", refused.err);
    assert!(refused.err.contains("26.0.1"), "{}", refused.err);
    restore(&m, &backup, "--new", "copy");
    assert!(Admin::for_cluster(&m, "copy").lets_ann_in("shop"));
    assert!(is_at("copy", "26.0.1"));
    run_when_unlocked(&m, &["cluster", "upgrade", "login", "--undo", "--yes"]);
    assert!(admin.lets_ann_in("shop"));
    assert!(is_at("login", "26.0.1"));
}

#[test]
fn a_stub_follows_the_primary_and_the_password() {
    let stub = stub();
    follows_the_primary_and_the_password(Mainstay::start_with(&[
        "--engine-dir",
        stub.path().to_str().unwrap(),
    ]));
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn the_server_has_a_deleted_realm_back_with_its_users_and_keys() {
    let Some(m) = start_with_engine("keycloak") else { return };
    m.cli(&["cluster", "create", "login", "--engine", "keycloak"]);
    restores_a_deleted_realm(&m, &Admin::for_cluster(&m, "login"));
    run_when_unlocked(&m, &["cluster", "delete", "login", "--yes"]);
    assert_eq!(m.node_and_tmp_entries(), Vec::<String>::new());
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn the_server_follows_the_primary_and_the_password() {
    let Some(m) = start_with_engine("keycloak") else { return };
    follows_the_primary_and_the_password(m);
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn the_server_keeps_its_realms_on_three_hosts() {
    let Some(mut fleet) = fleet_with(&["keycloak", "etcd"]) else { return };
    let Fleet { m, b, c, .. } = &mut fleet;
    let is_whole = |m: &Mainstay| {
        (
            wait_until_running(m, "login", 3),
            until("it would survive", || survives_host_loss(m, "login")),
        )
    };
    m.cli(&[
        "cluster",
        "create",
        "login",
        "--engine",
        "keycloak",
        "--replicas",
        "2",
        "--hosts",
        "b,c,c",
    ]);
    run_when_unlocked(m, &["node", "move", "login", "login-3", "--host", "a", "--yes"]);
    is_whole(m);
    let admin = Admin::for_cluster(m, "login");
    admin.add_realm("first");
    let lost = std::time::Instant::now();
    b.set_link_up(false);
    b.cut_power();
    until("a replica takes over", || !placement(m, "login").contains("@b*"));
    until("users log in", || admin.lets_ann_in("first"));
    eprintln!("users log in {:.0?} after the host was lost", lost.elapsed());
    b.set_link_up(true);
    b.start(m);
    is_whole(m);

    if !placement(m, "login").contains("@c*") {
        run_when_unlocked(m, &["node", "promote", "login", "login-2", "--yes"]);
        is_whole(m);
    }
    admin.add_realm("second");
    c.set_link_up(false);
    until("a replica takes over", || !placement(m, "login").contains("@c*"));
    until("users log in", || admin.lets_ann_in("second"));
    c.set_link_up(true);
    is_whole(m);

    admin.add_realm("third");
    [&mut *b, &mut *c].into_iter().for_each(|host| host.cut_power());
    m.cut_power();
    m.up();
    [&mut *b, &mut *c].into_iter().for_each(|host| host.start(m));
    is_whole(m);
    until("users log in after a power cut", || {
        ["first", "second", "third"].iter().all(|realm| admin.lets_ann_in(realm))
    });
    restores_a_deleted_realm(m, &admin);
}

/// Returns the backup.
fn restores_a_deleted_realm(m: &Mainstay, admin: &Admin) -> Value {
    admin.add_realm("shop");
    let keys = admin.keys("shop");
    let backup = m.cli(&["backup", "create", "login"]);
    admin.change("DELETE", "/shop", "");
    assert!(!admin.lets_ann_in("shop"));
    restore(m, &backup, "--to", "login");
    assert!(admin.lets_ann_in("shop"));
    assert!(admin.keys("shop") == keys);
    backup
}

fn follows_the_primary_and_the_password(mut m: Mainstay) {
    m.cli(&[
        "cluster",
        "create",
        "login",
        "--engine",
        "keycloak",
        "--replicas",
        "1",
        "--pitr",
        "--set",
        "hostname=https://login.example.com",
    ]);
    let admin = Admin::for_cluster(&m, "login");
    assert_eq!(admin.issuer(), "https://login.example.com/realms/master");
    admin.add_realm("shop");
    run_when_unlocked(&m, &["node", "promote", "login", "login-2", "--yes"]);
    assert!(admin.lets_ann_in("shop"));
    assert!(servers(&m).len() == 1);

    m.cli(&[
        "cluster",
        "assertions",
        "login",
        "--add",
        "ann",
        "--query",
        "SELECT count(*) FROM user_entity",
        "--expect",
        "equals 2",
    ]);
    let backup = m.cli(&["backup", "create", "login"]);
    assert_eq!(m.cli(&["backup", "test", backup["id"].as_str().unwrap()])["drill"]["ok"], true);
    admin.add_realm("later");
    let moment = jiff::Timestamp::now();
    admin.change("DELETE", "/shop", "");
    let restored = || {
        m.try_cli(&[
            "restore",
            "run",
            "--until",
            &moment.to_string(),
            "--from-cluster",
            "login",
            "--new",
            "copy",
            "--yes",
        ])
        .code
            == 0
    };
    until("the archive has that moment", restored);
    let copy = Admin::for_cluster(&m, "copy");
    assert!(copy.lets_ann_in("shop"));
    assert!(copy.lets_ann_in("later"));
    assert!(copy.token("master", "admin", &admin.login.password).is_none());
    copy.bearer();
    let issuer = copy.issuer().to_string();
    assert!(!issuer.contains("login.example.com"), "{issuer}");
    run_when_unlocked(&m, &["cluster", "delete", "copy", "--skip-final-backup", "--yes"]);

    admin.lock_out();
    assert!(admin.token("master", "admin", &admin.login.password).is_none());
    let status = || m.cli(&["cluster", "show", "login"]).to_string();
    until("the status names the refusal", || status().contains("a required action"));
    run_when_unlocked(&m, &["cluster", "rotate", "login"]);
    until("the warning ends", || !status().contains("refuses the cluster's login"));
    assert!(admin.token("master", "admin", &admin.login.password).is_none());
    Admin::for_cluster(&m, "login").bearer();

    // The primary loses its disk, and the replica takes over by itself.
    let primary = node_id(&m, "login", "login-2");
    std::fs::remove_file(m.data().join("nodes").join(&primary).join("data/PG_VERSION")).unwrap();
    kill_node(&m, &primary);
    until("users log in", || admin.lets_ann_in("later"));
    until("the node is rebuilt", || m.try_cli(&["cluster", "resync", "login", "--yes"]).code == 0);
    wait_until_running(&m, "login", 2);
    assert_eq!(servers(&m).len(), 1);

    m.cut_power();
    m.up();
    until("users log in after a power cut", || admin.lets_ann_in("later"));
}
