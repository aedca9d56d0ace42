//! Random statements on the tables of one seed, and a model of the rule of an undo.
//!
//! A seed has `parent_N (id, amount, name, note)`, and `child_N (parent, line, amount)` with a
//! composite key that refers to it.

use crate::sql::unusual_data::database::Engine;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::collections::{BTreeMap, BTreeSet};

/// The parent's ID, and the line of a child. A parent has none.
pub type Key = (i64, Option<i64>);
pub type Rows = BTreeMap<Key, Vec<String>>;
/// The rows of an effect, by its table and kind.
pub type Counts = BTreeMap<(String, String), u64>;

const PARENTS: i64 = 40;

pub struct Seed {
    pub number: u64,
    engine: Engine,
    random: StdRng,
    /// Each written value is new, so that every statement changes the rows that it writes.
    last_value: i64,
}

impl Seed {
    pub fn new(engine: Engine, number: u64) -> Seed {
        Seed { number, engine, random: StdRng::seed_from_u64(number), last_value: 1000 }
    }

    /// Puts the seed's number in place of `#`.
    fn sql(&self, text: &str) -> String {
        text.replace('#', &self.number.to_string()) + ";\n"
    }

    fn value(&mut self) -> i64 {
        self.last_value += 1;
        self.last_value
    }

    /// A text that is stored outside its row, as it cannot be compressed much.
    fn long_text(&mut self) -> String {
        String::from_iter((0..9000).map(|_| char::from(self.random.random_range(b'a'..=b'z'))))
    }

    pub fn create(&mut self) -> String {
        let is_partitioned = self.engine == Engine::Postgres && self.random.random();
        let mut sql = self.sql(&format!(
            "CREATE TABLE parent_# (id int PRIMARY KEY, amount int, name varchar(40), note text);
             CREATE TABLE child_# (
                 parent int, line int, amount int, PRIMARY KEY (parent, line),
                 FOREIGN KEY (parent) REFERENCES parent_# (id) ON DELETE CASCADE ON UPDATE CASCADE
             ) {}",
            if is_partitioned { "PARTITION BY RANGE (line)" } else { "" }
        ));
        if is_partitioned {
            sql += &self.sql(
                "CREATE TABLE low_# PARTITION OF child_# FOR VALUES FROM (0) TO (3);
                 CREATE TABLE high_# PARTITION OF child_# DEFAULT",
            );
        }
        let mut parents = vec![];
        let mut children = vec![];
        for id in 1..=PARENTS {
            let note = if id % 9 == 0 { format!("'{}'", self.long_text()) } else { "NULL".into() };
            parents.push(format!("({id}, {}, 'Größe ''{id}'' 東京', {note})", self.value()));
            for line in 1..=self.random.random_range(1..5) {
                children.push(format!("({id}, {line}, {})", self.value()));
            }
        }
        sql + &self.sql(&format!(
            "INSERT INTO parent_# VALUES {}; INSERT INTO child_# VALUES {}",
            parents.join(", "),
            children.join(", ")
        ))
    }

    /// Selects all rows, as lines of `seed|id|line|values…`.
    pub fn select(&self) -> String {
        self.sql(
            "SELECT concat_ws('|', #, id, '-', amount, coalesce(name, '-'), coalesce(md5(note), '-')) FROM parent_#;
             SELECT concat_ws('|', #, parent, line, amount) FROM child_#",
        )
        .replace("md5(note)", if self.engine == Engine::Postgres { "md5(note)" } else { "sha2(note, 224)" })
    }

    fn upsert(&self, insert: &str, key: &str, amount: i64) -> String {
        match self.engine {
            Engine::Postgres => {
                format!("{insert} ON CONFLICT ({key}) DO UPDATE SET amount = {amount}")
            }
            _ => format!("{insert} ON DUPLICATE KEY UPDATE amount = {amount}"),
        }
    }

    /// What an application does: statements on single rows.
    pub fn writes(&mut self, count: usize) -> String {
        let mut sql = String::new();
        for _ in 0..count {
            // The mistakes also create the IDs from 101 on.
            let id = self.random.random_range(1..=PARENTS)
                + 100 * i64::from(self.random.random_bool(0.25));
            let line = self.random.random_range(1..7);
            let value = self.value();
            let statement = match self.random.random_range(0..9) {
                0 => format!("UPDATE parent_# SET amount = {value} WHERE id = {id}"),
                1 => format!("UPDATE parent_# SET name = 'n{value}' WHERE id = {id}"),
                2 => format!("UPDATE child_# SET amount = {value} WHERE parent = {id}"),
                3 => format!("DELETE FROM parent_# WHERE id = {id}"),
                4 => format!("DELETE FROM child_# WHERE parent = {id} AND line = {line}"),
                5 => format!("BEGIN; DELETE FROM parent_# WHERE id <> {id}; ROLLBACK"),
                6 => {
                    let insert = format!("INSERT INTO parent_# VALUES ({id}, {value}, NULL, NULL)");
                    self.upsert(&insert, "id", value)
                }
                _ => {
                    let insert = format!(
                        "INSERT INTO child_# SELECT * FROM (SELECT id, {line} AS l, {value} AS a FROM parent_# WHERE id = {id}) p WHERE true"
                    );
                    self.upsert(&insert, "parent, line", value)
                }
            };
            sql += &self.sql(&statement);
        }
        sql
    }

    /// Returns a wrong statement for a transaction, and what the list must say about it.
    pub fn mistake(&mut self, rows: &Rows) -> (String, Counts) {
        let divisor = self.random.random_range(1..4);
        let chosen = format!("<= {PARENTS} AND MOD(KEY, {divisor}) = 0");
        let parent = format!("id {}", chosen.replace("KEY", "id"));
        let child = format!("parent {}", chosen.replace("KEY", "parent"));
        let is_chosen = |id: i64| id <= PARENTS && id % divisor == 0;
        let count = |is_child: bool| {
            rows.keys().filter(|(id, line)| is_chosen(*id) && line.is_some() == is_child).count()
        };
        let parents = count(false);
        let children = count(true);
        // MySQL logs cascades since 9.6.
        let cascaded = if self.engine == Engine::Mariadb { 0 } else { children };
        let value = self.value();
        let kinds = if self.engine == Engine::Postgres { 8 } else { 7 };
        let (statement, effects) = match self.random.random_range(0..kinds) {
            0 => (
                format!("UPDATE parent_# SET amount = {value} WHERE {parent}"),
                vec![("parent", "updated", parents)],
            ),
            1 => (
                format!(
                    "UPDATE parent_# SET name = NULL, note = '{}' WHERE {parent}",
                    self.long_text()
                ),
                vec![("parent", "updated", parents)],
            ),
            2 => (
                format!("DELETE FROM parent_# WHERE {parent}"),
                vec![("parent", "deleted", parents), ("child", "deleted", cascaded)],
            ),
            3 => {
                (format!("DELETE FROM child_# WHERE {child}"), vec![("child", "deleted", children)])
            }
            4 => (
                format!("UPDATE child_# SET line = line + 10 WHERE {child}"),
                vec![("child", "updated", children)],
            ),
            5 => (
                format!("UPDATE parent_# SET id = id + 200 WHERE {parent}"),
                vec![("parent", "updated", parents), ("child", "updated", cascaded)],
            ),
            6 => {
                let ids = Vec::from_iter((1..=PARENTS).step_by(3).flat_map(|id| [id, id + 100]));
                let values =
                    Vec::from_iter(ids.iter().map(|id| format!("({id}, {value}, 'new', NULL)")));
                let insert = format!("INSERT INTO parent_# VALUES {}", values.join(", "));
                let known = ids.iter().filter(|id| rows.contains_key(&(**id, None))).count();
                (
                    self.upsert(&insert, "id", value),
                    vec![("parent", "updated", known), ("parent", "inserted", ids.len() - known)],
                )
            }
            _ => ("TRUNCATE child_#".into(), vec![("child", "emptied", 1)]),
        };
        let effects = effects.into_iter().filter(|(.., rows)| *rows > 0);
        let name = |table: &str| format!("{table}_{}", self.number);
        let counts = effects.map(|(table, kind, rows)| ((name(table), kind.into()), rows as u64));
        let counts = counts.collect();
        let sql = match self.random.random_range(0..3) {
            0 => format!("SAVEPOINT s; DELETE FROM parent_#; ROLLBACK TO SAVEPOINT s; {statement}"),
            1 => format!("SAVEPOINT s; {statement}; RELEASE SAVEPOINT s"),
            _ => statement,
        };
        (self.sql(&sql), counts)
    }
}

