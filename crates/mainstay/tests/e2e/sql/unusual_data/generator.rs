//! Writes the SQL that makes an untidy database and changes it. The same seed gives the same SQL.

use super::{
    content::{self, Type},
    database::Engine,
};
use mainstay_testkit::tripwire;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};

#[derive(Clone)]
struct Table {
    /// Quoted, as all names here.
    name: String,
    /// Those after `id`.
    columns: Vec<(String, Type)>,
}

#[derive(Clone, Copy)]
enum Definition {
    AddColumns,
    DropColumn,
    RenameColumn,
    RenameTable,
    Index,
    CreateAsSelect,
    Recreate,
    Truncate,
}

pub struct Generator {
    engine: Engine,
    rng: StdRng,
    /// The first has all types, and loses neither columns nor all its rows.
    tables: Vec<Table>,
    numbers: u32,
    sql: String,
}

impl Generator {
    pub fn new(engine: Engine, seed: u64) -> Generator {
        eprintln!("seed {seed}");
        Generator {
            engine,
            rng: StdRng::seed_from_u64(seed),
            tables: vec![],
            numbers: 0,
            sql: String::new(),
        }
    }

    pub fn table_of_all_types(&self) -> &str {
        &self.tables[0].name
    }

    /// For an empty database.
    pub fn beginning(&mut self) -> String {
        self.sql += if self.engine == Engine::Postgres {
            content::POSTGRES_OBJECTS
        } else {
            content::MYSQL_FAMILY_OBJECTS
        };
        self.sql += &if self.engine == Engine::Postgres {
            tripwire::postgres()
        } else {
            tripwire::MYSQL_FAMILY.join(";\n") + ";\n"
        };
        let all = self.create(content::types(self.engine), true);
        let rows =
            all.columns.iter().map(|(_, (_, values))| values.split(" | ").count()).max().unwrap();
        (0..=rows).for_each(|row| self.insert(&all, Some(row)));
        self.tables.push(all);
        for has_key in [true, true, false] {
            let table = self.create_any(has_key);
            self.tables.push(table);
        }
        self.changes()
    }

    /// Only rows change.
    pub fn writes(&mut self) -> String {
        (0..20).for_each(|_| self.write());
        self.finish()
    }

    /// Each kind of DDL, with writes between them.
    pub fn changes(&mut self) -> String {
        use Definition::*;
        let mut all = [
            AddColumns,
            DropColumn,
            RenameColumn,
            RenameTable,
            Index,
            CreateAsSelect,
            Recreate,
            Truncate,
        ];
        all.shuffle(&mut self.rng);
        for definition in all {
            self.define(definition);
            (0..5).for_each(|_| self.write());
        }
        self.finish()
    }

    fn finish(&mut self) -> String {
        let writes = if self.engine == Engine::Postgres {
            content::POSTGRES_WRITES
        } else {
            content::MYSQL_FAMILY_WRITES
        };
        let writes = writes.replace('#', &self.number().to_string());
        let writes = self.with_texts(&writes);
        std::mem::take(&mut self.sql) + &writes
    }

