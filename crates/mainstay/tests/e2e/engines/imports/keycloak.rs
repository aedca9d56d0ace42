//! A Keycloak that Mainstay does not manage is imported from its PostgreSQL database.

use crate::{
    engines::keycloak::{Admin, servers, stub},
    support::{
        CommandOutput, Credentials, Mainstay, binary, clients::run_when_unlocked, decode_output,
        lose_data_dir, unpacked_dir,
    },
};
use mainstay_testkit::{reserve_port, saw, until};
use rustix::process::{Pid, Signal, geteuid, kill_process};
use serde_json::Value;
use std::{
    fs::{self, File},
    os::unix::{fs::PermissionsExt, process::CommandExt},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

const PASSWORD: &str = "password-of-the-old-database";
const OLD_ADMIN_PASSWORD: &str = "password-of-the-old-admin";
/// PostgreSQL does not run as root.
const NOBODY: u32 = 65534;

/// A process that is ended with its signal when the test ends.
struct Process(Child, Signal);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.0), self.1);
        let _ = self.0.wait();
    }
}

/// A plain PostgreSQL server, whose database has Keycloak's tables in the schema `sso`.
struct Source {
    _server: Process,
    login: Credentials,
    dir: tempfile::TempDir,
}

/// The program of the oldest PostgreSQL that is installed, whose data every cluster can import.
fn postgres_program(name: &str) -> PathBuf {
    let versions = fs::read_dir("/usr/lib/postgresql").unwrap().flatten();
    let programs = versions.map(|version| version.path().join("bin").join(name));
    programs.filter(|program| program.exists()).min().unwrap()
}