/// Returns the rows after the undo, and how many it keeps as they are now.
pub fn undo(before: &Rows, after: &Rows, now: &Rows) -> (Rows, u64) {
    let touched = before.keys().chain(after.keys()).filter(|key| before.get(key) != after.get(key));
    let touched = BTreeSet::from_iter(touched.copied());
    let mut blocked = BTreeSet::new();
    loop {
        let mut result = now.clone();
        let mut kept = BTreeSet::new();
        for key in &touched {
            let reverted = match (before.get(key), after.get(key), now.get(key)) {
                (Some(old), Some(new), Some(live)) => {
                    let set = Vec::from_iter((0..old.len()).filter(|i| old[*i] != new[*i]));
                    let mut row = live.clone();
                    set.iter().for_each(|i| row[*i].clone_from(&old[*i]));
                    let is_untouched = set.iter().all(|i| live[*i] == new[*i]);
                    (is_untouched || row == *live).then_some(Some(row))
                }
                (old, new, live) => (live == new || live == old).then(|| old.cloned()),
            };
            match reverted.filter(|_| !blocked.contains(key)) {
                Some(Some(row)) => _ = result.insert(*key, row),
                Some(None) => _ = result.remove(key),
                None => _ = kept.insert(*key),
            }
        }
        let known = blocked.len();
        // A row that cannot get its former key back stays under the new one, as do those like it.
        for lost in kept.iter().filter(|key| !after.contains_key(key)) {
            let is_alike = |key: &&Key| {
                key.1.is_some() == lost.1.is_some()
                    && before.contains_key(key) != after.contains_key(key)
                    && before.get(key).or(after.get(key)) == before.get(lost)
            };
            let alike = Vec::from_iter(touched.iter().filter(is_alike));
            if alike.iter().any(|key| after.contains_key(key)) {
                blocked.extend(alike.into_iter().filter(|key| now.get(key) == after.get(key)));
            }
        }
        for child in result.keys().filter(|(_, line)| line.is_some()) {
            let parent = (child.0, None);
            let is_restored = !now.contains_key(child);
            let has_successor = kept.contains(&parent) && !after.contains_key(&parent);
            if is_restored && (has_successor || !result.contains_key(&parent)) {
                blocked.insert(*child);
            } else if !result.contains_key(&parent) {
                blocked.insert(parent);
            }
        }
        if blocked.len() == known {
            return (result, kept.len() as u64);
        }
    }
}
