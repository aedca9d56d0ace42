//! The interface through which the machine-loss test changes and inspects an installation. That
//! test runs random commands, destroys the machine, recovers it, and checks the clusters' data.

use mainstay_model::Time;
use std::collections::BTreeMap;

/// A cluster. No two have the same name, whatever their projects are.
#[derive(Debug, Clone)]
pub struct Target {
    pub project: &'static str,
    pub name: String,
}

/// A command that changes one cluster.
#[derive(Debug, Clone)]
pub enum Change {
    Create {
        has_pitr: bool,
    },
    BackUp,
    Restore {
        backup: String,
    },
    UndoRestore {
        restore: String,
    },
    Upgrade,
    UndoUpgrade,
    Stop,
    Start,
    Delete,
    RotatePassword,
    CreateUser {
        name: String,
    },
    /// Creates a group with the other cluster, and backs it up.
    BackUpGroup {
        other: String,
    },
}

/// A command that changes projects, keys or storages.
#[derive(Debug, Clone, Copy)]
pub enum Administration {
    /// Creates the second project, with an off-site storage of its own.
    CreateProject,
    /// The earlier kits no longer work afterwards.
    RotateKitKey,
    /// Changes the encryption key of the off-site storage of the project `default`.
    Rekey,
    /// Moves the project `default` to a new off-site storage, and retires the old one.
    MoveBucket,
}

#[derive(Debug)]
pub enum Failure {
    /// The command has changed nothing.
    Refused(String),
    /// The command was accepted, and then failed.
    Failed(String),
}

#[derive(Debug, Clone, PartialEq)]
pub struct Login {
    pub user: String,
    pub password: String,
}

/// The data that a client sees in a cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct Content {
    /// In ascending order.
    pub rows: Vec<u64>,
    pub version: String,
}

/// The status that Mainstay shows for a cluster.
#[derive(Debug, Clone)]
pub struct Status {
    pub name: String,
    pub is_stopped: bool,
    /// The off-site restore point.
    pub promise: Option<Time>,
}

/// The options of a recovery or a rehearsal.
#[derive(Debug, Clone, Default)]
pub struct Attempt {
    /// The recovery kit to use. Kits are numbered from 0, in the order in which they were saved.
    pub kit: usize,
    /// The point in time to recover to. `None` is the newest one.
    pub until: Option<Time>,
    /// Whether the user has chosen that groups come back together.
    pub keeps_groups: bool,
    /// The names of the clusters whose data the user accepts to lose.
    pub allow_data_loss: Vec<String>,
}

/// The result of a recovery or a rehearsal.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// Whether the exit code is 0.
    pub is_success: bool,
    /// The time of the data of each cluster that was restored.
    pub restored: BTreeMap<String, Time>,
    /// The reason for each cluster that failed.
    pub failed: BTreeMap<String, String>,
    /// The error, if the control plane itself was not recovered.
    pub error: Option<String>,
}

/// A running Mainstay whose project `default` has an off-site storage.
pub trait Installation {
    fn supports_pitr(&self) -> bool;

    /// Runs the command, and returns the ID of the backup or the restore if it makes one.
    fn change(&mut self, cluster: &Target, change: &Change) -> Result<String, Failure>;
    fn administer(&mut self, task: Administration) -> Result<(), Failure>;
    /// Saves a new recovery kit, and keeps the earlier ones.
    fn save_kit(&mut self);
    fn set_storages_down(&mut self, is_down: bool);
    /// Lets some seconds pass, in which Mainstay works in the background.
    fn wait(&mut self);

    /// Writes a row, and waits until it is acknowledged.
    fn write(&mut self, cluster: &Target, row: u64);
    fn content(&mut self, cluster: &Target) -> Content;
    /// Returns the login that Mainstay shows for `user`, or for the cluster's default user.
    fn login(&mut self, cluster: &Target, user: Option<&str>) -> Login;
    fn accepts(&mut self, cluster: &Target, login: &Login) -> bool;
    /// Returns the status of the clusters of all projects.
    fn status(&mut self) -> Vec<Status>;

    /// Tests the recovery without performing it, and returns the result that this predicts.
    fn rehearse(&mut self, attempt: &Attempt) -> Report;
    /// Ends everything on the machine at once, and deletes its disk.
    fn destroy_machine(&mut self);
    /// Recovers on an empty machine, which is the current one afterwards.
    fn recover(&mut self, attempt: &Attempt) -> Report;
    /// Starts Mainstay after a recovery.
    fn start(&mut self);
    /// Switches the machine off and keeps it, while another one is tried.
    fn set_machine_aside(&mut self);
    /// Starts the machine that was set aside, and takes over if it was replaced.
    fn take_machine_back(&mut self);
}
