//! Hosts that shut down in turn with the command of `mainstay-shutdown.service`, judged by the
//! durability checker.

use crate::support::{
    CommandOutput, binary, decode_output,
    durability::{CheckedLoad, start_fleet, wait_for_candidates},
    fleet::{Fleet, placement},
    lease,
};
use mainstay_checker::Promise;
use mainstay_testkit::{assert_fast, until};
use std::{process::Command, thread::sleep, time::Duration};

/// With the replicas that can take over.
const CLUSTERS: [(&str, usize); 2] = [("postgres", 1), ("valkey", 2)];

/// The hosts `a`, `b` and `c` have the numbers 0 to 2.
fn shut_down(fleet: &mut Fleet, host: usize) -> CommandOutput {
    let (mut command, data) = match host {
        0 => (Command::new(binary()), fleet.m.data()),
        1 => (fleet.b.command(binary()), fleet.b.data.clone()),
        _ => (fleet.c.command(binary()), fleet.c.data.clone()),
    };
    let told = decode_output(
        command
            .args(["down", "--engines", "--hand-over", "--", "--log", "info", "--data-dir"])
            .arg(data)
            .output()
            .unwrap(),
    );
    assert_eq!(told.code, 0, "{}", told.err);
    match host {
        0 => fleet.m.wait_for_exit(),
        1 => fleet.b.cut_power(),
        _ => fleet.c.cut_power(),
    }
    told
}

fn boot(Fleet { m, b, c, .. }: &mut Fleet, host: usize) {
    match host {
        0 => m.up(),
        1 => b.start(m),
        _ => c.start(m),
    }
}

/// Under clients of the other hosts. Returns what the host's journal would have.
fn reboot(fleet: &mut Fleet, host: usize) -> String {
    let others: Vec<usize> = (0..3).filter(|other| *other != host).collect();
    let mut loads =
        CLUSTERS.map(|(cluster, _)| CheckedLoad::on_hosts(fleet, cluster, false, None, &others));
    for checked in &mut loads {
        checked.promise = Promise::Sync;
        checked.primary();
        checked.load.note_fault("a reboot");
    }
    let told = shut_down(fleet, host);
    // Longer than a primary waits for a replica that has vanished.
    sleep(Duration::from_secs(4));
    boot(fleet, host);
    CLUSTERS
        .iter()
        .for_each(|(cluster, candidates)| wait_for_candidates(&fleet.m, cluster, *candidates));
    for checked in loads {
        let pause = Duration::from_secs_f64(checked.assert_passes().seconds_without_writes[0].1);
        assert_fast("the pause at a reboot", pause, Duration::from_secs(2));
        assert!(
            pause < Duration::from_millis(2900),
            "writes paused for {pause:?}, as without a hand-over: {}",
            told.err
        );
    }
    assert!(!told.err.contains("not handed over"), "{}", told.err);
    assert!(told.err.contains("other hosts keep running"), "{}", told.err);
    told.err
}

#[test]
fn a_primary_with_unlogged_rows_waits_for_its_host() {
    let Some(mut fleet) = start_fleet(&["postgres"], None) else { return };
    wait_for_candidates(&fleet.m, "postgres", 2);
    let before = placement(&fleet.m, "postgres");
    fleet.m.psql("postgres", "create unlogged table carts as select generate_series(1, 100)");
    let moved =
        fleet.m.try_cli(&["node", "move", "postgres", "postgres-1", "--host", "c", "--yes"]);
    assert!(moved.code == 4 && moved.err.contains("public.carts"), "{moved:?}");

    let told = shut_down(&mut fleet, 1).err;
    assert!(told.contains("not handed over") && told.contains("public.carts"), "{told}");
    // A replica would have taken over by then.
    sleep(lease() * 3);
    boot(&mut fleet, 1);
    wait_for_candidates(&fleet.m, "postgres", 2);
    assert_eq!(placement(&fleet.m, "postgres"), before);
    assert_eq!(fleet.m.psql("postgres", "select count(*) from carts"), "100");
}

#[test]
fn each_host_hands_its_primaries_over_and_rejoins() {
    let Some(mut fleet) = start_fleet(&["postgres", "valkey"], None) else { return };
    // The only synchronous replica is on `c`, and `a` gets the primary of Valkey, being in the
    // region of `b`.
    until("a replica is removed", || {
        fleet.m.try_cli(&["node", "remove", "postgres", "postgres-3", "--yes"]).code == 0
    });
    CLUSTERS
        .iter()
        .for_each(|(cluster, candidates)| wait_for_candidates(&fleet.m, cluster, *candidates));

    let told = reboot(&mut fleet, 2);
    assert!(told.contains("no primary had to be handed over"), "{told}");
    assert!(told.contains("2 databases and"), "{told}");
    let told = reboot(&mut fleet, 1);
    assert!(told.contains("postgres-2 has taken over from postgres-1"), "{told}");
    let told = reboot(&mut fleet, 0);
    assert!(told.contains("valkey-1 has taken over from valkey-3"), "{told}");

    let m = &fleet.m;
    assert_eq!(placement(m, "postgres"), "postgres-1@b postgres-2@c*");
    until("the new primary is backed up", || {
        m.cli(&["backup", "list", "postgres"]).to_string().contains("after the promotion")
    });
    let entries = |action| m.cli(&["audit", "list", "--action", action]).as_array().unwrap().len();
    assert_eq!(
        ["hostShutdown", "engineCrashed", "engineKilled", "failover"].map(entries),
        [3, 0, 0, 0]
    );

    fleet.m.kill();
    let told = shut_down(&mut fleet, 2);
    assert!(
        told.err.contains("not handed over: the control plane does not answer"),
        "{}",
        told.err
    );
}
