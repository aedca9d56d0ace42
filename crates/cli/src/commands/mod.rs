//! The commands, one file for each noun: their requests to the server, and how the responses are
//! shown.

mod access;
mod activity;
mod alert;
mod assertions;
mod attached;
mod audit;
mod backup;
mod backup_selector;
mod browse;
mod builds;
pub mod bundle;
mod cluster;
mod cluster_verbs;
pub mod completions;
mod connect;
mod connections;
mod console;
mod control_plane;
mod coordination;
mod db_user;
mod disk;
mod doctor;
mod download;
mod engine;
mod extensions;
mod extract;
mod group;
mod host;
mod host_gateways;
mod host_setup;
mod host_take_over;
mod login;
mod maintenance;
pub mod man;
mod member;
mod metrics;
mod migration;
mod node;
mod node_limits;
mod node_logs;
mod notifier;
mod objects;
mod offsite;
mod operation;
mod pitr;
mod plan;
mod plans;
mod project;
mod provider;
mod query_analysis;
pub mod recover;
mod recovery_key;
mod recycle_bin;
pub mod rehearsal;
mod repair;
mod resize;
mod restore;
mod restore_tests;
mod schedule;
mod second_factor;
mod settings;
mod shards;
mod sso;
mod status;
pub mod storage;
mod test_copies;
mod token;
mod upgrade;
mod user;

use crate::{args::Command, exit::Outcome, session::Session};
use mainstay_model::Error;

/// Runs a verb that talks to a server.
pub(crate) async fn run(s: &Session, command: Command) -> Outcome {
    match command {
        Command::Status => status::run(s).await,
        Command::Doctor(a) => doctor::run(s, a.verb).await,
        Command::Rehearsal(a) => rehearsal::run(s, a.verb).await,
        Command::Engine(a) => engine::run(s, a.verb).await,
        Command::Plan(a) => plans::run(s, a.verb).await,
        Command::Cluster(a) => cluster_verbs::run(s, a.verb).await,
        Command::Node(a) => node::run(s, a.verb).await,
        Command::Database(a) => db_user::database(s, a.verb).await,
        Command::DbUser(a) => db_user::user(s, a.verb).await,
        Command::Host(a) => host::run(s, a.verb).await,
        Command::Provider(a) => provider::run(s, a.verb).await,
        Command::Coordination(a) => coordination::run(s, a.verb).await,
        Command::Backup(a) => backup::run(s, a.verb).await,
        Command::Restore(a) => restore::run(s, a.verb).await,
        Command::Migration(a) => migration::run(s, a.verb).await,
        Command::Schedule(a) => schedule::run(s, a.verb).await,
        Command::Group(a) => group::run(s, a.verb).await,
        Command::Storage(a) => storage::run(s, a.verb).await,
        Command::Notifier(a) => notifier::run(s, a.verb).await,
        Command::Alert(a) => alert::run(s, a.verb).await,
        Command::Disk(a) => disk::run(s, a.verb).await,
        Command::Operation(a) => operation::run(s, a.verb).await,
        Command::Project(a) => project::run(s, a.verb).await,
        Command::Member(a) => member::run(s, a.verb).await,
        Command::User(a) => user::run(s, a.verb).await,
        Command::Login(a) => login::login(s, a).await,
        Command::Logout => login::logout(s).await,
        Command::SecondFactor(a) => second_factor::run(s, a.verb).await,
        Command::Sso(a) => sso::run(s, a.verb).await,
        Command::Token(a) => token::run(s, a.verb).await,
        Command::Audit(a) => audit::run(s, a.verb).await,
        Command::Up(_)
        | Command::Down(_)
        | Command::Agent(_)
        | Command::Gateway(_)
        | Command::Finish(_)
        | Command::Demo(_)
        | Command::Recover(_)
        | Command::Openapi
        | Command::Completions { .. }
        | Command::Man { .. } => {
            Err(Error::internal("a command that has no server came here").into())
        }
    }
}
