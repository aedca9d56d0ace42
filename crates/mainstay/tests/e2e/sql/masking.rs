//! Every value that a script masks has a marker. The copy's most privileged login searches all that
//! it can read for that marker, after each way in which the copy can get its data.

use crate::{
    storage::pitr,
    support::{
        Credentials, Mainstay, Said,
        clients::{self, change, project},
        files, said,
    },
};
use mainstay_testkit::until;
use std::{fs::File, process::Command, thread::sleep, time::Duration};

const MARKER: &str = "zq7marker";

/// Returns the relations that have the marker, as text or as bytes. Version 15 lets the cluster's
/// user read the catalogues and TOAST tables too. The query is itself visible, so it has the marker
/// only in parts.
const SEARCH_POSTGRES: &str = "
GRANT pg_read_all_data TO CURRENT_USER;
DO $$
DECLARE relation regclass; content text; hits text := ''; marker text := 'zq7' || 'marker';
BEGIN
    FOR relation IN SELECT oid FROM pg_class WHERE relkind IN ('r', 'v', 'm', 't') LOOP
        BEGIN
            EXECUTE format('SELECT string_agg(ROW(t.*)::text, '' '') FROM %s t', relation)
               INTO content;
        EXCEPTION WHEN OTHERS THEN content := NULL;
        END;
        IF content ~ (marker || '|' || encode(marker::bytea, 'hex')) THEN
            hits := hits || ' ' || relation;
        END IF;
    END LOOP;
    PERFORM set_config('search.hits', hits, false);
END $$;
SELECT current_setting('search.hits')";

/// Returns a query for each table and view, except those about the running server.
const QUERIES_MYSQL: &str = "
SELECT CONCAT('SELECT * FROM `', TABLE_SCHEMA, '`.`', TABLE_NAME, '`',
              IF(TABLE_TYPE = 'SYSTEM VERSIONED', ' FOR SYSTEM_TIME ALL;', ';'))
  FROM information_schema.TABLES WHERE TABLE_SCHEMA NOT IN ('sys', 'performance_schema');";

struct Shop {
    m: Mainstay,
    engine: &'static str,
}

impl Shop {
    fn is_postgres(&self) -> bool {
        self.engine == "postgres"
    }

    /// `flags` are for the client of MariaDB or MySQL.
    fn send(&self, login: &Credentials, sql: &str, flags: &[&str]) -> Said {
        if self.is_postgres() {
            return login.psql(sql);
        }
        let Credentials { user, password, database, host, port } = login;
        let program = format!(".deps/{0}/usr/bin/{0}", self.engine);
        let login_flag =
            if self.engine == "mysql" { "--get-server-public-key" } else { "--skip-ssl" };
        let mut client = Command::new(project().join(program));
        client.args(["--no-defaults", "-N", login_flag]).args(flags);
        client.args(["-u", user, "-h", host, "-P", &port.to_string(), database]);
        client.env("MYSQL_PWD", password).stdin(File::open(self.file("input.sql", sql)).unwrap());
        said(client.output().unwrap())
    }

    #[track_caller]
    fn run(&self, login: &Credentials, sql: &str) -> String {
        let answer = self.send(login, sql, &[]);
        assert_eq!(answer.code, 0, "{sql}: {answer:?}");
        answer.out.trim().to_string()
    }

    fn payroll(&self, cluster: &str) -> Credentials {
        Credentials { database: "payroll".into(), ..self.m.credentials(cluster) }
    }

    fn file(&self, name: &str, content: &str) -> String {
        let path = self.m.dir.join(name);
        std::fs::write(&path, content).unwrap();
        path.to_str().unwrap().into()
    }

