//! The statements of the test, and their random order. The same seed gives the same SQL.
//!
//! A story is what happens to some objects, step by step. An accident is the first statement after a
//! pause, with what prepares it. In both, `#` becomes a number of their own, and `?` a random one.

use super::Engine;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use std::collections::VecDeque;

type Story = &'static [&'static str];
type Accident = [&'static str; 2];

/// The value in the rows of unlogged and `MEMORY` tables, which no restore has.
pub const VOLATILE: &str = "volatile-row";

const POSTGRES_STORIES: &[Story] = &[
    &[
        "CREATE TABLE t# (id serial PRIMARY KEY, v int)",
        "INSERT INTO t# (v) SELECT generate_series(1, ?)",
        "ALTER TABLE t# ADD note text DEFAULT 'n?'",
        "CREATE INDEX CONCURRENTLY ON t# (v)",
        "DELETE FROM t# WHERE v > ?; VACUUM t#",
        "BEGIN; INSERT INTO t# (v) VALUES (?); ROLLBACK",
        "VACUUM FULL t#",
        "TRUNCATE t# RESTART IDENTITY",
        "DROP TABLE t#",
    ],
    &[
        "CREATE DATABASE db#",
        "\\connect db#\nCREATE TABLE t AS SELECT generate_series(1, ?);\n\\connect :home\n",
        "ALTER DATABASE db# RENAME TO db#_old",
        "CREATE DATABASE db# TEMPLATE db#_old STRATEGY FILE_COPY",
        "DROP DATABASE db#_old",
        "DROP DATABASE db#",
    ],
    &[
        "CREATE SEQUENCE s#",
        "SELECT nextval('s#') FROM generate_series(1, ?)",
        "SELECT setval('s#', ?000)",
        "ALTER SEQUENCE s# RESTART WITH ?",
        "DROP SEQUENCE s#",
    ],
    &[
        "CREATE TABLE p# (id int PRIMARY KEY); INSERT INTO p# SELECT generate_series(1, 99)",
        "CREATE TABLE c# (p int REFERENCES p# ON DELETE CASCADE ON UPDATE CASCADE)",
        "INSERT INTO c# TABLE p#",
        "DELETE FROM p# USING c# WHERE p = id AND id < ?",
        "UPDATE p# SET id = -id WHERE id > ?",
        "TRUNCATE p# CASCADE",
    ],
    &[
        "CREATE TABLE r# (v int) PARTITION BY RANGE (v); CREATE TABLE rest# PARTITION OF r# DEFAULT",
        "CREATE TABLE low# PARTITION OF r# FOR VALUES FROM (0) TO (?)",
        "INSERT INTO r# SELECT generate_series(1, ?)",
        "CREATE MATERIALIZED VIEW m# AS SELECT count(*) FROM r#",
        "ALTER TABLE r# DETACH PARTITION low#",
        "CREATE TABLE inherited# () INHERITS (low#); INSERT INTO inherited# VALUES (?)",
    ],
    &[
        "CREATE UNLOGGED TABLE u# (v text); INSERT INTO u# VALUES ('volatile-row')",
        "UPDATE u# SET v = ?; ALTER TABLE u# SET LOGGED",
        "CREATE TEMPORARY TABLE tmp# AS SELECT ?; INSERT INTO u# TABLE tmp#",
        "SELECT lo_from_bytea(0, 'large ?')",
    ],
];

const POSTGRES_ACCIDENTS: &[Accident] = &[
    [
        "CREATE DATABASE db#;\n\\connect db#\nCREATE TABLE t AS SELECT generate_series(1, ?)",
        "DROP DATABASE db#",
    ],
    ["CREATE SEQUENCE s#; BEGIN; SELECT setval('s#', ?00); ROLLBACK", "SELECT setval('s#', 1)"],
    ["CREATE SEQUENCE s#", "SELECT nextval('s#') FROM generate_series(1, 1000)"],
    ["CREATE TABLE t# AS SELECT ?", "BEGIN; TRUNCATE t#; SELECT pg_sleep(3.2); COMMIT"],
];

/// MySQL 8.4 logs the rows of the child after those of its parent, whose cascade deletes them.
pub const JOINED_DELETES: Story = &[
    "CREATE TABLE p# (id int PRIMARY KEY);
     CREATE TABLE c# (id int PRIMARY KEY, p int, FOREIGN KEY (p) REFERENCES p# (id) ON DELETE CASCADE ON UPDATE CASCADE);
     CREATE TABLE g# (c int, FOREIGN KEY (c) REFERENCES c# (id) ON DELETE CASCADE);
     INSERT INTO p# VALUES (1), (2), (3), (4), (5), (6);
     INSERT INTO c# VALUES (1, 1), (2, 1), (3, 2), (4, 3), (5, 3), (6, 4), (7, 5), (8, 6), (9, NULL);
     INSERT INTO g# SELECT id FROM c#; INSERT INTO g# SELECT id FROM c#;
     DELETE p#, c# FROM p# LEFT JOIN c# ON c#.p = p#.id WHERE p#.id = 3",
    "DELETE p#, c#, g# FROM p# JOIN c# ON c#.p = p#.id JOIN g# ON g#.c = c#.id WHERE p#.id = 1",
    "DELETE p#, c# FROM p# STRAIGHT_JOIN c# WHERE p#.id = 2 AND c#.id IN (3, 9)",
    "UPDATE p# JOIN c# ON c#.p = p#.id SET p#.id = 10? WHERE p#.id = 4",
    "DELETE FROM p# WHERE id = 5",
];

const MYSQL_FAMILY_STORIES: &[Story] = &[
    JOINED_DELETES,
    &[
        "CREATE TABLE t# (id int AUTO_INCREMENT PRIMARY KEY, v int)",
        "INSERT INTO t# (v) VALUES (?), (?), (?)",
        "ALTER TABLE t# ADD note varchar(9) DEFAULT 'n?', ADD KEY (v)",
        "CREATE TABLE copy# AS SELECT v FROM t#",
        "BEGIN; DELETE FROM t#; ROLLBACK",
        "TRUNCATE t#",
        "RENAME TABLE copy# TO old#",
        "DROP TABLE t#, old#",
    ],
    &[
        "CREATE DATABASE db#",
        "CREATE TABLE db#.t (v int); INSERT INTO db#.t VALUES (?)",
        "RENAME TABLE db#.t TO moved#",
        "DROP DATABASE db#",
    ],
    &[
        "CREATE TABLE tree# (id int PRIMARY KEY, up int, FOREIGN KEY (up) REFERENCES tree# (id) ON DELETE CASCADE)",
        "INSERT INTO tree# VALUES (1, NULL), (2, 1), (3, 2), (4, NULL), (5, 4), (6, NULL), (7, 6)",
        "DELETE a, b FROM tree# a JOIN tree# b ON b.up = a.id WHERE a.id = 1",
        "DELETE FROM tree# WHERE id < 6",
    ],
    &[
        "CREATE TABLE isam# (v int) ENGINE = MyISAM",
        "BEGIN; INSERT INTO isam# VALUES (?); ROLLBACK",
        "CREATE TABLE csv# (v int NOT NULL) ENGINE = CSV; INSERT INTO csv# VALUES (?)",
        "ALTER TABLE isam# ENGINE = InnoDB",
    ],
    &[
        "CREATE TABLE mem# (v char(20)) ENGINE = MEMORY; INSERT INTO mem# VALUES ('volatile-row')",
        "CREATE TEMPORARY TABLE tmp# (v int); INSERT INTO tmp# VALUES (?);
         CREATE TABLE kept# (v int); INSERT INTO kept# SELECT v FROM tmp#",
        "DELETE FROM mem#",
    ],
    &[
        "CREATE TABLE r# (v int) PARTITION BY RANGE (v) (PARTITION low VALUES LESS THAN (50), PARTITION high VALUES LESS THAN (200))",
        "INSERT INTO r# VALUES (?), (?), (?)",
        "SET timestamp = UNIX_TIMESTAMP() + 3600; INSERT INTO r# VALUES (?); SET timestamp = DEFAULT",
        "ALTER TABLE r# DROP PARTITION low",
    ],
];

const MARIADB_STORIES: &[Story] = &[
    &[
        "CREATE SEQUENCE s# CACHE 1?",
        "DO NEXTVAL(s#)",
        "BEGIN; DO SETVAL(s#, ?000); ROLLBACK",
        "ALTER SEQUENCE s# RESTART WITH ?",
        "DROP SEQUENCE s#",
    ],
    &[
        "CREATE TABLE aria# ENGINE = Aria AS SELECT ? AS v",
        "CREATE TABLE versioned# (v int) WITH SYSTEM VERSIONING; INSERT INTO versioned# VALUES (?)",
        "UPDATE aria#, versioned# SET aria#.v = ?, versioned#.v = ?",
    ],
];

const MYSQL_FAMILY_ACCIDENTS: &[Accident] = &[
    ["CREATE DATABASE db#; CREATE TABLE db#.t AS SELECT ? AS v", "DROP DATABASE db#"],
    [
        "CREATE TABLE t# (v int) ENGINE = MyISAM; INSERT INTO t# VALUES (?)",
        "SET timestamp = UNIX_TIMESTAMP() - 3600; TRUNCATE t#",
    ],
    ["CREATE TABLE t# (v int); INSERT INTO t# VALUES (?)", "UPDATE t# SET v = SLEEP(3.2)"],
];

pub struct Round {
    /// The statements before the pause.
    pub before: String,
    /// The statement that ends after the pause.
    pub after: String,
}

impl Round {
    /// Whether `after` is slow, and is to begin before the moment.
    pub fn begins_early(&self) -> bool {
        self.after.to_lowercase().contains("sleep(")
    }
}

pub struct Script {
    engine: Engine,
    rng: StdRng,
    stories: Vec<Story>,
    accidents: Vec<Accident>,
    /// The remaining steps of the stories that have begun.
    running: Vec<VecDeque<String>>,
    last_number: u32,
}

impl Script {
    pub fn new(engine: Engine, seed: u64) -> Script {
        eprintln!("seed {seed}");
        let mut rng = StdRng::seed_from_u64(seed);
        let (stories, mut accidents) = match engine {
            Engine::Postgres => (POSTGRES_STORIES.to_vec(), POSTGRES_ACCIDENTS.to_vec()),
            Engine::Mysql => (MYSQL_FAMILY_STORIES.to_vec(), MYSQL_FAMILY_ACCIDENTS.to_vec()),
            Engine::Mariadb => {
                ([MYSQL_FAMILY_STORIES, MARIADB_STORIES].concat(), MYSQL_FAMILY_ACCIDENTS.to_vec())
            }
        };
        accidents.shuffle(&mut rng);
        Script { engine, rng, stories, accidents, running: vec![], last_number: 0 }
    }

    /// Begins each story anew, and runs most of the remaining steps of all. There is one round for
    /// each accident.
    pub fn next_round(&mut self) -> Option<Round> {
        let accident = self.accidents.pop()?;
        for story in self.stories.clone() {
            let steps = self.fill_in(story);
            self.running.push(steps);
        }
        let mut before = String::new();
        if self.engine == Engine::Postgres {
            before += "\\set home :DBNAME\n";
        }
        let remaining: usize = self.running.iter().map(VecDeque::len).sum();
        for _ in 0..remaining * 3 / 4 {
            let story = self.rng.random_range(0..self.running.len());
            before += &format!("{};\n", self.running[story].pop_front()?);
            self.running.retain(|steps| !steps.is_empty());
        }
        let mut accident = self.fill_in(&accident);
        before += &accident.pop_front()?;
        Some(Round { before, after: accident.pop_front()? })
    }

    fn fill_in(&mut self, steps: &[&str]) -> VecDeque<String> {
        self.last_number += 1;
        let mut filled = VecDeque::new();
        for step in steps {
            let mut sql = step.replace('#', &self.last_number.to_string());
            while sql.contains('?') {
                sql = sql.replacen('?', &self.rng.random_range(1..100).to_string(), 1);
            }
            filled.push_back(sql);
        }
        filled
    }
}
