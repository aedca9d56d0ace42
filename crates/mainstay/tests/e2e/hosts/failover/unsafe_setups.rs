//! Deliberately unsafe failover setups. The durability checker must report a violation for each.

use crate::{
    hosts::failover::failures::{Run, reset_cluster, start_run, wait},
    support::{
        durability::{CheckedLoad, signal, start_fleet},
        fleet::{Fleet, placement},
    },
};
use mainstay_checker::{Promise, Violation};
use mainstay_testkit::until;
use rustix::{
    process::Signal,
    thread::{LinkNameSpaceType, move_into_link_name_space},
};
use std::{
    net::{Shutdown, TcpListener, TcpStream},
    os::{fd::AsFd, unix::fs::MetadataExt},
    process::Stdio,
};

fn is_caught(mut run: Run, violation: Violation) {
    let checked = run.all.pop().unwrap();
    let cluster = checked.cluster;
    assert!(checked.report().violations.contains_key(&violation));
    until("the takeover is recorded", || !placement(&run.fleet.m, cluster).contains("@b*"));
}

#[test]
#[ignore = "it takes minutes; make soak runs it"]
fn the_checker_catches_each() {
    let Some(mut fleet) = start_fleet(&["postgres", "valkey"], None) else { return };
    fleet.m.cli(&["cluster", "replication", "postgres", "async"]);
    until("it holds", || fleet.m.psql("postgres", "show synchronous_standby_names").is_empty());
    let run = start_run(&mut fleet, &["postgres"], "async that is called sync", |_, _| false);
    run.fleet.b.set_link_up(false);
    run.wait_for_takeovers();
    run.fleet.b.set_link_up(true);
    assert!(run.all[0].promise == Promise::Sync);
    is_caught(run, Violation::Lost);

    until("the takeover is recorded", || !placement(&fleet.m, "valkey").contains("@b*"));
    let run = start_run(&mut fleet, &["valkey"], "clients that pass no fence", |_, _| true);
    run.while_suspended(&run.fleet.b.pids("agent run"), |run| {
        run.wait_for_takeovers();
        wait(2);
    });
    is_caught(run, Violation::TwoPrimaries);

    until("the takeover is recorded", || !placement(&fleet.m, "postgres").contains("@b*"));
    let run =
        start_run(&mut fleet, &["postgres"], "a polite stop in place of the fence", |_, _| true);
    let postmaster = run.fleet.b.pids("bin/postgres ");
    signal(&run.fleet.b.pids("agent run"), Signal::STOP);
    signal(&postmaster, Signal::TERM);
    run.wait_for_takeovers();
    wait(2);
    signal(&run.fleet.b.pids("agent run"), Signal::CONT);
    is_caught(run, Violation::TwoPrimaries);

    restarted_without_its_agent(&mut fleet);
    through_a_gateway_to_any_open_port(&mut fleet);
}

fn restarted_without_its_agent(fleet: &mut Fleet) {
    let run =
        start_run(fleet, &["postgres"], "an engine that is restarted without its agent", |_, _| {
            true
        });
    let process = format!("/proc/{}", run.fleet.b.pids("bin/postgres ")[0].as_raw_nonzero());
    let line = std::fs::read_to_string(format!("{process}/cmdline")).unwrap();
    let owner = std::fs::metadata(process).unwrap();
    run.fleet.b.cut_power();
    run.wait_for_takeovers();
    let mut again = run.fleet.b.command("setpriv");
    again.args([
        format!("--reuid={}", owner.uid()),
        format!("--regid={}", owner.gid()),
        "--clear-groups".into(),
    ]);
    let mut engine = again
        .args(line.split_terminator('\0'))
        .current_dir("/")
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    wait(8);
    run.fleet.b.cut_power();
    engine.wait().unwrap();
    run.fleet.b.start(&run.fleet.m);
    is_caught(run, Violation::TwoPrimaries);
}

fn through_a_gateway_to_any_open_port(fleet: &mut Fleet) {
    until("the takeover is recorded", || !placement(&fleet.m, "valkey").contains("@b*"));
    reset_cluster(fleet, "valkey");
    let nodes = fleet
        .m
        .nodes("valkey")
        .iter()
        .map(|n| format!("{}:{}", n["address"].as_str().unwrap(), n["port"]))
        .collect();
    let checked = CheckedLoad::with_port_on_b(
        fleet,
        "valkey",
        false,
        Some(lead_to_any_open_port(&fleet.namespaces()[1], nodes)),
    );
    wait(2);
    let agent = fleet.b.pids("agent run");
    checked
        .expect_takeover("a gateway that leads to any open port", || signal(&agent, Signal::STOP));
    wait(2);
    signal(&agent, Signal::CONT);
    assert!(checked.report().violations.contains_key(&Violation::TwoPrimaries));
}

/// Returns its port.
fn lead_to_any_open_port(namespace: &str, nodes: Vec<String>) -> u16 {
    let namespace = std::fs::File::open(namespace).unwrap();
    let (tell, told) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
        let listener = TcpListener::bind("10.77.0.2:0").unwrap();
        tell.send(listener.local_addr().unwrap().port()).unwrap();
        for client in listener.incoming().flatten() {
            let Some(server) = nodes.iter().find_map(|node| TcpStream::connect(node).ok()) else {
                continue;
            };
            for (mut from, mut to) in
                [(client.try_clone().unwrap(), server.try_clone().unwrap()), (server, client)]
            {
                std::thread::spawn(move || {
                    (std::io::copy(&mut from, &mut to), to.shutdown(Shutdown::Both))
                });
            }
        }
    });
    told.recv().unwrap()
}
