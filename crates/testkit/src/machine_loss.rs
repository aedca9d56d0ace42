//! A random walk that runs commands on an installation, loses its machine, recovers it and
//! continues.
//!
//! A small model checks each cluster's rows, version and logins against what the status had
//! promised, and that the rehearsal predicted the result. The walk runs on anything that implements
//! [`Installation`]: the fake world, or the real program with real engines.
//!
//! A cluster's *promise* is the off-site restore point that its status shows: all rows up to that
//! time must survive the loss. A *kit* is a recovery kit, and a *rehearsal* is a test of the
//! recovery. To *settle* is to wait until all data that is due has reached the off-site storages.

mod installation;
mod loss;
mod model;
mod steps;

pub use installation::{
    Administration, Attempt, Change, Content, Failure, Installation, Login, Report, Status, Target,
};
pub use steps::Step;

use crate::now;
use mainstay_model::Time;
use model::Cluster;
use rand::{SeedableRng, rngs::StdRng};
use std::collections::BTreeSet;

/// How long [`Walk::settle`] waits at least after the last change. The manual promises that a new
/// password is off-site within 15 seconds.
const QUIET_SECONDS: i64 = 25;
/// How long Mainstay may take to get everything off-site that is due, once the storages work.
const SETTLE_TIMEOUT_SECONDS: i64 = 240;

/// The name of the project that [`Administration::CreateProject`] creates.
pub const SECOND_PROJECT: &str = "team";

pub struct Walk<'a> {
    site: &'a mut dyn Installation,
    seed: u64,
    rng: StdRng,
    clusters: Vec<Cluster>,
    /// The clusters whose deletion has had time to get off-site.
    deleted_names: Vec<String>,
    /// The last number that a row, a cluster or a user got.
    counter: u64,
    /// The number of saved kits. The last one is current.
    kits: usize,
    has_second_project: bool,
    has_group: bool,
    /// While the off-site storages are down: the number of steps until they return.
    outage_steps: Option<u32>,
    /// When the last step or outage ended.
    changed_at: Time,
    /// The steps that were not refused.
    pub taken: BTreeSet<Step>,
}

impl<'a> Walk<'a> {
    /// Saves a kit, and creates a cluster that has an off-site restore point.
    pub fn start(site: &'a mut dyn Installation, seed: u64) -> Walk<'a> {
        eprintln!("the walk with seed {seed}");
        let mut walk = Walk {
            site,
            seed,
            rng: StdRng::seed_from_u64(seed),
            clusters: vec![],
            deleted_names: vec![],
            counter: 0,
            kits: 0,
            has_second_project: false,
            has_group: false,
            outage_steps: None,
            changed_at: now(),
            taken: BTreeSet::new(),
        };
        walk.save_kit();
        walk.take(Step::Create);
        assert!(!walk.clusters.is_empty(), "the first cluster was refused");
        walk.settle();
        walk
    }

    /// Takes the given number of random steps before each loss of the machine.
    pub fn run(&mut self, steps_before_losses: &[usize]) {
        for steps in steps_before_losses {
            for _ in 0..*steps {
                let step = self.draw();
                self.take(step);
            }
            let is_sudden = self.chance(0.35);
            if !self.lose_machine(is_sudden) {
                return;
            }
        }
    }

    fn next_number(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    fn save_kit(&mut self) {
        self.site.save_kit();
        self.kits += 1;
    }

    fn end_outage(&mut self) {
        if self.outage_steps.take().is_some() {
            eprintln!("{} the storages return", now());
            self.site.set_storages_down(false);
            self.changed_at = now();
        }
    }

    /// Ends any outage and waits, without any command, until the status promises all data that is
    /// due off-site. From then on, a recovery must keep the current deletions and logins too.
    fn settle(&mut self) {
        self.end_outage();
        eprintln!("{} waiting", now());
        let deadline = now().plus_seconds(SETTLE_TIMEOUT_SECONDS);
        while now() < self.changed_at.plus_seconds(QUIET_SECONDS) {
            self.site.wait();
        }
        loop {
            let status = self.site.status();
            let is_late = |cluster: &&Cluster| {
                !cluster.is_deleted && cluster.promise(&status) < cluster.due_until
            };
            let Some(late) = self.clusters.iter().find(is_late) else { break };
            assert!(
                now() < deadline,
                "the data of {} until {:?} does not get off-site: {status:?}",
                late.target.name,
                late.due_until
            );
            self.site.wait();
        }
        let deleted = self.clusters.extract_if(.., |cluster| cluster.is_deleted);
        self.deleted_names.extend(deleted.map(|cluster| cluster.target.name));
        self.clusters.iter_mut().for_each(Cluster::settle);
    }
}

impl Drop for Walk<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("to repeat this walk, run the test with --seed {}", self.seed);
        }
    }
}
