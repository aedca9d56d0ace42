//! One demanding schema goes down every path that moves data. A test fails for a difference in
//! behaviour that the command did not name beforehand, and for a named one that is none.

mod postgres_tools;

use super::unusual_data::database::{Database, Engine, Server};
use crate::support::{
    Credentials, Mainstay,
    behaviour::{Application, Behaviour, Judge, read_test_file, sentences},
    unpacked_dir,
};
use mainstay_testkit::until;
use std::{path::PathBuf, process::Command};

/// An engine's programs, and the faults that a test has found so far.
struct Trial {
    engine: Engine,
    /// The folder in which the engine is unpacked.
    unpacked: PathBuf,
    faults: Vec<String>,
}

impl Trial {
    fn new(engine: Engine) -> Option<Trial> {
        let folder = if engine == Engine::Postgres { "postgresql17" } else { engine.name() };
        Some(Trial { engine, unpacked: unpacked_dir(folder)?, faults: vec![] })
    }

    fn is_postgres(&self) -> bool {
        self.engine == Engine::Postgres
    }

    /// The folder with the engine's `bin`.
    fn home(&self) -> PathBuf {
        self.unpacked.join(if self.is_postgres() { "usr/lib/postgresql/17" } else { "usr" })
    }

    fn start_mainstay(&self) -> Mainstay {
        Mainstay::start_with(&["--engine-dir", self.unpacked.to_str().unwrap()])
    }

    /// Returns the application of `owner`. Its other logins have the passwords of the SQL files.
    fn application(&self, owner: Credentials) -> Application {
        let first = if self.is_postgres() { "web_login" } else { "author_login" };
        let login = |user: &str| Credentials {
            user: user.into(),
            password: "secret".into(),
            ..owner.clone()
        };
        let others = vec![login(first), login("report_login")];
        Application { engine: self.engine.name(), owner, others }
    }

    /// Returns the application in a cluster, with the passwords of the logins that Mainstay manages.
    fn in_cluster(&self, m: &Mainstay, cluster: &str, database: Option<&str>) -> Application {
        let mut owner = m.credentials(cluster);
        owner.database = database.map_or(owner.database, String::from);
        let mut application = self.application(owner);
        for login in &mut application.others {
            if let Some(password) = password_of(m, cluster, &login.user) {
                login.password = password;
            }
        }
        application
    }

    /// Starts a plain server that has the schema.
    fn plain_server(&self, dir: PathBuf) -> (Server, Application) {
        let server = Server::start(self.engine, &self.home(), &dir);
        let admin = server.database.login.clone();
        let application = self.application(Credentials { user: "shop".into(), ..admin.clone() });
        run_file(&application, &admin, "server");
        run_file(&application, &application.owner, "schema");
        if !self.is_postgres() {
            run_file(&application, &application.others[0], "authored");
            run_file(&application, &admin, "grants");
        }
        run_file(&application, &application.owner, "work");
        (server, application)
    }

    /// Dumps a plain server's database. A dump of MariaDB or MySQL does not even name the accounts,
    /// so it always gets their statements.
    fn dump(&self, source: &Application, with_roles: bool) -> Vec<u8> {
        let login = source.owner.clone();
        let port = login.port.to_string();
        let database = Database { engine: self.engine, home: self.home(), login };
        if !self.is_postgres() {
            let file = |name: &str| read_test_file(&format!("sql/behaviour/mysql/{name}.sql"));
            let mut accounts = file("server") + &file("grants");
            if self.engine.name() == "mariadb" {
                // MariaDB has skipped these statements, so its dump would not have them.
                accounts = accounts
                    .split_inclusive('\n')
                    .filter(|line| !line.starts_with("/*!8"))
                    .collect();
            }
            return [database.dump(&["--databases"]), accounts.into_bytes()].concat();
        }
        let mut dump = vec![];
        if with_roles {
            let mut roles = Command::new(self.home().join("bin/pg_dumpall"));
            roles.args(["--roles-only", "-h", "127.0.0.1", "-U", "mover", "-p", &port]);
            dump = roles.output().unwrap().stdout;
        }
        dump.extend(database.dump(&["--create"]));
        dump
    }

    /// Runs a command, and returns the sentences of its output. A failure is a fault.
    fn try_command(&mut self, m: &Mainstay, command: &str) -> Option<Vec<String>> {
        let output = m.try_cli(&Vec::from_iter(command.split_whitespace()));
        if output.code != 0 {
            self.faults.push(format!("## {command}\n{output:?}"));
            return None;
        }
        Some(sentences(&output.json()))
    }

    fn judge(&mut self, path: &str, states: [&Behaviour; 2], plan: &[String], result: &[String]) {
        let judge = Judge::new(&read_test_file("sql/behaviour/announcements.txt"));
        let faults = judge.faults(states[0], states[1], plan, result);
        let differences = states[0].differences(states[1]);
        eprintln!("# {path}\nplan: {plan:?}\nresult: {result:?}\ndifferences: {differences:?}");
        if !faults.is_empty() {
            self.faults.push(format!("## {path}\n{}", faults.join("\n")));
        }
    }

