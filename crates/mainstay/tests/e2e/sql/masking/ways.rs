//! The copy's most privileged login searches after each way in which the copy can get its data.

use super::{MARKER, Shop};
use crate::{storage::pitr, support::clients::run_when_unlocked};
use mainstay_testkit::until;
use std::{thread::sleep, time::Duration};

impl Shop {
    /// Leaves a row that appears when a client commits it. PostgreSQL allows none by default.
    fn prepare_transaction(&self) {
        if self.is_postgres() {
            return;
        }
        let prepare = format!(
            "XA START 'late'; INSERT INTO people VALUES (100, 'person', '{MARKER}', 0);
             XA END 'late'; XA PREPARE 'late'"
        );
        self.run(&self.m.credentials("shop"), &prepare);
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
        pitr::wait_until_restorable(&self.m, "shop", moment);
        pitr::format_micros(moment)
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

fn no_way_leaves_the_marker(engine: &'static str) {
    let Some(mut shop) = Shop::create(engine, &[]) else { return };
    shop.m.cli(&["cluster", "pitr", "on", "shop"]);
    shop.prepare_transaction();
    run_when_unlocked(&shop.m, &["backup", "create", "shop"]);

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

    let moment = shop.archived_moment();
    let until_moment = ["--until", &moment, "--from-cluster", "shop", "--to", "staging", "--yes"];
    run_when_unlocked(&shop.m, &[&["restore", "run"][..], &until_moment[..]].concat());
    shop.assert_masked("staging", "a point in time");

    let backup = shop.m.cli(&["backup", "list", "shop"])[0]["id"].as_str().unwrap().to_string();
    run_when_unlocked(&shop.m, &["restore", "run", &backup, "--to", "staging", "--delta", "--yes"]);
    shop.assert_masked("staging", "a delta restore");

    run_when_unlocked(&shop.m, &["node", "add", "staging"]);
    run_when_unlocked(&shop.m, &["cluster", "refresh", "staging", "--yes"]);
    shop.assert_masked("staging", "a refresh");
    run_when_unlocked(&shop.m, &["node", "promote", "staging", "staging-2", "--yes"]);
    shop.assert_masked("staging", "a replica");
    shop.delete("staging");

    shop.copy_latest_with_a_kill();
}

#[test]
fn postgres() {
    no_way_leaves_the_marker("postgres");
}

#[test]
fn mariadb() {
    no_way_leaves_the_marker("mariadb");
}

#[test]
fn mysql() {
    no_way_leaves_the_marker("mysql");
}
