//! Mainstay is killed at each step of a copy and of a refresh, or a user skips or abandons that
//! step. The copy is then masked, or serves nothing.

use super::{MARKER, SCRIPT, Shop};
use crate::support::{clients::run_when_unlocked, decode_output};
use mainstay_control::ops::{
    backups::first_backup::FIRST_BACKUP,
    restores::{restore_in_place::RestoreInPlace, restore_new::RestoreNew},
};
use mainstay_operations::{Operation, Step, StepKind};
use mainstay_testkit::{saw, until};
use serde_json::Value;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// After a skipped step, a later one may wait for minutes for what was left out.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy, PartialEq)]
enum Way {
    Copy,
    Refresh,
}

impl Way {
    fn kind(self) -> &'static str {
        if self == Way::Copy { RestoreNew::KIND } else { RestoreInPlace::KIND }
    }

    /// A new copy leaves out the steps that a refresh does, and gets no backup.
    fn steps(self) -> impl Iterator<Item = &'static Step> {
        let all = if self == Way::Copy { RestoreNew::STEPS } else { RestoreInPlace::STEPS };
        all.iter()
            .filter(|step| !RestoreInPlace::SKIPPED_IN_REFRESH.contains(&step.name))
            .filter(move |step| self == Way::Refresh || step.name != FIRST_BACKUP)
    }
}

struct Trial {
    shop: Shop,
    way: Way,
    pause_dir: TempDir,
    /// The number of copies so far. One that an interruption has broken is replaced.
    copies: usize,
}

impl Trial {
    fn start(engine: &'static str, way: Way) -> Option<Trial> {
        let pause_dir = tempfile::tempdir().unwrap();
        let shop = Shop::create(engine, &["--pause-dir", pause_dir.path().to_str().unwrap()])?;
        run_when_unlocked(&shop.m, &["backup", "create", "shop"]);
        Some(Trial { shop, way, pause_dir, copies: 0 })
    }

    fn name(&self) -> String {
        format!("staging{}", self.copies)
    }

    fn is_running(&self) -> bool {
        let shown = self.shop.m.try_cli(&["cluster", "show", &self.name()]);
        shown.code == 0 && shown.json()["status"] == "running"
    }

    /// Before the script masks anything, it sleeps for as many seconds as the data says.
    fn script(&self) -> String {
        let sleep = if self.shop.is_postgres() { "pg_sleep" } else { "SLEEP" };
        format!("SELECT {sleep}(max(runs)) FROM people; {SCRIPT}")
    }

    /// Chooses a free name for a copy, or makes sure that there is a running copy to refresh.
    fn prepare(&mut self) {
        if self.way == Way::Refresh && self.is_running() {
            return;
        }
        // This only frees memory, so it may fail.
        self.shop.m.try_cli(&["cluster", "delete", &self.name(), "--skip-final-backup", "--yes"]);
        self.copies += 1;
        if self.way == Way::Refresh {
            let made = self.shop.copy(&self.name(), &self.script(), &[]);
            assert_eq!(made.code, 0, "{made:?}");
        }
    }

    /// Starts the operation, which will pause at these points, and returns its ID.
    fn begin(&mut self, points: &[String]) -> String {
        self.prepare();
        for point in points {
            let file = self.pause_dir.path().join(format!("{}.{point}", self.way.kind()));
            std::fs::write(file, "").unwrap();
        }
        let name = self.name();
        until("the operation begins", || {
            let begun = match self.way {
                Way::Copy => self.shop.copy(&name, &self.script(), &["--no-wait"]),
                Way::Refresh => {
                    self.shop.m.try_cli(&["cluster", "refresh", &name, "--yes", "--no-wait"])
                }
            };
            (begun.code == 0).then(|| begun.json()["id"].as_str().unwrap().to_string())
        })
    }

    fn show(&self, operation: &str) -> Value {
        saw(self.shop.m.cli(&["operation", "show", operation]))
    }

    /// Waits until the operation is at its next pause point.
    fn wait_for_pause(&self, operation: &str) {
        until("the operation pauses", || {
            let shown = self.show(operation);
            assert!(shown["finished_at"].is_null(), "{shown}");
            std::fs::remove_file(self.pause_dir.path().join("paused")).is_ok()
        });
    }

    /// Returns whether the server has accepted the action.
    fn decide(&self, operation: &str, action: &str) -> bool {
        let path = format!("/operations/{operation}/{action}");
        let answer = saw(self.shop.request(&self.shop.admin_token(), &path, &["-X", "POST"]));
        (200..300).contains(&answer.0)
    }

    /// Reads through the endpoint, and through the data browser, which does not need the endpoint.
    /// Returns whether the endpoint has served the rows.
    #[track_caller]
    fn assert_no_marker(&self, when: &str) -> bool {
        const SQL: &str = "SELECT mail FROM people";
        let name = self.name();
        let browsed = self.shop.m.try_cli(&["cluster", "browse", &name, "people"]);
        assert!(!browsed.out.contains(MARKER), "{when}: {browsed:?}");
        if self.shop.m.try_cli(&["cluster", "credentials", &name]).code != 0 {
            return false;
        }
        let login = self.shop.m.credentials(&name);
        if login.host.is_empty() {
            return false;
        }
        // An endpoint that pauses its clients would let them wait much longer.
        let answer = if self.shop.is_postgres() {
            let mut psql = login.psql_command();
            decode_output(psql.env("PGCONNECT_TIMEOUT", "2").args(["-c", SQL]).output().unwrap())
        } else {
            self.shop.send(&login, SQL, &["--connect-timeout=2"])
        };
        assert!(!answer.out.contains(MARKER), "{when}: {answer:?}");
        answer.out.contains("hidden")
    }