    /// Puts the marker into two databases, and into what the engine derives from rows or keeps of
    /// them.
    fn fill(&self) {
        let login = self.m.credentials("shop");
        let people = format!(
            "CREATE TABLE people (id int PRIMARY KEY, kind varchar(9), mail varchar(40), runs int);
             CREATE INDEX mails ON people (mail);
             INSERT INTO people VALUES (1, 'person', '{MARKER}', 0), (2, 'person', '{MARKER}', 0)"
        );
        self.run(&login, "CREATE DATABASE payroll");
        self.run(&login, &people);
        self.run(&self.payroll("shop"), &people);
        let derived = match self.engine {
            "postgres" => format!(
                "ALTER TABLE people ADD gone text; ALTER TABLE people ALTER gone SET STORAGE EXTERNAL;
                 UPDATE people SET gone = repeat('{MARKER}', 999); ALTER TABLE people DROP gone;
                 CREATE MATERIALIZED VIEW copied AS TABLE people; ANALYZE people"
            ),
            "mariadb" => "ALTER TABLE people ADD SYSTEM VERSIONING".into(),
            _ => "ANALYZE TABLE people UPDATE HISTOGRAM ON mail".into(),
        };
        self.run(&login, &derived);
        self.m.cli(&["cluster", "pitr", "on", "shop"]);
        if self.is_postgres() {
            let elsewhere = Credentials { database: "postgres".into(), ..login };
            self.run(&elsewhere, &format!("SELECT lo_from_bytea(0, '{MARKER}')"));
        } else {
            let prepare = format!(
                "XA START 'late'; INSERT INTO people VALUES (100, 'person', '{MARKER}', 0);
                 XA END 'late'; XA PREPARE 'late'"
            );
            self.run(&login, &prepare);
        }
    }

    /// Returns where the marker is.
    fn search(&self, cluster: &str) -> Vec<String> {
        let login = self.m.credentials(cluster);
        if self.is_postgres() {
            let databases = self.run(&login, "SELECT datname FROM pg_database WHERE datallowconn");
            let search = |name: &str| {
                self.run(&Credentials { database: name.into(), ..login.clone() }, SEARCH_POSTGRES)
            };
            return databases.lines().map(search).filter(|found| !found.is_empty()).collect();
        }
        let queries = format!("XA COMMIT 'late';\n{}", self.run(&login, QUERIES_MYSQL));
        let all = self.send(&login, &queries, &["--force"]).out;
        assert!(all.contains("person"), "the search has read no row");
        let mut found: Vec<String> =
            all.lines().filter(|row| row.contains(MARKER)).map(String::from).collect();
        // A replication user can fetch these files.
        for node in self.m.nodes(cluster) {
            let data = self.m.data().join("nodes").join(node["id"].as_str().unwrap()).join("data");
            for file in files(&data) {
                let is_log = file.file_name().unwrap().to_string_lossy().starts_with("binlog.");
                let content = if is_log { std::fs::read(&file).unwrap() } else { vec![] };
                if String::from_utf8_lossy(&content).contains(MARKER) {
                    found.push(file.display().to_string());
                }
            }
        }
        found
    }

    #[track_caller]
    fn assert_masked(&self, cluster: &str, way: &str) {
        assert_eq!(self.search(cluster), [""; 0], "{way}");
    }

    fn copy(&self, name: &str, script: &str, flags: &[&str]) -> Said {
        let script = self.file("mask.sql", script);
        let command = ["cluster", "copy", "shop", "--new", name, "--run", &script];
        self.m.say(&[&command[..], flags].concat())
    }

    fn delete(&self, cluster: &str) {
        change(&self.m, &["cluster", "delete", cluster, "--skip-final-backup", "--yes"]);
    }

    /// Returns a moment after a row that is only in the archived log.
    fn archived_moment(&self) -> String {
        let login = self.m.credentials("shop");
        self.run(&login, &format!("INSERT INTO people VALUES (3, 'person', '{MARKER}', 0)"));
        // A binary log has only whole seconds.
        sleep(Duration::from_millis(1100));
        let moment = jiff::Timestamp::now().as_microsecond();
        sleep(Duration::from_millis(1100));
        self.run(&login, &format!("INSERT INTO people VALUES (4, 'person', '{MARKER}', 0)"));
        pitr::reaches(&self.m, "shop", moment);
        pitr::text(moment)
    }