impl Source {
    fn start() -> Source {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o777)).unwrap();
        let command = |name: &str| {
            let mut command = Command::new(postgres_program(name));
            command.current_dir(dir.path()).args(["-D", "data"]).stdin(Stdio::null());
            if geteuid().is_root() {
                command.uid(NOBODY).gid(NOBODY);
            }
            command
        };
        fs::write(dir.path().join("password"), PASSWORD).unwrap();
        fs::set_permissions(dir.path().join("password"), PermissionsExt::from_mode(0o644)).unwrap();
        let flags = "-U old --pwfile=password -A scram-sha-256 -E UTF8 --no-locale --no-sync";
        let created = decode_output(command("initdb").args(flags.split(' ')).output().unwrap());
        assert_eq!(created.code, 0, "{created:?}");
        let port = reserve_port([127, 0, 0, 1]);
        let flags = format!("-h 127.0.0.1 -p {port} -F -c unix_socket_directories=");
        let server = command("postgres")
            .args(flags.split(' '))
            .stderr(File::create(dir.path().join("postgres.log")).unwrap())
            .spawn()
            .map(|child| Process(child, Signal::QUIT))
            .unwrap();
        let login = Credentials {
            user: "old".into(),
            password: PASSWORD.into(),
            database: "postgres".into(),
            host: "127.0.0.1".into(),
            port,
        };
        until("the source's database is created", || login.psql("CREATE DATABASE ids").code == 0);
        let login = Credentials { database: "ids".into(), ..login };
        let source = Source { _server: server, login, dir };
        source.sql("CREATE SCHEMA sso; ALTER ROLE old SET search_path = sso");
        source
    }

    fn sql(&self, statements: &str) -> String {
        let answer = self.login.psql(statements);
        assert_eq!(answer.code, 0, "{statements}: {answer:?}");
        answer.out.trim().into()
    }

    /// Runs Keycloak until it has the realm `shop`, and returns the key of that realm.
    fn fill(&self, java: &Path, home: &Path) -> Value {
        let dir = self.dir.path().display();
        let home = home.display();
        let port = reserve_port([127, 0, 0, 1]);
        let settings = format!(
            "db-url=jdbc:postgresql://127.0.0.1:{}/ids db-username=old db-password={PASSWORD} \
             db-schema=sso bootstrap-admin-username=admin \
             bootstrap-admin-password={OLD_ADMIN_PASSWORD} http-enabled=true http-host=127.0.0.1 \
             http-port={port} http-management-host=127.0.0.1 http-management-port={} \
             hostname-strict=false cache=local",
            self.login.port,
            reserve_port([127, 0, 0, 1])
        );
        fs::write(self.dir.path().join("keycloak.conf"), settings.replace(' ', "\n")).unwrap();
        // `kc.sh` would write to the installation, which other tests share.
        let arguments = format!(
            "-Xmx512m -XX:TieredStopAtLevel=1 -Dfile.encoding=UTF-8 \
             --add-opens=java.base/java.util=ALL-UNNAMED \
             --add-opens=java.base/java.util.concurrent=ALL-UNNAMED \
             --add-opens=java.base/java.security=ALL-UNNAMED \
             --add-opens=java.base/java.lang=ALL-UNNAMED \
             -Djava.util.logging.manager=org.jboss.logmanager.LogManager \
             -Djava.util.concurrent.ForkJoinPool.common.threadFactory=io.quarkus.bootstrap.forkjoin.QuarkusForkJoinWorkerThreadFactory \
             -Dquarkus.transaction-manager.enable-recovery=false \
             -Dquarkus.transaction-manager.object-store.directory={dir} -Djava.io.tmpdir={dir} \
             -Dkc.io.tmpdir={dir} -Dkc.home.dir={home} -Djboss.server.config.dir={home}/conf \
             -cp {home}/lib/quarkus-run.jar io.quarkus.bootstrap.runner.QuarkusEntryPoint \
             --config-file={dir}/keycloak.conf start --optimized"
        );
        let log = self.dir.path().join("keycloak.log");
        let output = File::create(&log).unwrap();
        let mut server = Command::new(java)
            .args(arguments.split(' '))
            .current_dir(self.dir.path())
            .stdin(Stdio::null())
            .stdout(output.try_clone().unwrap())
            .stderr(output)
            .spawn()
            .map(|child| Process(child, Signal::KILL))
            .unwrap();
        let admin = Admin {
            url: format!("http://127.0.0.1:{port}"),
            login: Credentials {
                user: "admin".into(),
                password: OLD_ADMIN_PASSWORD.into(),
                port,
                ..self.login.clone()
            },
        };
        until("the old Keycloak answers", || {
            let log = saw(fs::read_to_string(&log).unwrap());
            assert_eq!(server.0.try_wait().unwrap(), None, "{log}");
            admin.token("master", "admin", OLD_ADMIN_PASSWORD).is_some()
        });
        admin.add_realm("shop");
        assert!(admin.lets_ann_in("shop"));
        self.sql(
            "INSERT INTO jgroups_ping (address, cluster_name, ip) VALUES ('old', 'ISPN', '127.0.0.1:1')",
        );
        admin.keys("shop")
    }

    /// Runs `migration` with these arguments against the source.
    fn migration(&self, m: &Mainstay, args: &[&str], port: u16, password: &str) -> CommandOutput {
        let file = m.dir.join("source-password");
        fs::write(&file, password).unwrap();
        let from = format!("postgresql://old@127.0.0.1:{port}/ids");
        let file = file.to_str().unwrap();
        let access = ["--from", &from, "--password-file", file, "--tls", "off", "--trust-source"];
        m.try_cli(&[&["migration"][..], args, &access].concat())
    }

    fn check(&self, m: &Mainstay) -> CommandOutput {
        self.migration(m, &["check", "login"], self.login.port, PASSWORD)
    }
}

/// The names of the checks with this result.
fn checks(plan: &CommandOutput, result: &str) -> Vec<String> {
    let plan = plan.json();
    let found = plan["checks"].as_array().unwrap().iter().filter(|c| c["result"] == result);
    found.map(|check| check["name"].as_str().unwrap().to_string()).collect()
}

fn refuses_bad_sources(m: &Mainstay, source: &Source) {
    let check = ["check", "login"];
    let wrong = source.migration(m, &check, source.login.port, "wrong");
    assert_eq!(checks(&wrong, "stop"), ["login"], "{wrong:?}");
    assert!(wrong.out.contains("password authentication failed"), "{wrong:?}");
    let away = source.migration(m, &check, reserve_port([127, 0, 0, 1]), PASSWORD);
    assert_eq!(checks(&away, "stop"), ["login"], "{away:?}");
    assert!(away.out.contains("cannot be reached"), "{away:?}");
    source.sql("UPDATE migration_model SET version = '9' || version");
    let newer = source.check(m);
    assert_eq!(checks(&newer, "stop"), ["keycloak version"], "{newer:?}");
    source.sql("UPDATE migration_model SET version = substr(version, 2)");
}

