//! A random walk: documented commands in a seeded random order on a real cluster, under a writer.
//! After each step the engine's own client must see what a small model says. A command may be
//! refused, and has then changed nothing; it may not fail.

mod checks;
pub mod client;
mod commands;
pub mod deck;
mod model;
mod settings;

use crate::support::{
    Mainstay,
    fleet::{FIRST_HOST, Fleet},
    unpacked_dir,
};
use client::{Client, Engine, Writer};
use commands::{COMMANDS, Command, Needs};
use deck::Deck;
use mainstay_model::amount::format_size;
use model::Model;
use rand::{SeedableRng, rngs::StdRng, seq::SliceRandom};
use serde_json::Value;
use settings::Settings;
use std::{collections::BTreeMap, time::Instant};

const LONG_STEPS: usize = 112;
/// Every short walk has these steps, and [`SHORT_DRAWS`] others.
const SHORT_STEPS: [&str; 7] =
    ["resize", "set", "reset", "set, restart and reset", "promote", "undo", "rotate user"];
const SHORT_DRAWS: usize = 4;
/// These steps get data back without copying all of it. Their walk has those that the engine
/// supports.
const RECOVERY_STEPS: [&str; 5] =
    ["rewind", "undo delta restore", "restore a table", "restore a database", "copy latest"];
/// The exit codes for wrong usage, not found and conflict. An operation that has begun and does not
/// succeed has another one.
const REFUSALS: [i32; 3] = [2, 3, 4];

