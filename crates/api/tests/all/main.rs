//! Tests of the API with a real store and a real socket. Tests of what happens before an agent is
//! called use a stub agent. Tests that run operations use the real agent with fake drivers.

mod access;
mod actions;
mod cli_logins;
mod copy_tokens;
mod departures;
mod doctor;
mod documents;
mod dry_runs;
mod events;
mod idempotency;
mod isolation;
mod journey;
mod latest_backup;
mod limits;
mod maintenance_window;
mod node_logs;
mod notices;
mod pages;
mod people;
mod plans;
mod random_access;
mod requests;
mod required_tls;
mod retention;
mod schedules;
mod second_factor;
mod settings;
mod sso;
mod sso_provider;
mod sso_trial;
mod sso_vendors;
mod storages;
mod streams;
mod support;
mod terminal;
