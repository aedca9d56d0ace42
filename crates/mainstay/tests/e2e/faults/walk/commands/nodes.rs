//! Commands for the size and the nodes of the cluster.

use crate::{
    faults::{
        nodes::{node_processes, signal},
        walk::{Walk, text},
    },
    sql::rewind::{last_rebuild, wait_for_verification},
};
use mainstay_testkit::{saw, until};
use rustix::process::Signal;

const MAX_NODES: usize = 3;

pub fn resize(walk: &mut Walk) -> Option<()> {
    let plan = walk.plans.draw(&mut walk.rng);
    if walk.run(&format!("cluster resize shop --plan {plan}")).is_none() {
        walk.plans.put_on_top(plan);
        return None;
    }
    walk.plans_left.retain(|left| *left != plan);
    walk.model.plan = Some(plan).filter(|plan| plan != "this-machine");
    walk.settings.note_resize(walk.m);
    Some(())
}

pub fn resize_by_amounts(walk: &mut Walk) -> Option<()> {
    let memory = walk.pick(&["1GB", "1500MB", "3GB"]);
    walk.run(&format!("cluster resize shop --cpus 1 --memory {memory} --disk 5GB"))?;
    walk.model.plan = Some("custom".into());
    walk.settings.note_resize(walk.m);
    Some(())
}

pub fn restart(walk: &mut Walk) -> Option<()> {
    walk.run("cluster restart shop")?;
    walk.settings.note_restart();
    Some(())
}

/// The stopped cluster gets two other commands. It refuses most of them, so a longer stop would
/// waste steps.
pub fn stop_and_start(walk: &mut Walk) -> Option<()> {
    if walk.model.protected {
        walk.expect_refusal("cluster stop shop");
        walk.first("protect")?;
    }
    walk.run("cluster stop shop")?;
    walk.model.stopped = true;
    walk.check();
    for _ in 0..2 {
        let command = walk.pick(&walk.commands());
        walk.step(command);
    }
    if walk.model.stopped {
        walk.run_until_accepted("cluster start shop");
        walk.model.stopped = false;
    }
    Some(())
}

pub fn add_node(walk: &mut Walk) -> Option<()> {
    if walk.model.nodes == MAX_NODES {
        walk.first("remove node")?;
    }
    let size = walk.pick(&["", "", "--cpus 1 --memory 1280MB --disk 5GB"]);
    walk.run(&format!("node add shop {size}"))?;
    walk.model.nodes += 1;
    Some(())
}

pub fn remove_node(walk: &mut Walk) -> Option<()> {
    let node = any_replica(walk)?;
    walk.run(&format!("node remove shop {node}"))?;
    walk.model.nodes -= 1;
    Some(())
}

pub fn restart_node(walk: &mut Walk) -> Option<()> {
    let node = walk.pick(&walk.m.nodes("shop"));
    walk.run(&format!("node restart shop {}", text(&node["name"]))).map(drop)
}

pub fn move_node(walk: &mut Walk) -> Option<()> {
    if walk.model.nodes == MAX_NODES {
        walk.first("remove node")?;
    }
    let node = walk.pick(&walk.m.nodes("shop"));
    walk.run(&format!("node move shop {}", text(&node["name"]))).map(drop)
}

pub fn promote(walk: &mut Walk) -> Option<()> {
    let node = any_replica(walk)?;
    walk.run(&format!("node promote shop {node}"))?;
    assert_eq!(walk.primary(), node);
    Some(())
}

pub fn resync(walk: &mut Walk) -> Option<()> {
    let node = any_replica(walk)?;
    let which = walk.pick(&[String::new(), format!("--node {node}")]);
    walk.run(&format!("cluster resync shop {which}")).map(drop)
}

/// Only a former primary is rewound. On several hosts that happens by itself, so there the command
/// just copies the replicas.
pub fn rewind(walk: &mut Walk) -> Option<()> {
    const REWIND: &str = "cluster resync shop --rewind";
    let replica = any_replica(walk)?;
    if walk.fleet.is_some() || walk.model.stopped {
        return walk.run(REWIND).map(drop);
    }
    if walk.model.auto_failover {
        walk.first("failover")?;
    }
    replace_frozen_primary(walk, &replica);
    walk.run_until_accepted(REWIND);
    wait_for_verification(walk.m);
    walk.note(format!("  rebuilt: {}", last_rebuild(walk.m)));
    Some(())
}

/// The writer pauses meanwhile and the replica has all rows, so none may be lost.
fn replace_frozen_primary(walk: &mut Walk, replica: &str) {
    walk.note(format!("the primary freezes, and {replica} is promoted with --allow-data-loss"));
    let primary = walk.m.nodes("shop").into_iter().find(|node| node["role"] == "primary").unwrap();
    signal(&node_processes(walk.m, &primary), Signal::STOP);
    until("the replica is promoted", || {
        saw(walk.m.try_cli(&["node", "promote", "shop", replica, "--allow-data-loss", "--yes"]))
            .code
            == 0
    });
}

fn any_replica(walk: &mut Walk) -> Option<String> {
    if walk.model.nodes == 1 {
        walk.first("add node")?;
    }
    Some(walk.pick(&walk.nodes_with_role("replica")))
}
