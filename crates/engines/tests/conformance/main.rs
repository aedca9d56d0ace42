//! What every engine owes, tried on every version of every engine of the list that is installed
//! here: real servers, the real runtime, a real repository. No engine is named; what differs between
//! them is how a number is written and read back, and that is a row in `probes.rs`.
//!
//! Where versions of an engine do not differ, a case runs with the newest one; `make soak` runs all with every version.
//!
//! Each case runs the verbs in the order in which the agent and the control plane use them. An engine
//! without an installed version says so on a line that starts with `SKIPPED`.

mod accounts;
mod backups;
mod bed;
mod by_hand;
mod clone;
mod damage;
mod drill;
mod edition;
mod extract;
mod group;
mod handover;
mod incremental;
mod life;
mod limits;
mod load;
mod migration;
mod mysql;
mod ordinary;
mod peers;
mod probes;
mod ranges;
mod replicas;
mod restore;
mod settings;
mod states;
mod upgrade;
mod voting;
mod voting_probes;
mod wal_archive;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn engines_that_are_not_here_are_told() {
    bed::tell_absent().await;
}
