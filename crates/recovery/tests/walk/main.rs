//! The walk that ends in the loss of the machine, on the fake world. It sets the clock of the whole
//! process forward.

mod commands;
mod machine;
mod site;
mod storages;
mod trials;
mod unfinished;

use mainstay_testkit::{
    machine_loss::{Step, Walk},
    next_seed, soaks,
};
use site::FakeSite;
use std::collections::BTreeSet;

/// Half of the seeds of `make soak`, so that two processors share them.
const SOAK_SEEDS: u64 = 250;
const SEEDS: u64 = 3;

fn walk(engine: &'static str) {
    let mut taken = BTreeSet::new();
    let seeds = std::env::var("MAINSTAY_WALKS").map(|count| count.parse().unwrap());
    for _ in 0..seeds.unwrap_or(if soaks() { SOAK_SEEDS } else { SEEDS }) {
        let mut site = FakeSite::new(engine);
        let mut walk = Walk::start(&mut site, next_seed());
        walk.run(&[8, 4]);
        taken.append(&mut walk.taken);
    }
    for (step, ..) in Step::ALL {
        assert!(!soaks() || taken.contains(&step), "{step:?} was always refused");
    }
}

#[test]
fn with_logins_in_the_data() {
    walk("ledger");
}

#[test]
fn with_logins_on_the_nodes() {
    walk("memo");
}
