//! Every value that a script masks has a marker, which no login and no token of the copy may find.
//! This file has the source cluster and the search with SQL.

mod interruptions;
mod logins;
mod tokens;
mod ways;

use crate::support::{
    CommandOutput, Credentials, Mainstay,
    clients::{repository_root, run_when_unlocked},
    decode_output, files, unpacked_dir,
};
use std::{fs::File, process::Command};

const MARKER: &str = "zq7marker";
const SCRIPT: &str = "UPDATE people SET mail = 'hidden'";

/// Version 15 lets the cluster's user read the catalogues and TOAST tables too.
const READ_ALL: &str = "GRANT pg_read_all_data TO CURRENT_USER;";

/// Returns the relations that have the marker, as text or as bytes. The query is itself visible, so
/// it has the marker only in parts.
///
/// The views of `information_schema` only join the catalogues, which are read anyway, and are slow
/// in a database whose statistics were deleted. Compiling a view takes longer than reading it.
const SEARCH_POSTGRES: &str = "
DO $$
DECLARE relation regclass; content text; begun timestamptz;
        hits text := ''; marker text := 'zq7' || 'marker';
BEGIN
    PERFORM set_config('jit', 'off', true);
    FOR relation IN SELECT oid FROM pg_class
         WHERE relkind IN ('r', 'v', 'm', 't') AND relname <> 'pg_timezone_names'
           AND NOT (relkind = 'v' AND relnamespace = 'information_schema'::regnamespace)
    LOOP
        begun := clock_timestamp();
        BEGIN
            EXECUTE format('SELECT string_agg(ROW(t.*)::text, '' '') FROM %s t', relation)
               INTO content;
        EXCEPTION WHEN OTHERS THEN content := NULL;
        END;
        IF strpos(content, marker) > 0 OR strpos(content, encode(marker::bytea, 'hex')) > 0 THEN
            hits := hits || ' ' || relation;
        END IF;
        IF clock_timestamp() - begun > interval '1 second' THEN
            RAISE WARNING 'reading % took %', relation, clock_timestamp() - begun;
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
    /// Creates and fills the cluster `shop`, which has no backup yet. `up_flags` are for Mainstay.
    fn create(engine: &'static str, up_flags: &[&str]) -> Option<Shop> {
        let (m, engine_flags) = if engine == "postgres" {
            (Mainstay::start_with(up_flags), ["--version", "15"])
        } else {
            let dir = unpacked_dir(engine)?;
            let flags = [up_flags, &["--engine-dir", dir.to_str().unwrap()]].concat();
            (Mainstay::start_with(&flags), ["--set", "sql_mode=ANSI_QUOTES,STRICT_ALL_TABLES"])
        };
        m.cli(
            &[&["cluster", "create", "shop", "--engine", engine][..], &engine_flags[..]].concat(),
        );
        let shop = Shop { m, engine };
        shop.fill();
        Some(shop)
    }

    fn is_postgres(&self) -> bool {
        self.engine == "postgres"
    }

    /// Returns a program of MariaDB or MySQL, with the options for this login.
    fn client(&self, program: &str, login: &Credentials) -> Command {
        let Credentials { user, password, host, port, .. } = login;
        let login_flag =
            if self.engine == "mysql" { "--get-server-public-key" } else { "--skip-ssl" };
        let program = format!(".deps/{}/usr/bin/{program}", self.engine);
        let mut client = Command::new(repository_root().join(program));
        client.args(["--no-defaults", login_flag, "-u", user, "-h", host, "-P", &port.to_string()]);
        client.arg(format!("--password={password}"));
        client
    }

    /// Runs SQL that may fail. `flags` are for the client of MariaDB or MySQL.
    fn send(&self, login: &Credentials, sql: &str, flags: &[&str]) -> CommandOutput {
        if self.is_postgres() {
            return login.psql(sql);
        }
        let mut client = self.client(self.engine, login);
        client.arg("-N").args(flags).arg(&login.database);
        client.stdin(File::open(self.file("input.sql", sql)).unwrap());
        decode_output(client.output().unwrap())
    }

    #[track_caller]
    fn run(&self, login: &Credentials, sql: &str) -> String {
        let response = self.send(login, sql, &[]);
        assert_eq!(response.code, 0, "{sql}: {response:?}");
        response.out.trim().to_string()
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
        if self.is_postgres() {
            let elsewhere = Credentials { database: "postgres".into(), ..login };
            self.run(&elsewhere, &format!("SELECT lo_from_bytea(0, '{MARKER}')"));
        }
    }

    /// Returns where this login finds the marker with SQL. With `is_privileged`, it first takes
    /// all rights that it can get, and no database may refuse it.
    fn search_as(&self, login: &Credentials, is_privileged: bool) -> Vec<String> {
        if !self.is_postgres() {
            let queries = format!("XA COMMIT 'late';\n{}", self.run(login, QUERIES_MYSQL));
            let all = self.send(login, &queries, &["--force"]).out;
            assert!(all.contains("\tperson\t"), "{} has read no row", login.user);
            return all.lines().filter(|row| row.contains(MARKER)).map(String::from).collect();
        }
        let sql = format!("{}{SEARCH_POSTGRES}", if is_privileged { READ_ALL } else { "" });
        let mut found = vec![];
        for name in self.run(login, "SELECT datname FROM pg_database WHERE datallowconn").lines() {
            let response = Credentials { database: name.into(), ..login.clone() }.psql(&sql);
            if is_privileged || name == login.database {
                assert_eq!(response.code, 0, "{} in {name}: {response:?}", login.user);
            }
            eprint!("{}", response.err);
            found.extend(response.out.split_whitespace().map(|hit| format!("{name}: {hit}")));
        }
        found
    }

    /// Returns where the cluster's user finds the marker, and the binary logs that have it.
    fn search(&self, cluster: &str) -> Vec<String> {
        let mut found = self.search_as(&self.m.credentials(cluster), true);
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
    fn assert_masked(&self, cluster: &str, method: &str) {
        assert_eq!(self.search(cluster), [""; 0], "{method}");
    }

    fn copy(&self, name: &str, script: &str, flags: &[&str]) -> CommandOutput {
        let script = self.file("mask.sql", script);
        let command = ["cluster", "copy", "shop", "--new", name, "--run", &script];
        self.m.try_cli(&[&command[..], flags].concat())
    }

    fn delete(&self, cluster: &str) {
        run_when_unlocked(&self.m, &["cluster", "delete", cluster, "--skip-final-backup", "--yes"]);
    }
}
