//! The walk that ends in the loss of the machine, with the real program, real engines and MinIO.

use super::time;
use crate::{
    faults::walk::client::{Client, Engine},
    support::{
        CommandOutput, Credentials, Mainstay, binary, decode_output, minio::Minio, unpacked_dir,
    },
};
use mainstay_testkit::{
    machine_loss::{
        Administration, Attempt, Change, Content, Failure, Installation, Login, Report,
        SECOND_PROJECT, Status, Target, Walk,
    },
    next_seed, until,
};
use serde_json::Value;
use std::{
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

/// Mainstay backs itself up as in production. Without restore tests, a suspicious backup stays so.
const FLAGS: [&str; 4] = [
    "--no-default-protection",
    "--disable-task=schedule,drill,scrub,refresh",
    "--task-period=archive_wal=3s",
    "--backup-priority=normal",
];

#[test]
fn postgres() {
    walk(Engine::Postgres, "postgresql17");
}

#[test]
fn mariadb() {
    walk(Engine::Mariadb, "mariadb");
}

#[test]
fn valkey() {
    walk(Engine::Valkey, "valkey");
}

fn walk(engine: Engine, unpacked: &str) {
    let Some(dir) = unpacked_dir(unpacked) else { return };
    let Some(minio) = Minio::start() else { return };
    let engine_dir = format!("--engine-dir={}", dir.display());
    let mut m = Mainstay::start();
    m.kill();
    m.flags = FLAGS.into_iter().map(String::from).chain([engine_dir.clone()]).collect();
    m.up();
    let mut site = Site { m, minio, engine, engine_dir, bucket: 0, buckets: 0, kits: 0 };
    site.bucket = site.add_bucket("default");
    Walk::start(&mut site, next_seed()).run(&[6, 2]);
}

struct Site {
    m: Mainstay,
    minio: Minio,
    engine: Engine,
    engine_dir: String,
    /// The number of the bucket that the project `default` uses.
    bucket: u32,
    buckets: u32,
    kits: usize,
}

impl Site {
    /// A command that is refused for a conflict is repeated when no operation runs any more.
    fn run(&self, project: &str, line: &str) -> Result<Value, Failure> {
        let words: Vec<&str> = line.split(' ').chain(["--project", project, "--yes"]).collect();
        let mut outcome = self.m.try_cli(&words);
        if outcome.code == 4 {
            until("no operation runs", || {
                let operations = self.m.cli(&["operation", "list", "--project", project]);
                items(&operations).iter().all(|operation| operation["status"] != "running")
            });
            outcome = self.m.try_cli(&words);
        }
        match outcome.code {
            0 => Ok(serde_json::from_str(&outcome.out).unwrap_or_default()),
            2..=4 => Err(Failure::Refused(format!("{outcome:?}"))),
            _ => Err(Failure::Failed(format!("{outcome:?}"))),
        }
    }

    /// Each bucket is a prefix in MinIO. Returns its number.
    fn add_bucket(&mut self, project: &str) -> u32 {
        self.buckets += 1;
        let name = format!("bucket{}", self.buckets);
        let flags = self.minio.flags().join(" ").replace("prefix shop", &format!("prefix {name}"));
        self.run(project, &format!("storage add {name} {flags}")).unwrap();
        self.buckets
    }

    fn move_bucket(&mut self) -> Result<Value, Failure> {
        let old = self.bucket;
        self.bucket = self.add_bucket("default");
        let new = format!("bucket{}", self.bucket);
        self.run("default", &format!("storage use {new}"))?;
        for cluster in items(&self.m.cli(&["cluster", "list"])) {
            self.run(
                "default",
                &format!("cluster storages {} local {new}", text(&cluster["name"])),
            )?;
        }
        self.run("default", &format!("storage retire bucket{old}"))
    }

    fn kit(&self, number: usize) -> PathBuf {
        self.m.dir.join(format!("{number}.kit"))
    }

    fn save_kit_with(&self, flags: &str) -> Result<Value, Failure> {
        let file = self.kit(self.kits);
        self.run("default", &format!("backup control-plane --save-kit {}{flags}", file.display()))
    }

    fn client(&self, cluster: &Target) -> Client {
        let shown = self.run(cluster.project, &format!("cluster credentials {}", cluster.name));
        let shown = shown.unwrap();
        let login = Credentials {
            user: text(&shown["user"]),
            password: text(&shown["password"]),
            database: text(&shown["database"]),
            host: text(&shown["host"]),
            port: shown["port"].as_u64().unwrap() as u16,
        };
        Client { engine: self.engine, login }
    }

    fn recover_with(&self, attempt: &Attempt, flag: &str, dir: PathBuf) -> Report {
        let mut command = Command::new(binary());
        command.args(["recover", "--all", "--output", "json", flag, &self.engine_dir]);
        command.arg("--key").arg(self.kit(attempt.kit)).arg("--data-dir").arg(dir);
        command.args(attempt.until.map(|until| format!("--until={}", until.format_for_flag())));
        command.args(attempt.keeps_groups.then_some("--groups=together"));
        command
            .args(attempt.allow_data_loss.iter().map(|name| format!("--allow-data-loss={name}")));
        report(&decode_output(command.stdin(Stdio::null()).output().unwrap()))
    }

    fn power_off(&mut self) {
        if self.m.is_up() {
            self.m.kill();
        }
        self.m.end_processes();
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().into()
}

fn report(outcome: &CommandOutput) -> Report {
    let shown: Value = serde_json::from_str(&outcome.out).unwrap_or_default();
    let mut report = Report { is_success: outcome.code == 0, ..Report::default() };
    for cluster in items(&shown["clusters"]) {
        let name = text(&cluster["cluster"]);
        if cluster["result"] == "failed" {
            report.failed.insert(name, text(&cluster["reason"]));
        } else if let Some(at) = time(&cluster["data_as_of"]) {
            report.restored.insert(name, at);
        }
    }
    report.error = (!report.is_success && report.failed.is_empty()).then(|| format!("{outcome:?}"));
    report
}

impl Installation for Site {
    fn supports_pitr(&self) -> bool {
        self.engine != Engine::Valkey
    }

    fn change(&mut self, cluster: &Target, change: &Change) -> Result<String, Failure> {
        let Target { project, name } = cluster;
        if self.engine != Engine::Postgres {
            // Their backups know the time of their data only to the second.
            std::thread::sleep(Duration::from_secs(1));
        }
        let line = match change {
            Change::Create { has_pitr } => {
                let version = if self.engine == Engine::Postgres { "@15" } else { "" };
                let pitr = if *has_pitr { " --pitr" } else { "" };
                format!("cluster create {name} --engine {}{version}{pitr}", self.engine.name())
            }
            Change::BackUp => format!("backup create {name}"),
            Change::Restore { backup } => format!("restore run {backup} --to {name}"),
            Change::UndoRestore { restore } => format!("restore undo {restore}"),
            Change::Upgrade if self.engine != Engine::Postgres => {
                return Err(Failure::Refused("the tests have one version of this engine".into()));
            }
            Change::Upgrade => format!("cluster upgrade {name} --to 17"),
            Change::UndoUpgrade => format!("cluster upgrade {name} --undo"),
            Change::Stop => format!("cluster stop {name}"),
            Change::Start => format!("cluster start {name}"),
            Change::Delete => format!("cluster delete {name}"),
            Change::RotatePassword => format!("cluster rotate {name}"),
            Change::CreateUser { name: user } => {
                format!("db-user create {name} {user} --access read-only")
            }
            Change::BackUpGroup { other } => {
                self.run(project, &format!("group create both {name} {other}"))?;
                "group backup both".into()
            }
        };
        let output = self.run(project, &line)?;
        if matches!(change, Change::Create { .. }) {
            self.client(cluster).create_table();
        }
        Ok(text(&output["id"]))
    }

    fn administer(&mut self, task: Administration) -> Result<(), Failure> {
        match task {
            Administration::CreateProject => {
                self.run("default", &format!("project create {SECOND_PROJECT}"))?;
                self.add_bucket(SECOND_PROJECT);
                Ok(())
            }
            Administration::RotateKitKey => self.save_kit_with(" --rotate-key").map(drop),
            Administration::Rekey => {
                self.run("default", &format!("storage rekey bucket{}", self.bucket)).map(drop)
            }
            Administration::MoveBucket => self.move_bucket().map(drop),
        }
    }

    fn save_kit(&mut self) {
        // The rotation of the key has saved one.
        if !self.kit(self.kits).exists() {
            self.save_kit_with("").unwrap();
        }
        self.kits += 1;
    }

    fn set_storages_down(&mut self, is_down: bool) {
        if is_down { self.minio.stop() } else { self.minio.resume() }
    }

    fn wait(&mut self) {
        std::thread::sleep(Duration::from_secs(3));
    }

    fn write(&mut self, cluster: &Target, row: u64) {
        self.client(cluster).insert(row);
    }

    fn content(&mut self, cluster: &Target) -> Content {
        let client = self.client(cluster);
        let settings = until("the cluster answers", || client.settings());
        let names = ["server_version", "valkey-version", "version"];
        let version = names.iter().find_map(|name| settings.get(*name)).unwrap().clone();
        let rows = client.rows().unwrap_or_else(|_| {
            // The first backup of a cluster with PITR is older than the table.
            client.create_table();
            client.rows().unwrap()
        });
        Content { rows: rows.into_iter().collect(), version }
    }

    fn login(&mut self, cluster: &Target, user: Option<&str>) -> Login {
        let line = match user {
            Some(user) => format!("db-user credentials {} {user}", cluster.name),
            None => format!("cluster credentials {}", cluster.name),
        };
        let shown = self.run(cluster.project, &line).unwrap();
        Login { user: text(&shown["user"]), password: text(&shown["password"]) }
    }

    fn accepts(&mut self, cluster: &Target, login: &Login) -> bool {
        let mut client = self.client(cluster);
        client.login.user.clone_from(&login.user);
        client.login.password.clone_from(&login.password);
        client.try_read().is_ok()
    }

    fn status(&mut self) -> Vec<Status> {
        let mut all = vec![];
        for project in items(&self.m.cli(&["project", "list"])) {
            let clusters = self.m.cli(&["cluster", "list", "--project", &text(&project["name"])]);
            all.extend(items(&clusters).iter().map(|cluster| Status {
                name: text(&cluster["name"]),
                is_stopped: cluster["status"] == "stopped",
                promise: time(&cluster["offsite"]["to"]),
            }));
        }
        all
    }

    fn rehearse(&mut self, attempt: &Attempt) -> Report {
        self.recover_with(attempt, "--rehearse", self.m.dir.join("elsewhere"))
    }

    fn destroy_machine(&mut self) {
        self.power_off();
        if self.m.data().exists() {
            std::fs::remove_dir_all(self.m.data()).unwrap();
        }
    }

    fn recover(&mut self, attempt: &Attempt) -> Report {
        self.recover_with(attempt, "--yes", self.m.data())
    }

    fn start(&mut self) {
        self.m.up();
    }

    fn set_machine_aside(&mut self) {
        self.power_off();
        std::fs::rename(self.m.data(), self.m.dir.join("aside")).unwrap();
    }

    fn take_machine_back(&mut self) {
        std::fs::rename(self.m.dir.join("aside"), self.m.data()).unwrap();
        self.m.spawn();
        until("it leads", || {
            // It is refused while Mainstay starts, and if that was not replaced.
            self.m.try_cli(&["host", "take-over", "--yes"]);
            self.m.is_ready()
        });
    }
}