fn a_failed_import_leaves_a_working_keycloak(m: &Mainstay) {
    let dump = m.dir.join("other.sql");
    fs::write(&dump, "CREATE TABLE orders (id int);\n").unwrap();
    let failed =
        m.try_cli(&["migration", "start", "login", "--file", dump.to_str().unwrap(), "--yes"]);
    assert_eq!(failed.code, 1, "{failed:?}");
    assert!(format!("{failed:?}").contains("no tables of Keycloak"), "{failed:?}");
    Admin::for_cluster(m, "login").bearer();
}

/// Mainstay is killed before the comparison, and again when the server has changed the copy.
fn imports_in_spite_of_kills(m: &mut Mainstay, source: &Source, pauses: &Path) {
    let plan = source.check(m);
    assert_eq!(plan.code, 0, "{plan:?}");
    assert!(checks(&plan, "warning").contains(&"administrator".to_string()), "{plan:?}");
    let points = [("migrate.compare", 0), ("migrate.compare.done", 1)];
    for (point, _) in points {
        fs::write(pauses.join(point), "").unwrap();
    }
    let start = ["start", "login", "--yes", "--no-wait"];
    let begun = source.migration(m, &start, source.login.port, PASSWORD);
    assert_eq!(begun.code, 0, "{begun:?}");
    let show = ["migration", "show", "login"];
    for (point, running) in points {
        until(point, || {
            let shown = m.cli(&show);
            assert!(shown["finished_at"].is_null(), "{shown}");
            fs::remove_file(pauses.join("paused")).is_ok()
        });
        assert_eq!(servers(m).len(), running, "at {point}");
        m.kill();
        m.up();
    }
    let ended = until("the migration ends", || {
        Some(m.cli(&show)).filter(|shown| shown["finished_at"].is_string())
    });
    assert_eq!(ended["status"], "succeeded", "{ended}");
    assert!(ended["output"]["notes"].to_string().contains("second factors"), "{ended}");
    assert!(!m.log().contains(PASSWORD), "the source's password is in the log");
    assert_eq!(source.sql("SELECT count(*) FROM user_entity"), "2");
    assert_eq!(source.sql("SELECT count(*) FROM jgroups_ping"), "1");
    assert_eq!(source.sql("SHOW default_transaction_read_only"), "on");
}

/// Signs in with requests-oauthlib, and renews the token.
fn signs_in_with_a_library(m: &Mainstay) {
    const CLIENT: &str = "
import sys
from oauthlib.oauth2 import LegacyApplicationClient
from requests_oauthlib import OAuth2Session
realm = sys.argv[1] + '/realms/shop/protocol/openid-connect/'
session = OAuth2Session(client=LegacyApplicationClient('admin-cli'))
session.trust_env = False
session.fetch_token(realm + 'token', username='ann', password=sys.argv[2], include_client_id=True)
print(session.refresh_token(realm + 'token', client_id='admin-cli')['token_type'])
";
    let mut client = Command::new("/usr/bin/python3");
    client.env("OAUTHLIB_INSECURE_TRANSPORT", "1").env("OAUTHLIB_RELAX_TOKEN_SCOPE", "1");
    client.args(["-c", CLIENT, &Admin::for_cluster(m, "login").url, "hers"]);
    let signed_in = decode_output(client.output().unwrap());
    assert_eq!(signed_in.out.trim(), "Bearer", "{signed_in:?}");
}

fn has_the_old_realm(m: &Mainstay, cluster: &str, key: &Value) {
    let admin = Admin::for_cluster(m, cluster);
    until("ann logs in with her old password", || admin.lets_ann_in("shop"));
    assert_eq!(&admin.keys("shop"), key);
    assert_eq!(admin.token("master", "admin", OLD_ADMIN_PASSWORD), None);
    admin.bearer();
}

