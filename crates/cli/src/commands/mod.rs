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
mod change;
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
mod high_availability;
mod host;
mod host_gateways;
mod host_setup;
mod host_take_over;
mod kit;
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
pub(crate) async fn run(session: &Session, command: Command) -> Outcome<()> {
    match command {
        Command::Status => status::run(session).await,
        Command::Doctor(args) => doctor::run(session, args.verb).await,
        Command::Rehearsal(args) => rehearsal::run(session, args.verb).await,
        Command::Engine(args) => engine::run(session, args.verb).await,
        Command::Plan(args) => plans::run(session, args.verb).await,
        Command::Cluster(args) => cluster_verbs::run(session, args.verb).await,
        Command::Node(args) => node::run(session, args.verb).await,
        Command::Database(args) => db_user::run_database(session, args.verb).await,
        Command::DbUser(args) => db_user::run_user(session, args.verb).await,
        Command::Host(args) => host::run(session, args.verb).await,
        Command::Provider(args) => provider::run(session, args.verb).await,
        Command::Coordination(args) => coordination::run(session, args.verb).await,
        Command::ControlPlane(args) => high_availability::run(session, args.verb).await,
        Command::Backup(args) => backup::run(session, args.verb).await,
        Command::Change(args) => change::run(session, args.verb).await,
        Command::Restore(args) => restore::run(session, args.verb).await,
        Command::Migration(args) => migration::run(session, args.verb).await,
        Command::Schedule(args) => schedule::run(session, args.verb).await,
        Command::Group(args) => group::run(session, args.verb).await,
        Command::Storage(args) => storage::run(session, args.verb).await,
        Command::Notifier(args) => notifier::run(session, args.verb).await,
        Command::Alert(args) => alert::run(session, args.verb).await,
        Command::Disk(args) => disk::run(session, args.verb).await,
        Command::Operation(args) => operation::run(session, args.verb).await,
        Command::Project(args) => project::run(session, args.verb).await,
        Command::Member(args) => member::run(session, args.verb).await,
        Command::User(args) => user::run(session, args.verb).await,
        Command::Login(args) => login::login(session, args).await,
        Command::Logout => login::logout(session).await,
        Command::SecondFactor(args) => second_factor::run(session, args.verb).await,
        Command::Sso(args) => sso::run(session, args.verb).await,
        Command::Token(args) => token::run(session, args.verb).await,
        Command::Audit(args) => audit::run(session, args.verb).await,
        // The binary runs these commands itself, and never passes them to this function.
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