    /// Lets the application work in the cluster, and describes it then.
    fn work(&self, m: &Mainstay, cluster: &str) -> Behaviour {
        let application = self.in_cluster(m, cluster, None);
        run_file(&application, &application.owner, "work");
        application.describe()
    }

    /// Runs a command after its dry run, and compares the cluster `target` with `before`.
    fn follow_path(&mut self, m: &Mainstay, before: &Behaviour, command: &str, target: &str) {
        let Some(plan) = self.try_command(m, &format!("{command} --dry-run")) else { return };
        let Some(result) = self.try_command(m, &format!("{command} --yes")) else { return };
        let after = self.in_cluster(m, target, None).describe();
        self.judge(command, [before, &after], &plan, &result);
    }

    fn finish(self) {
        assert!(self.faults.is_empty(), "\n{}", self.faults.join("\n\n"));
    }
}

#[track_caller]
fn run_file(application: &Application, login: &Credentials, name: &str) {
    let path = format!("sql/behaviour/{}/{name}.sql", application.dialect());
    application.run(login, &read_test_file(&path));
}

/// Returns the password of a database user, if Mainstay manages one with that name.
fn password_of(m: &Mainstay, cluster: &str, user: &str) -> Option<String> {
    let shown = m.try_cli(&["db-user", "credentials", cluster, user]);
    (shown.code == 0).then(|| shown.json()["password"].as_str().unwrap().into())
}

fn cli(m: &Mainstay, command: &str) -> serde_json::Value {
    m.cli(&Vec::from_iter(command.split_whitespace()))
}

fn each_kind_of_change_is_noticed(mut trial: Trial) {
    let dir = tempfile::tempdir().unwrap();
    // The server may run as another user.
    let open_to_all = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(dir.path(), open_to_all).unwrap();
    let (server, application) = trial.plain_server(dir.path().join("server"));
    let judge = Judge::new("");
    let mut before = application.describe();
    let claim = ["blog_posts is left out".to_string()];
    let same = application.describe();
    assert_eq!(judge.faults(&before, &same, &[], &[]), Vec::<String>::new());
    assert_eq!(judge.faults(&before, &same, &claim, &claim).len(), 2, "false reports are faults");

    let changes = read_test_file(&format!("sql/behaviour/{}/changes.sql", application.dialect()));
    let blanket = Judge::new("is left out\n    *");
    for change in changes.split("--> ").skip(1) {
        let (pattern, statements) = change.split_once('\n').unwrap();
        application.run(&server.database.login, statements);
        let after = application.describe();
        let differences = before.differences(&after);
        if !differences.iter().any(|difference| difference.matches(pattern)) {
            trial.faults.push(format!("not noticed: {pattern}; found: {differences:?}"));
        }
        let all = ["all is left out".to_string()];
        assert_eq!(blanket.faults(&before, &after, &all, &[]), Vec::<String>::new());
        let told_late = blanket.faults(&before, &after, &[], &all);
        assert_eq!(told_late.len(), differences.len(), "only the plan names a difference in time");
        before = after;
    }
    trial.finish();
}

/// Creates the cluster `shop` with the schema.
fn fill_cluster(trial: &Trial, m: &Mainstay, flags: &str) {
    cli(m, &format!("cluster create shop --engine {} {flags}", trial.engine.name()));
    if !trial.is_postgres() {
        cli(m, "db-user create shop author_login --access owner");
        cli(m, "db-user create shop report_login --access read-only");
    }
    let application = trial.in_cluster(m, "shop", None);
    run_file(&application, &application.owner, "schema");
    match trial.is_postgres() {
        true => run_file(&application, &application.owner, "cluster"),
        false => run_file(&application, &application.others[0], "authored"),
    }
}

fn restarts_promotions_and_upgrades(mut trial: Trial) {
    let m = trial.start_mainstay();
    let version = if trial.is_postgres() { "--version 15" } else { "" };
    fill_cluster(&trial, &m, &format!("--replicas 1 {version}"));
    let mut commands = vec!["node promote shop shop-2 --allow-data-loss", "cluster restart shop"];
    commands.extend(trial.is_postgres().then_some("cluster upgrade shop --to 17"));
    // The backup for this restore is read from the replica.
    commands.push("restore run latest --to shop");
    for command in commands {
        let before = trial.work(&m, "shop");
        if command.contains("upgrade") || command.contains("latest") {
            back_up(&m, "shop");
        }
        trial.follow_path(&m, &before, command, "shop");
    }
    trial.finish();
}

/// Makes a backup, after those that an operation has started by itself.
fn back_up(m: &Mainstay, cluster: &str) {
    until("the backup is made", || {
        let output = m.try_cli(&["backup", "create", cluster]);
        (output.code == 0).then_some(()).ok_or_else(|| format!("{output:?}"))
    });
}

fn restores_and_copies(mut trial: Trial) {
    let m = trial.start_mainstay();
    fill_cluster(&trial, &m, if trial.is_postgres() { "--version 17" } else { "" });
    for (source, command, target) in [
        ("shop", "restore run latest --from-cluster shop --new rescued", "rescued"),
        ("rescued", "cluster copy rescued --new staging", "staging"),
    ] {
        let before = trial.work(&m, source);
        back_up(&m, source);
        trial.follow_path(&m, &before, command, target);
    }
    trial.finish();
}