    fn add(&mut self, statement: String) {
        self.sql += &(statement + ";\n");
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.rng.random_range(0..all.len())].clone()
    }

    fn number(&mut self) -> u32 {
        self.numbers += 1;
        self.numbers
    }

    fn name(&mut self) -> String {
        let (quote, more) = if self.engine == Engine::Postgres {
            ("\"", content::POSTGRES_NAMES)
        } else {
            ("`", &[][..])
        };
        let name = self.pick(&[content::NAMES, more].concat());
        format!("{quote}{}{}{quote}", name.replace(quote, &quote.repeat(2)), self.number())
    }

    fn text(&mut self) -> String {
        let text: String =
            (0..self.rng.random_range(1..6)).map(|_| self.pick(content::TEXTS)).collect();
        let escaped = text
            .replace('\\', "\\\\")
            .replace('\'', "''")
            .replace('\n', "\\n")
            .replace('\r', "\\r");
        format!("{}'{escaped}'", if self.engine == Engine::Postgres { "E" } else { "" })
    }

    fn with_texts(&mut self, sql: &str) -> String {
        sql.chars().map(|c| if c == '?' { self.text() } else { c.to_string() }).collect()
    }

    /// The value at this place of the type's list, or any. After the last comes NULL.
    fn value(&mut self, (_, values): Type, place: Option<usize>) -> String {
        let all: Vec<_> = values.split(" | ").chain(["NULL"]).collect();
        let place = place.unwrap_or_else(|| self.rng.random_range(0..all.len()));
        self.with_texts(all[place % all.len()])
    }

    fn create(&mut self, types: Vec<Type>, has_key: bool) -> Table {
        let table = Table {
            name: self.name(),
            columns: types.into_iter().map(|kind| (self.name(), kind)).collect(),
        };
        let columns: Vec<_> =
            table.columns.iter().map(|(name, (kind, _))| format!("{name} {kind}")).collect();
        self.add(format!(
            "CREATE TABLE {} (id integer{}, {})",
            table.name,
            if has_key { " PRIMARY KEY" } else { "" },
            columns.join(", ")
        ));
        table
    }

    fn create_any(&mut self, has_key: bool) -> Table {
        let types = (0..6).map(|_| self.pick(&content::types(self.engine))).collect();
        let table = self.create(types, has_key);
        (0..4).for_each(|_| self.insert(&table, None));
        if !has_key {
            self.add(format!("INSERT INTO {0} SELECT * FROM {0}", table.name));
        }
        table
    }

    fn insert(&mut self, table: &Table, place: Option<usize>) {
        let values: Vec<_> =
            table.columns.iter().map(|(_, kind)| self.value(*kind, place)).collect();
        let id = self.number();
        self.add(format!("INSERT INTO {} VALUES ({id}, {})", table.name, values.join(", ")));
    }

    fn write(&mut self) {
        let at = self.rng.random_range(0..self.tables.len());
        let table = self.tables[at].clone();
        let name = &table.name;
        let (column, kind) = self.pick(&table.columns);
        let some = format!("WHERE id % 4 = {}", self.rng.random_range(0..4));
        let update = format!("UPDATE {name} SET {column} = {} {some}", self.value(kind, None));
        match self.rng.random_range(0..8) {
            0 | 1 => self.add(update),
            2 => self.add(format!("UPDATE {name} SET id = -id {some}")),
            3 if at > 0 => self.add(format!("DELETE FROM {name} {some}")),
            4 => self.add(format!("BEGIN; DELETE FROM {name}; ROLLBACK")),
            5 => self.add(format!(
                "BEGIN; {update}; SAVEPOINT s; DELETE FROM {name}; ROLLBACK TO SAVEPOINT s; COMMIT"
            )),
            _ => self.insert(&table, None),
        }
    }

    fn define(&mut self, definition: Definition) {
        let spares_first = matches!(
            definition,
            Definition::DropColumn | Definition::Recreate | Definition::Truncate
        );
        let at = self.rng.random_range(usize::from(spares_first)..self.tables.len());
        let mut table = self.tables[at].clone();
        let new = self.name();
        let name = table.name.clone();
        let column = self.rng.random_range(0..table.columns.len());
        match definition {
            Definition::AddColumns => {
                let kind = self.pick(&content::types(self.engine));
                let filled = self.name();
                self.add(format!("ALTER TABLE {name} ADD {new} {}, ADD {filled} varchar(200) DEFAULT 'it''s größe'", kind.0));
                table.columns.extend([(new, kind), (filled, ("varchar(200)", "?"))]);
            }
            Definition::DropColumn => {
                self.add(format!("ALTER TABLE {name} DROP {}", table.columns.remove(column).0))
            }
            Definition::RenameColumn => {
                self.add(format!(
                    "ALTER TABLE {name} RENAME COLUMN {} TO {new}",
                    table.columns[column].0
                ));
                table.columns[column].0 = new;
            }
            Definition::RenameTable => {
                self.add(format!("ALTER TABLE {name} RENAME TO {new}"));
                table.name = new;
            }
            Definition::Index => self.add(format!("CREATE INDEX {new} ON {name} (id DESC)")),
            Definition::CreateAsSelect => {
                self.add(format!("CREATE TABLE {new} AS SELECT * FROM {name}"));
                self.tables.push(Table { name: new, ..table.clone() });
            }
            Definition::Recreate => {
                self.add(format!("DROP TABLE {name}"));
                let has_key = self.rng.random();
                table = self.create_any(has_key);
            }
            Definition::Truncate => self.add(format!("TRUNCATE TABLE {name}")),
        }
        self.tables[at] = table;
    }
}