macro_rules! for_each_engine {
    ($module:ident, $walk:ident $(, #[$attribute:meta])?) => {
        mod $module {
            #[test]
            $(#[$attribute])?
            fn postgres() {
                super::$walk(super::Engine::Postgres);
            }
            #[test]
            $(#[$attribute])?
            fn mariadb() {
                super::$walk(super::Engine::Mariadb);
            }
            #[test]
            $(#[$attribute])?
            fn valkey() {
                super::$walk(super::Engine::Valkey);
            }
        }
    };
}

for_each_engine!(short, short_walk);
for_each_engine!(recovery, recovery_walk);
for_each_engine!(long, long_walk, #[ignore = "it takes minutes; make soak runs it"]);
for_each_engine!(hosts, long_walk_on_three_hosts, #[ignore = "it takes minutes; make soak runs it"]);

fn short_walk(engine: Engine) {
    let Some(m) = one_host(engine) else { return };
    let mut walk = Walk::start(&m, None, engine);
    let mut steps = Vec::from(SHORT_STEPS.map(commands::named));
    let mut deck = Deck::new(walk.commands());
    steps.extend((0..SHORT_DRAWS).map(|_| deck.draw(&mut walk.rng)));
    walk.take_shuffled(steps);
}

fn recovery_walk(engine: Engine) {
    let Some(m) = one_host(engine) else { return };
    let mut walk = Walk::start(&m, None, engine);
    let steps = walk
        .commands()
        .into_iter()
        .filter(|command| RECOVERY_STEPS.contains(&command.name))
        .collect();
    walk.take_shuffled(steps);
}

fn long_walk(engine: Engine) {
    let Some(m) = one_host(engine) else { return };
    Walk::start(&m, None, engine).cover_everything();
}

fn long_walk_on_three_hosts(engine: Engine) {
    let Some(mut flags) = engine_flags(engine) else { return };
    let Some(etcd) = unpacked_dir("etcd") else { return };
    flags.push(format!("--engine-dir={}", etcd.display()));
    let Some(fleet) = Fleet::start_with(
        &Vec::from_iter(flags.iter().map(String::as_str)),
        &["--endpoint-address", FIRST_HOST],
    ) else {
        return;
    };
    Walk::start(&fleet.m, Some(&fleet), engine).cover_everything();
}

fn one_host(engine: Engine) -> Option<Mainstay> {
    Some(Mainstay::start_with(&Vec::from_iter(engine_flags(engine)?.iter().map(String::as_str))))
}

fn engine_flags(engine: Engine) -> Option<Vec<String>> {
    match engine {
        Engine::Postgres => Some(vec![]),
        _ => Some(vec![format!("--engine-dir={}", unpacked_dir(engine.name())?.display())]),
    }
}

/// Returns the plans that the machine can hold. All get less disk space than they have from the
/// start, as tests often run in memory.
fn offer_plans(m: &Mainstay) -> Vec<String> {
    let section = |plan: &Value| {
        let memory = format_size(plan["memory_bytes"].as_u64().unwrap());
        format!(
            "[{}]\ncpus = {}\nmemory = \"{memory}\"\ndisk = \"5GB\"\n",
            text(&plan["name"]),
            plan["cpus"]
        )
    };
    let file: String = items(&m.cli(&["plan", "list"]))
        .filter(|plan| plan["shared"] == false)
        .map(section)
        .collect();
    std::fs::write(m.data().join("plans.toml"), file).unwrap();
    items(&m.cli(&["plan", "list"]))
        .filter(|plan| plan["unavailable"].is_null())
        .map(|plan| text(&plan["name"]))
        .collect()
}

#[derive(Debug, Default)]
struct Outcomes {
    succeeded: usize,
    refused: usize,
}

/// The cluster `shop`, and what is expected of it.
struct Walk<'a> {
    m: &'a Mainstay,
    fleet: Option<&'a Fleet>,
    seed: u64,
    rng: StdRng,
    /// The cluster's own user at the read-write endpoint.
    client: Client,
    writer: Writer,
    model: Model,
    settings: Settings,
    plans: Deck<String>,
    /// The plans that no resize has led to yet.
    plans_left: Vec<String>,
    outcomes: BTreeMap<&'static str, Outcomes>,
    history: Vec<String>,
}

impl<'a> Walk<'a> {
    fn start(m: &'a Mainstay, fleet: Option<&'a Fleet>, engine: Engine) -> Self {
        let plans = offer_plans(m);
        let replicas = if fleet.is_some() { 2 } else { 1 };
        m.cli(&[
            "cluster",
            "create",
            "shop",
            "--engine",
            engine.name(),
            "--plan",
            "small",
            "--replicas",
            &replicas.to_string(),
        ]);
        let client = Client { engine, login: m.credentials("shop") };
        client.create_table();
        let seed = mainstay_testkit::next_seed();
        let mut walk = Walk {
            m,
            fleet,
            seed,
            rng: StdRng::seed_from_u64(seed),
            client,
            writer: Writer::default(),
            model: Model {
                nodes: replicas + 1,
                plan: Some("small".into()),
                auto_failover: true,
                ..Model::default()
            },
            settings: Settings::read(m),
            plans: Deck::new(plans.clone()),
            plans_left: plans,
            outcomes: BTreeMap::new(),
            history: vec![],
        };
        walk.check();
        walk
    }

    /// The commands for this engine and these hosts, each as often as its weight says.
    fn commands(&self) -> Vec<&'static Command> {
        let applies = |command: &&Command| match command.needs {
            Needs::Nothing => true,
            Needs::Sql => self.client.engine != Engine::Valkey,
            Needs::Postgres => self.client.engine == Engine::Postgres,
            Needs::Hosts => self.fleet.is_some(),
        };
        COMMANDS
            .iter()
            .filter(applies)
            .flat_map(|command| std::iter::repeat_n(command, command.weight))
            .collect()
    }

    fn take_shuffled(&mut self, mut steps: Vec<&'static Command>) {
        steps.shuffle(&mut self.rng);
        // A command is refused while a backup runs that an earlier step has caused, so it gets
        // further attempts.
        for command in steps {
            assert!(
                (0..3).any(|_| self.step(command).is_some()),
                "{} is always refused",
                command.name
            );
        }
    }

    fn cover_everything(&mut self) {
        let mut deck = Deck::new(self.commands());
        for number in 1..=LONG_STEPS {
            let command = deck.draw(&mut self.rng);
            self.note(format!("step {number}"));
            if self.step(command).is_none() && !self.has_succeeded(command) {
                deck.put_at_bottom(command);
            }
        }
        eprintln!("{:?}", self.outcomes);
        let never: Vec<_> = self
            .commands()
            .into_iter()
            .filter(|command| !self.has_succeeded(command))
            .map(|c| c.name)
            .collect();
        assert!(never.is_empty(), "these commands never succeeded: {never:?}");
        assert!(self.plans_left.is_empty(), "no resize led to these plans: {:?}", self.plans_left);
        assert!(
            self.settings.left.is_empty(),
            "these settings were not set and reset: {:?}",
            self.settings.left
        );
    }

    fn has_succeeded(&self, command: &Command) -> bool {
        self.outcomes.get(command.name).is_some_and(|outcomes| outcomes.succeeded > 0)
    }

    /// Runs the command and compares the cluster with the model. `None` means that the command was
    /// refused.
    fn step(&mut self, command: &'static Command) -> Option<()> {
        let outcome = (command.run)(self);
        let outcomes = self.outcomes.entry(command.name).or_default();
        match outcome {
            Some(()) => outcomes.succeeded += 1,
            None => outcomes.refused += 1,
        }
        self.check();
        outcome
    }

    /// Runs a command line under the writer, and returns its output unless it was refused.
    fn run(&mut self, line: &str) -> Option<Value> {
        self.note(format!("mainstay {line}"));
        let words: Vec<&str> =
            line.split_whitespace().chain(["--yes", "--timeout", "5m"]).collect();
        let began = Instant::now();
        let output =
            self.writer.during(&self.client, &mut self.model.data, || self.m.try_cli(&words));
        if REFUSALS.contains(&output.code) {
            self.note(format!(
                "  refused: {}",
                output.err.trim().lines().last().unwrap_or_default()
            ));
            return None;
        }
        assert_eq!(output.code, 0, "mainstay {line}: {output:?}");
        eprintln!("  done in {:.1?}", began.elapsed());
        Some(if output.out.trim().is_empty() { Value::Null } else { output.json() })
    }

    /// Repeats a command until it is accepted. Only another operation may delay it.
    fn run_until_accepted(&mut self, line: &str) {
        mainstay_testkit::until(line, || self.run(line));
    }

    fn expect_refusal(&mut self, line: &str) {
        assert!(self.run(line).is_none(), "mainstay {line} was not refused");
    }

    fn note(&mut self, line: String) {
        eprintln!("{line}");
        self.history.push(line);
    }
}

impl Drop for Walk<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let test = std::thread::current().name().unwrap_or_default().to_string();
            let soak = if mainstay_testkit::soaks() { " --soak" } else { "" };
            eprintln!(
                "the walk with seed {} until it failed:\n{}",
                self.seed,
                self.history.join("\n")
            );
            eprintln!(
                "to repeat it: scripts/test.sh{soak} --seed {} mainstay/e2e::{test}",
                self.seed
            );
        }
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().unwrap_or_else(|| panic!("this is no list: {list}")).iter()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("this is no text: {value}")).into()
}