    /// Interrupts the operation where it is, skips the step if asked to, and abandons whatever
    /// then does not end by itself.
    fn interrupt(&self, operation: &str, action: &str, at: &str) {
        let when = format!("{action} at {at}");
        assert!(self.decide(operation, "force-cancel"), "{when}: {}", self.show(operation));
        assert!(self.decide(operation, action), "{when}: {}", self.show(operation));
        let begun = Instant::now();
        let ended = until("the operation ends", || {
            let shown = self.show(operation);
            if shown["finished_at"].is_string() {
                return Some(shown);
            }
            if shown["status"] == "stuck" || begun.elapsed() > STEP_TIMEOUT {
                self.assert_no_marker(&when);
                self.decide(operation, "force-cancel");
                self.decide(operation, "abandon");
            }
            None
        });
        // A user would try this next. It is refused if the copy is gone or has to stay closed.
        self.shop.m.try_cli(&["cluster", "start", &self.name(), "--timeout", "20"]);
        let serves = self.assert_no_marker(&when);
        eprintln!("{when}: {}; the copy serves: {serves}", ended["status"]);
    }
}

/// One operation is killed before each step, and again after the step's effect.
fn kill_at_each_step(engine: &'static str, way: Way) {
    let Some(mut trial) = Trial::start(engine, way) else { return };
    let mut points = vec![];
    for step in way.steps() {
        points.push(step.name.to_string());
        if step.kind == StepKind::Effect {
            points.push(format!("{}.done", step.name));
        }
    }
    let operation = trial.begin(&points);
    for point in &points {
        trial.wait_for_pause(&operation);
        trial.assert_no_marker(&format!("after the kills up to {point}"));
        trial.shop.m.kill();
        trial.shop.m.up();
    }
    let ended = until("the operation ends", || {
        Some(trial.show(&operation)).filter(|shown| shown["finished_at"].is_string())
    });
    assert_eq!(ended["status"], "succeeded", "{ended}");
    until("the copy serves", || trial.assert_no_marker("after the kills"));
    trial.shop.assert_masked(&trial.name(), "after the kills");
}

/// Each step needs an operation of its own, so several tests share them: this one takes every
/// `parts`-th step, beginning with the step `part`.
fn interrupt_at_each_step(engine: &'static str, way: Way, action: &str, part: usize, parts: usize) {
    let Some(mut trial) = Trial::start(engine, way) else { return };
    for step in way.steps().skip(part).step_by(parts) {
        let operation = trial.begin(&[step.name.to_string()]);
        trial.wait_for_pause(&operation);
        trial.interrupt(&operation, action, step.name);
    }
}

/// Only here does the node's directory have complete data that is not masked yet.
fn interrupt_the_script(engine: &'static str, way: Way) {
    let Some(mut trial) = Trial::start(engine, way) else { return };
    if way == Way::Refresh {
        // The copy is made while its script is still quick.
        trial.prepare();
    }
    trial.shop.run(&trial.shop.m.credentials("shop"), "UPDATE people SET runs = 15");
    run_when_unlocked(&trial.shop.m, &["backup", "create", "shop"]);
    for action in ["skip", "abandon"] {
        let operation = trial.begin(&[]);
        until("the script runs", || {
            trial.show(&operation)["sentence"].to_string().contains("running the script")
        });
        trial.interrupt(&operation, action, "the script");
    }
}

macro_rules! steps_test {
    ($(#[$slow:meta])* $name:ident, $way:ident, $action:expr, $part:expr, $parts:expr) => {
        #[test]
        $(#[$slow])*
        fn $name() {
            interrupt_at_each_step(ENGINE, Way::$way, $action, $part, $parts);
        }
    };
}

/// Defines a module with the tests of one engine. The attributes apply to the many tests that skip
/// or abandon single steps.
macro_rules! tests {
    ($(#[$slow:meta])* $engine:ident) => {
        mod $engine {
            use super::{Way, interrupt_at_each_step, interrupt_the_script, kill_at_each_step};

            const ENGINE: &str = stringify!($engine);

            #[test]
            fn kill_copy() {
                kill_at_each_step(ENGINE, Way::Copy);
            }

            #[test]
            fn kill_refresh() {
                kill_at_each_step(ENGINE, Way::Refresh);
            }

            #[test]
            fn script_of_copy() {
                interrupt_the_script(ENGINE, Way::Copy);
            }

            #[test]
            fn script_of_refresh() {
                interrupt_the_script(ENGINE, Way::Refresh);
            }

            steps_test!($(#[$slow])* steps_skip_copy_1, Copy, "skip", 0, 2);
            steps_test!($(#[$slow])* steps_skip_copy_2, Copy, "skip", 1, 2);
            steps_test!($(#[$slow])* steps_skip_refresh_1, Refresh, "skip", 0, 3);
            steps_test!($(#[$slow])* steps_skip_refresh_2, Refresh, "skip", 1, 3);
            steps_test!($(#[$slow])* steps_skip_refresh_3, Refresh, "skip", 2, 3);
            steps_test!($(#[$slow])* steps_abandon_copy_1, Copy, "abandon", 0, 2);
            steps_test!($(#[$slow])* steps_abandon_copy_2, Copy, "abandon", 1, 2);
            steps_test!($(#[$slow])* steps_abandon_refresh_1, Refresh, "abandon", 0, 3);
            steps_test!($(#[$slow])* steps_abandon_refresh_2, Refresh, "abandon", 1, 3);
            steps_test!($(#[$slow])* steps_abandon_refresh_3, Refresh, "abandon", 2, 3);
        }
    };
}

tests!(postgres);
tests!(
    #[ignore = "together they take minutes; make soak runs them"]
    mariadb
);
tests!(
    #[ignore = "together they take minutes; make soak runs them"]
    mysql
);