fn recovers_after_the_loss_of_the_machine(m: &mut Mainstay, engines: &str) {
    let cloud = m.dir.join("cloud");
    let cloud = cloud.to_str().unwrap();
    let kit = m.dir.join("control-plane.kit");
    m.cli(&["storage", "add", "cloud", "--kind", "local", "--offsite", "yes", "--path", cloud]);
    m.cli(&["backup", "control-plane", "--save-kit", kit.to_str().unwrap()]);
    run_when_unlocked(m, &["backup", "create", "login", "--storage", "cloud"]);
    m.cli(&["backup", "control-plane", "--now"]);
    lose_data_dir(m);
    let mut recover = Command::new(binary());
    recover.args(["recover", "--all", "--yes", "--engine-dir", engines, "--key"]).arg(kit);
    let back = decode_output(
        recover.arg("--data-dir").arg(m.data()).stdin(Stdio::null()).output().unwrap(),
    );
    assert_eq!(back.code, 0, "{back:?}");
    m.up();
}

/// `java` and `home` run the old Keycloak. The cluster gets the newest version in `engines`.
fn imports_and_recovers(engines: &Path, java: &Path, home: &Path) -> Mainstay {
    let source = Source::start();
    let key = source.fill(java, home);
    assert!(key.is_string(), "{key}");
    let pauses = tempfile::tempdir().unwrap();
    let engines = engines.to_str().unwrap();
    let flags = ["--engine-dir", engines, "--pause-dir", pauses.path().to_str().unwrap()];
    let mut m = Mainstay::start_with(&flags);
    m.cli(&["cluster", "create", "login", "--engine", "keycloak"]);
    let no_servers =
        ["--query", "SELECT count(*) FROM public.jgroups_ping", "--expect", "equals 0"];
    refuses_bad_sources(&m, &source);
    a_failed_import_leaves_a_working_keycloak(&m);
    imports_in_spite_of_kills(&mut m, &source, pauses.path());
    has_the_old_realm(&m, "login", &key);
    let again = source.check(&m);
    assert_eq!(checks(&again, "stop"), ["target"], "{again:?}");
    m.cli(&[&["cluster", "assertions", "login", "--add", "servers"][..], &no_servers].concat());
    let backup = m.cli(&["backup", "create", "login"])["id"].take();
    let tested = m.cli(&["backup", "test", backup.as_str().unwrap()]);
    assert_eq!(tested["drill"]["ok"], true, "{tested}");
    recovers_after_the_loss_of_the_machine(&mut m, engines);
    has_the_old_realm(&m, "login", &key);
    m
}

#[test]
fn a_stub_of_an_older_version_is_imported_and_recovered() {
    let stub = stub();
    let dir = stub.path();
    imports_and_recovers(dir, &dir.join("usr/bin/java"), &dir.join("opt/keycloak-26.0.1"));
}

#[test]
fn a_stub_is_imported_from_a_dump() {
    let stub = stub();
    let dir = stub.path();
    let source = Source::start();
    let key = source.fill(&dir.join("usr/bin/java"), &dir.join("opt/keycloak-26.0.2"));
    let m = Mainstay::start_with(&["--engine-dir", dir.to_str().unwrap()]);
    let dump = m.dir.join("keycloak.dump");
    let url = format!("postgresql://old@127.0.0.1:{}/ids", source.login.port);
    let mut pg_dump = Command::new(postgres_program("pg_dump"));
    pg_dump.env("PGPASSWORD", PASSWORD).args(["-Fc", "-d", &url, "-f"]).arg(&dump);
    let dumped = decode_output(pg_dump.output().unwrap());
    assert_eq!(dumped.code, 0, "{dumped:?}");
    m.cli(&["cluster", "create", "login", "--engine", "keycloak", "--replicas", "1"]);
    m.cli(&["migration", "start", "login", "--file", dump.to_str().unwrap(), "--yes"]);
    has_the_old_realm(&m, "login", &key);
    run_when_unlocked(&m, &["node", "promote", "login", "login-2", "--yes"]);
    has_the_old_realm(&m, "login", &key);
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn the_server_is_imported_and_recovered() {
    let Some(dir) = unpacked_dir("keycloak") else { return };
    let homes = fs::read_dir(dir.join("opt")).unwrap().flatten().map(|home| home.path());
    let m = imports_and_recovers(&dir, Path::new("java"), &homes.min().unwrap());
    signs_in_with_a_library(&m);
}