    /// The script works only in the second database, and Mainstay is killed after it has committed.
    fn copy_latest_with_a_kill(&mut self) {
        let update = "UPDATE people SET mail = 'hidden', runs = runs + 1; COMMIT;";
        let script = match self.is_postgres() {
            true => format!("\\c payroll\n{update} SELECT pg_sleep(4)"),
            false => format!("USE payroll; {update} DO SLEEP(4)"),
        };
        let begun = self.copy("present", &script, &["--latest", "--no-wait"]).json();
        let show = ["operation", "show", begun["id"].as_str().unwrap()];
        until("the script runs", || {
            self.m.cli(&show)["sentence"].to_string().contains("running the script")
        });
        sleep(Duration::from_secs(1));
        self.m.kill();
        self.m.up();
        until("the copy is made", || self.m.cli(&show)["status"] == "succeeded");
        self.assert_masked("present", "--latest with a kill");
        assert_eq!(self.run(&self.payroll("present"), "SELECT max(runs) FROM people"), "1");
    }
}

fn no_way_leaves_the_marker(m: Mainstay, engine: &'static str, flags: &[&str]) {
    m.cli(&[&["cluster", "create", "shop", "--engine", engine][..], flags].concat());
    let mut shop = Shop { m, engine };
    shop.fill();
    change(&shop.m, &["backup", "create", "shop"]);

    assert_eq!(shop.copy("plain", "", &[]).code, 2);
    let idle = shop.copy("plain", "SELECT 1; UPDATE people SET mail = '' WHERE id < 0", &[]);
    assert!(idle.err.contains("changed no row"), "{idle:?}");
    let plain = shop.copy("plain", "", &["--allow-no-changes"]);
    assert_eq!(plain.code, 0, "{plain:?}");
    assert_ne!(shop.search("plain"), [""; 0], "the search finds what no script has masked");
    shop.delete("plain");

    // The quotes need the source's `sql_mode`, and only the server's counters show the rows.
    let update = "UPDATE people SET mail = 'hidden' WHERE \"kind\" = 'person';";
    let script = match shop.is_postgres() {
        true => format!("\\c shop\nDO $$ BEGIN {update} END $$"),
        false => format!("CREATE PROCEDURE mask() BEGIN {update} DO 0; END;\nCALL mask()"),
    };
    let made = shop.copy("staging", &script, &[]);
    assert!(made.err.contains("line 2 of the script"), "{made:?}");
    assert!(!made.err.contains("changed 0 rows"), "{made:?}");
    shop.assert_masked("staging", "from a backup");
    if shop.is_postgres() {
        let feed = ["db-user", "create", "staging", "feed", "--access", "replication", "--restart"];
        let refused = shop.m.say(&feed);
        assert!(refused.err.contains("masked copy"), "{refused:?}");
    }

    let moment = shop.archived_moment();
    let until_moment = ["--until", &moment, "--from-cluster", "shop", "--to", "staging", "--yes"];
    change(&shop.m, &[&["restore", "run"][..], &until_moment[..]].concat());
    shop.assert_masked("staging", "a point in time");

    let backup = shop.m.cli(&["backup", "list", "shop"])[0]["id"].as_str().unwrap().to_string();
    change(&shop.m, &["restore", "run", &backup, "--to", "staging", "--delta", "--yes"]);
    shop.assert_masked("staging", "a delta restore");

    change(&shop.m, &["node", "add", "staging"]);
    change(&shop.m, &["cluster", "refresh", "staging", "--yes"]);
    shop.assert_masked("staging", "a refresh");
    change(&shop.m, &["node", "promote", "staging", "staging-2", "--yes"]);
    shop.assert_masked("staging", "a replica");
    shop.delete("staging");

    shop.copy_latest_with_a_kill();
}

#[test]
fn postgres() {
    no_way_leaves_the_marker(Mainstay::start(), "postgres", &["--version", "15"]);
}

const ANSI_QUOTES: [&str; 2] = ["--set", "sql_mode=ANSI_QUOTES,STRICT_ALL_TABLES"];

#[test]
fn mariadb() {
    let Some(m) = clients::with("mariadb") else { return };
    no_way_leaves_the_marker(m, "mariadb", &ANSI_QUOTES);
}

#[test]
fn mysql() {
    let Some(m) = clients::with("mysql") else { return };
    no_way_leaves_the_marker(m, "mysql", &ANSI_QUOTES);
}
