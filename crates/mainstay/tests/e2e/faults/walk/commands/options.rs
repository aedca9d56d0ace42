//! Commands for the options of the cluster, and commands that must be refused.

use crate::faults::walk::{Walk, client::Engine};
use rand::{RngExt, seq::IteratorRandom};

/// Locks the clients out, and lets them in again.
pub fn allow_list(walk: &mut Walk) -> Option<()> {
    walk.run("cluster allow shop --set 192.0.2.0/24")?;
    assert!(walk.client.try_read().is_err(), "a client that is not in the allow-list connects");
    if walk.rng.random() {
        walk.run_until_accepted("cluster allow shop --clear");
        walk.model.allow_list.clear();
    } else {
        walk.run_until_accepted("cluster allow shop --add 127.0.0.0/8,10.77.0.0/24");
        walk.model.allow_list =
            ["192.0.2.0/24", "127.0.0.0/8", "10.77.0.0/24"].map(String::from).into();
    }
    Some(())
}

/// Of the walk's clients only `psql` uses TLS, so plain text is allowed again.
pub fn require_tls(walk: &mut Walk) -> Option<()> {
    walk.run("cluster tls shop require")?;
    let read = walk.client.try_read();
    assert_eq!(
        read.is_ok(),
        walk.client.engine == Engine::Postgres && !walk.model.stopped,
        "{read:?}"
    );
    walk.run_until_accepted("cluster tls shop allow");
    Some(())
}

pub fn pooling(walk: &mut Walk) -> Option<()> {
    let modes = [None, Some("transaction"), Some("session")];
    let mode =
        modes.into_iter().filter(|mode| *mode != walk.model.pool_mode).choose(&mut walk.rng)?;
    walk.run(&format!("cluster pooling shop {}", mode.unwrap_or("off")))?;
    walk.model.pool_mode = mode;
    Some(())
}

pub fn protect(walk: &mut Walk) -> Option<()> {
    walk.run(&format!("cluster protect shop {}", on_off(!walk.model.protected)))?;
    walk.model.protected = !walk.model.protected;
    if walk.model.protected {
        walk.expect_refusal("cluster delete shop");
    }
    Some(())
}

pub fn failover(walk: &mut Walk) -> Option<()> {
    walk.run(&format!("cluster failover shop {}", on_off(!walk.model.auto_failover)))?;
    walk.model.auto_failover = !walk.model.auto_failover;
    Some(())
}

/// The window is half a day away, so that it does not restart the nodes in the middle of another
/// command.
pub fn maintenance_window(walk: &mut Walk) -> Option<()> {
    let hour = (jiff::Timestamp::now().to_zoned(jiff::tz::TimeZone::UTC).hour() + 12) % 24;
    let times = format!("{hour:02}:00-{hour:02}:45");
    walk.run(&format!("cluster maintenance shop --window {times} --time-zone UTC --auto-upgrade on --weekly-restart on"))?;
    assert_eq!(
        walk.m.cli(&["cluster", "show", "shop"])["maintenance_window"]["window"],
        format!("daily {times}")
    );
    if walk.rng.random() {
        walk.run_until_accepted("cluster maintenance shop --window off");
        assert!(walk.m.cli(&["cluster", "show", "shop"])["maintenance_window"].is_null());
    }
    Some(())
}

pub fn mistakes(walk: &mut Walk) -> Option<()> {
    let primary = walk.primary();
    walk.expect_refusal(&format!("node remove shop {primary}"));
    walk.expect_refusal(&format!("cluster resync shop --node {primary}"));
    walk.expect_refusal(&format!("db-user create shop {} --access owner", walk.client.login.user));
    walk.expect_refusal("cluster settings shop --set no_such_setting=1");
    walk.expect_refusal("cluster resize shop --cpus 9999 --memory 1GB");
    Some(())
}

fn on_off(is_on: bool) -> &'static str {
    if is_on { "on" } else { "off" }
}
