//! The commands of the walk. Each function runs its command and changes the model as the manual
//! says, or returns `None` if the command was refused. If the cluster lacks something that the
//! command needs, such as a replica, the function first takes the step that makes it.

mod backups;
mod nodes;
mod options;
mod users;

use super::{Walk, settings, text};
use rand::seq::IndexedRandom;

pub struct Command {
    pub name: &'static str,
    pub needs: Needs,
    /// How many cards of the deck are this command.
    pub weight: usize,
    pub run: fn(&mut Walk) -> Option<()>,
}

pub enum Needs {
    Nothing,
    Sql,
    Postgres,
    Hosts,
}

const fn command(
    name: &'static str,
    needs: Needs,
    weight: usize,
    run: fn(&mut Walk) -> Option<()>,
) -> Command {
    Command { name, needs, weight, run }
}

pub static COMMANDS: &[Command] = &[
    command("set", Needs::Nothing, 3, settings::set),
    command("reset", Needs::Nothing, 3, settings::reset),
    command("set, restart and reset", Needs::Nothing, 1, settings::set_restart_and_reset),
    command("resize", Needs::Nothing, 3, nodes::resize),
    command("resize by amounts", Needs::Nothing, 1, nodes::resize_by_amounts),
    command("restart", Needs::Nothing, 1, nodes::restart),
    command("stop and start", Needs::Nothing, 1, nodes::stop_and_start),
    command("add node", Needs::Nothing, 1, nodes::add_node),
    command("remove node", Needs::Nothing, 1, nodes::remove_node),
    command("restart node", Needs::Nothing, 1, nodes::restart_node),
    command("move node", Needs::Hosts, 1, nodes::move_node),
    command("promote", Needs::Nothing, 2, nodes::promote),
    command("resync", Needs::Nothing, 1, nodes::resync),
    command("rewind", Needs::Sql, 1, nodes::rewind),
    command("back up", Needs::Nothing, 1, backups::back_up),
    command("verify backup", Needs::Nothing, 1, backups::verify_backup),
    command("test backup", Needs::Nothing, 1, backups::test_backup),
    command("delete backup", Needs::Nothing, 1, backups::delete_backup),
    command("restore", Needs::Nothing, 1, backups::restore),
    command("undo", Needs::Nothing, 1, backups::undo),
    command("delta restore", Needs::Sql, 1, backups::restore_delta),
    command("undo delta restore", Needs::Sql, 1, backups::undo_delta),
    command("restore a table", Needs::Sql, 1, backups::restore_table),
    command("restore a database", Needs::Sql, 1, backups::restore_database),
    command("restore anew", Needs::Nothing, 1, backups::restore_anew),
    command("copy", Needs::Nothing, 1, backups::copy),
    command("copy latest", Needs::Nothing, 1, backups::copy_latest),
    command("pitr on", Needs::Sql, 1, backups::pitr_on),
    command("pitr off", Needs::Sql, 1, backups::pitr_off),
    command("restore a moment", Needs::Sql, 1, backups::restore_moment),
    command("create database", Needs::Sql, 1, users::create_database),
    command("delete database", Needs::Sql, 1, users::delete_database),
    command("create user", Needs::Nothing, 2, users::create_user),
    command("rotate user", Needs::Nothing, 1, users::rotate_user),
    command("rotate user with overlap", Needs::Nothing, 1, users::rotate_user_with_overlap),
    command("end overlap", Needs::Nothing, 1, users::end_overlap),
    command("set user", Needs::Nothing, 1, users::set_user),
    command("disable or enable user", Needs::Nothing, 1, users::disable_or_enable_user),
    command("delete user", Needs::Nothing, 1, users::delete_user),
    command("rotate", Needs::Nothing, 1, users::rotate),
    command("allow-list", Needs::Nothing, 1, options::allow_list),
    command("require TLS", Needs::Nothing, 1, options::require_tls),
    command("pooling", Needs::Postgres, 1, options::pooling),
    command("protect", Needs::Nothing, 1, options::protect),
    command("failover", Needs::Nothing, 1, options::failover),
    command("maintenance window", Needs::Nothing, 1, options::maintenance_window),
    command("mistakes", Needs::Nothing, 1, options::mistakes),
];

pub fn named(name: &str) -> &'static Command {
    COMMANDS
        .iter()
        .find(|command| command.name == name)
        .unwrap_or_else(|| panic!("there is no command {name}"))
}

impl Walk<'_> {
    /// Takes a step that the current one needs.
    pub fn first(&mut self, name: &str) -> Option<()> {
        self.step(named(name))
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices.choose(&mut self.rng).unwrap().clone()
    }

    fn nodes_with_role(&self, role: &str) -> Vec<String> {
        self.m
            .nodes("shop")
            .iter()
            .filter(|node| node["role"] == role)
            .map(|node| text(&node["name"]))
            .collect()
    }

    fn primary(&self) -> String {
        self.nodes_with_role("primary").remove(0)
    }
}
