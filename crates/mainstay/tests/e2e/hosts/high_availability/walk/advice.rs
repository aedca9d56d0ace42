//! Does what an operator would: looks for problems, and runs the commands that they come with.

use super::{CLUSTERS, Walk};
use mainstay_testkit::until_within;
use serde_json::Value;
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

const TIMEOUT: Duration = Duration::from_secs(420);
/// A command is run once it was advised for this long, and again after as long.
const ADVICE_DELAY: Duration = Duration::from_secs(25);
const USAGE_ERROR: i32 = 2;
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// These are about the machine that all hosts of the test share.
const IGNORED_ALERTS: [&str; 3] = ["cpu_high", "memory_high", "limits_missing"];

#[derive(Debug)]
struct Problem {
    sentence: String,
    commands: Vec<String>,
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The operator waits for running work rather than cancel it.
pub(super) fn quoted_commands(text: &str) -> Vec<String> {
    let quoted = text.split('`').skip(1).step_by(2);
    let commands = quoted.filter(|words| {
        words.starts_with("mainstay ") && !words.starts_with("mainstay operation cancel ")
    });
    let complete = commands.flat_map(|command| {
        CLUSTERS.map(|cluster| command.replace("CLUSTER", cluster).replace("STORAGE", "vault"))
    });
    let mut complete = Vec::from_iter(complete);
    complete.dedup();
    complete
}

/// Takes the first remedy if that loses nothing or only a replica's data, and otherwise the quoted
/// commands. The operator knows that no host is permanently lost.
fn problem(subject: &str, described: &Value, remedies: &Value) -> Problem {
    let remedy = &remedies[0];
    let is_harmless = remedy["loss"] == "none" || remedy["action"] == "resync";
    let mut commands = match remedy["command"].as_str().filter(|_| is_harmless) {
        Some(command) => vec![command.into()],
        None => quoted_commands(described["sentence"].as_str().unwrap_or_default()),
    };
    commands.retain(|command| !command.ends_with("--gone"));
    let sentence = format!("{subject}: {} {}", described["sentence"], remedy["title"]);
    Problem { sentence, commands }
}

impl Walk {
    fn problems(&self) -> Vec<Problem> {
        let mut problems = vec![];
        for alert in items(&self.ask("alert list")) {
            let kind = alert["kind"].as_str().unwrap();
            if !IGNORED_ALERTS.contains(&kind) {
                problems.push(problem(kind, alert, &alert["remedies"]));
            }
        }
        let availability = self.ask("control-plane ha show");
        if availability["ready"] != true {
            problems.push(problem("Mainstay", &availability, &Value::Null));
        }
        for name in CLUSTERS {
            let cluster = self.ask(&format!("cluster show {name}"));
            if cluster["status"] != "running" || cluster["survives_host_loss"] != true {
                let remedies = self
                    .installation
                    .json(self.installation.leader(), &format!("cluster repair {name}"));
                let subject = format!("{name} is {}", cluster["status"]);
                problems.push(problem(&subject, &cluster["host_failover"], &remedies["remedies"]));
            }
        }
        problems
    }

    /// Runs a command as Mainstay has printed it, and confirms it if asked to.
    pub(super) fn follow(&self, command: &str) -> bool {
        let line =
            command.trim_start_matches("mainstay ").replace("FILE", &self.installation.kit());
        self.writers.note_fault(&line);
        let leader = self.installation.leader();
        let mut output = self.installation.run(leader, &line);
        if output.code == USAGE_ERROR {
            output = self.installation.run(leader, &format!("{line} --yes"));
        }
        self.log_result(&line, &output);
        output.code == 0
    }

    pub(super) fn follow_advice_until_healthy(&mut self) {
        let mut advised_since = BTreeMap::<String, Instant>::new();
        let mut known = vec![];
        until_within(TIMEOUT, "the installation is healthy", || {
            let problems = self.problems();
            advised_since
                .retain(|command, _| problems.iter().any(|p| p.commands.contains(command)));
            for Problem { sentence, commands } in &problems {
                if !known.contains(sentence) {
                    self.log(sentence);
                    known.push(sentence.clone());
                }
                for command in commands {
                    let since = advised_since.entry(command.clone()).or_insert_with(Instant::now);
                    if since.elapsed() > ADVICE_DELAY {
                        self.follow(command);
                        *since = Instant::now();
                    }
                }
            }
            if problems.is_empty() {
                return Ok(());
            }
            std::thread::sleep(POLL_INTERVAL);
            Err(problems)
        });
    }
}