fn extracts(mut trial: Trial) {
    let m = trial.start_mainstay();
    fill_cluster(&trial, &m, if trial.is_postgres() { "--version 17" } else { "" });
    let mut before = trial.work(&m, "shop");
    back_up(&m, "shop");
    let application = trial.in_cluster(&m, "shop", None);

    // A whole database replaces nothing, so its result names a difference early enough.
    let database = &application.owner.database;
    let whole =
        format!("restore extract latest --database {database} --as earlier --to shop --yes");
    if let Some(result) = trial.try_command(&m, &whole) {
        let after = trial.in_cluster(&m, "shop", Some("earlier")).describe();
        trial.judge(&whole, [&before, &after], &result, &[]);
    }
    let schema = if trial.is_postgres() { "shop." } else { "" };
    let lines = format!("{schema}order_lines");
    for (accident, flags) in [
        (
            "DELETE FROM order_lines; DELETE FROM open_orders;",
            format!("--missing-rows --table {lines} --table {schema}open_orders"),
        ),
        ("UPDATE order_lines SET amount = 0;", format!("--table {lines} --replace")),
        ("DELETE FROM audit_events;", "--table audit_events --replace".into()),
        ("DROP TABLE audit_events;", "--table audit_events".into()),
    ] {
        application.run(&application.owner, accident);
        let command = format!("restore extract latest {flags} --to shop");
        trial.follow_path(&m, &before, &command, "shop");
        before = application.describe();
    }
    trial.finish();
}

/// Migrates the application into a new cluster, and compares the two.
fn migrate(trial: &mut Trial, m: &Mainstay, source: &Application, arguments: &str) {
    let before = source.describe();
    let version = if trial.is_postgres() { "--version 17" } else { "" };
    let cluster = format!("new{}", cli(m, "cluster list").as_array().unwrap().len());
    // A dump does not have the settings of its server.
    let settings = match (arguments.contains("--file"), trial.is_postgres()) {
        (false, _) => "",
        (true, true) => {
            "--set timezone=Asia/Kathmandu --set datestyle=SQL,DMY --set intervalstyle=sql_standard \
             --set default_text_search_config=english"
        }
        (true, false) => "--set time_zone=+05:45",
    };
    let engine = trial.engine.name();
    cli(m, &format!("cluster create {cluster} --engine {engine} {version} {settings}"));
    let check = format!("migration check {cluster} {arguments}");
    let Some(plan) = trial.try_command(m, &check) else { return };
    let cutover = if arguments.contains("--method live") { "--cutover" } else { "" };
    let start = format!("migration start {cluster} {arguments} {cutover} --yes");
    let Some(result) = trial.try_command(m, &start) else { return };
    let database = (!trial.is_postgres()).then_some("old");
    let mut target = trial.in_cluster(m, &cluster, database);
    // The application goes on with its own login, if that has come along.
    if let Some(password) = password_of(m, &cluster, &source.owner.user) {
        target.owner = Credentials { user: source.owner.user.clone(), password, ..target.owner };
    }
    trial.judge(&start, [&before, &target.describe()], &plan, &result);
    cli(m, &format!("cluster stop {cluster} --yes"));
}

fn migrations(mut trial: Trial, flags: &str) {
    let m = trial.start_mainstay();
    let password = m.dir.join("password");
    std::fs::write(&password, "secret").unwrap();
    for method in ["once", "live"] {
        let (_server, source) = trial.plain_server(m.dir.join(method));
        if method == "once" {
            let dump = m.dir.join("dump.sql");
            std::fs::write(&dump, trial.dump(&source, flags.contains("--with-roles"))).unwrap();
            migrate(&mut trial, &m, &source, &format!("--file {} {flags}", dump.display()));
        }
        let (scheme, trust) =
            if trial.is_postgres() { ("postgresql", "--trust-source") } else { ("mysql", "") };
        let from = format!("--from {scheme}://shop@127.0.0.1:{}/old", source.owner.port);
        let access = format!("--password-file {} --tls off {trust}", password.display());
        migrate(&mut trial, &m, &source, &format!("{from} {access} --method {method} {flags}"));
    }
    trial.finish();
}

fn migrations_without_roles(trial: Trial) {
    migrations(trial, "");
}

fn migrations_with_roles(trial: Trial) {
    migrations(trial, "--with-roles");
}

macro_rules! tests {
    ($($module:ident: $engine:ident),*) => {
        $(mod $module {
            tests!($engine; each_kind_of_change_is_noticed, restarts_promotions_and_upgrades, restores_and_copies, extracts,
                migrations_without_roles, migrations_with_roles);
        })*
    };
    ($engine:ident; $($path:ident),*) => {
        $(#[test]
        fn $path() {
            super::Trial::new(super::Engine::$engine).into_iter().for_each(super::$path);
        })*
    };
}

tests!(postgres: Postgres, mariadb: Mariadb, mysql: Mysql);
