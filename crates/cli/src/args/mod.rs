//! Command-line arguments, one file for each noun. The help text documents each flag. The server
//! validates the values, so that scripts and people get the same answer.

pub(crate) mod assertions;
pub(crate) mod attach;
pub(crate) mod audit;
pub(crate) mod backup;
mod case;
pub(crate) mod change;
pub(crate) mod cluster;
pub(crate) mod connections;
pub(crate) mod copy;
mod data_loss;
pub(crate) mod db_user;
pub(crate) mod disk;
pub(crate) mod doctor;
pub mod engine;
pub(crate) mod extensions;
pub(crate) mod group;
mod help;
pub mod high_availability;
pub mod host;
pub(crate) mod inspect;
pub(crate) mod maintenance;
pub(crate) mod migration;
pub(crate) mod node;
pub(crate) mod notifier;
pub(crate) mod objects;
pub(crate) mod offsite;
pub(crate) mod operation;
pub(crate) mod people;
pub(crate) mod plan;
pub(crate) mod pooling;
pub mod process;
pub(crate) mod project;
pub(crate) mod provider;
pub mod recover;
pub(crate) mod rehearsal;
pub(crate) mod resize;
pub(crate) mod restore;
pub(crate) mod schedule;
pub(crate) mod shards;
pub(crate) mod sign_in;
pub(crate) mod sso;
pub mod storage;
pub(crate) mod targets;
pub mod testing;
pub(crate) mod token;
pub(crate) mod upgrade;
mod values;

pub use values::non_empty_dirs;

use crate::output::Format;
use clap::{Args as _, CommandFactory, FromArgMatches, Parser, Subcommand};
use std::{ffi::OsString, path::PathBuf, time::Duration};
use values::parse_duration;

/// Managed database clusters on your own machines
#[derive(Debug, Parser)]
#[command(
    name = "mainstay",
    version,
    arg_required_else_help = true,
    after_help = "\
First steps:
  mainstay up                                   start Mainstay, unless it runs as a service
  mainstay engine list                          list the database engines
  mainstay cluster create NAME --engine ENGINE  create a cluster
  mainstay cluster credentials NAME             print the URL for your application
  mainstay doctor                               show what is missing for production

The server is chosen in this order: --server and --token; MAINSTAY_SERVER and MAINSTAY_TOKEN; the Mainstay server on
the local machine; ~/.config/mainstay/context.json with {\"server\": \"…\", \"token\": \"…\"}; the last `mainstay login`;
the leading host, if this machine is a host.

Exit codes: 0 success, 1 failed, 2 wrong usage, 3 not found, 4 conflict or busy, 5 not allowed,
6 timed out (the operation continues), 7 server unreachable, 8 integrity check failed, 9 findings of doctor,
130 interrupted."
)]
pub struct Args {
    #[command(flatten)]
    pub common: Common,
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start Mainstay on this machine
    Up(Box<process::Up>),
    /// Stop Mainstay; with --engines, also stop the databases
    Down(process::Down),
    // Runs the process that serves the clusters' endpoints.
    #[command(hide = true)]
    Gateway(process::Gateway),
    // Completes operations that have paused client connections, while Mainstay is not running.
    #[command(hide = true)]
    Finish(process::Gateway),
    /// Run a demo on this machine: create, back up, damage and restore clusters
    Demo(process::Demo),
    /// Show clusters, active alerts and running operations
    #[command(
        after_help = "On a host that runs only an agent, it shows what that host knows by itself.\n\nExample:\n  mainstay status"
    )]
    Status,
    /// Show what is missing for production, and what to do
    #[command(after_help = "\
Checks backups, recovery kits, notifications, access from the network, updates and hosts. Without --project, it checks all
projects that you can see. Exits with 9 if a finding is open or a check could not be made.

Examples:
  mainstay doctor
  mainstay doctor --project shop --output json")]
    Doctor(doctor::Doctor),
    /// List and install database engines
    Engine(engine::Engine),
    /// Show the plans (node sizes) for new clusters
    Plan(plan::Plan),
    /// Create and manage clusters
    Cluster(cluster::Cluster),
    /// Manage the nodes of a cluster
    Node(node::Node),
    /// Create, list and delete the databases of a cluster
    Database(db_user::Database),
    /// Manage the database users of a cluster
    DbUser(db_user::DbUser),
    /// Add, drain and remove the machines that run nodes
    Host(host::Host),
    /// Rent machines from Hetzner, DigitalOcean or AWS EC2 (experimental)
    Provider(provider::Provider),
    /// Make this machine a host of another Mainstay server
    Agent(host::Agent),
    /// Show or rebuild the etcd that failover between hosts needs
    Coordination(host::Coordination),
    /// Keep Mainstay itself running when a host is lost
    ControlPlane(high_availability::ControlPlane),
    /// Create, test and manage backups
    Backup(backup::Backup),
    /// Find a mistake, such as a wrong UPDATE or a dropped table, and undo only that
    Change(change::Change),
    /// Restore backups
    Restore(restore::Restore),
    /// Migrate databases from other servers
    Migration(migration::Migration),
    /// Schedule automatic backups
    Schedule(schedule::Schedule),
    /// Back up and restore several clusters together
    Group(group::Group),
    /// Manage backup storage
    Storage(storage::Storage),
    /// Manage notification channels (e-mail, webhook, Slack, Discord, Teams, ntfy)
    Notifier(notifier::Notifier),
    /// Show alerts and change their thresholds
    Alert(notifier::Alert),
    /// Show disk usage, and free reserved space when a disk is full
    Disk(disk::Disk),
    /// Show, cancel or continue operations
    Operation(operation::Operation),
    /// Manage projects and their recovery keys
    Project(project::Project),
    /// Manage the members of a project and their roles
    Member(people::Member),
    /// Manage the people who sign in to Mainstay
    User(people::User),
    /// Sign this command line in through a browser
    #[command(after_help = "\
Prints an address and a code, which you enter in a browser on any machine. Commands then act as you, with your roles.
The session is stored in ~/.config/mainstay/logins.json, for this server only.

Example:
  mainstay login --server https://db.example.com:8420")]
    Login(sign_in::Login),
    /// End the session of `mainstay login`
    #[command(after_help = "Example:\n  mainstay logout")]
    Logout,
    /// Set up, require or reset the second factor for passwords
    SecondFactor(sign_in::SecondFactor),
    /// Set up single sign-on with an OpenID Connect provider
    Sso(sso::Sso),
    /// Manage API tokens
    Token(token::Token),
    /// Show, export or check the audit log
    Audit(audit::Audit),
    /// Recover Mainstay and its clusters after the loss of a machine, with the recovery kit
    Recover(Box<recover::Recover>),
    Rehearsal(rehearsal::Rehearsal),
    /// Print the OpenAPI document of the REST API
    Openapi,
    /// Print the completion script for a shell
    #[command(hide = true)]
    Completions {
        shell: clap_complete::Shell,
    },
    /// Write the manual pages to a directory
    #[command(hide = true)]
    Man {
        dir: PathBuf,
    },
}

// The options that every command accepts, before or after its name. A doc comment here would become
// the description of each command.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Common options")]
pub struct Common {
    /// Output format: table (local times), json or yaml (times in UTC)
    #[arg(long, short, value_enum, value_name = "FORMAT", hide_possible_values = true)]
    pub output: Option<Format>,
    /// URL of the Mainstay server, such as http://127.0.0.1:8420
    #[arg(long, value_name = "URL")]
    pub server: Option<String>,
    /// API token to authenticate with [default: MAINSTAY_TOKEN]
    #[arg(long)]
    pub token: Option<String>,
    /// PEM file with CA certificates to trust in addition to the system CA certificates [default:
    /// MAINSTAY_SERVER_CA]
    #[arg(long, value_name = "FILE")]
    pub server_ca: Option<PathBuf>,
    /// Project to use [default: the project "default"]
    #[arg(long)]
    pub project: Option<String>,
    /// Connect to the local Mainstay server that uses this data directory
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Wait until the operation ends and show its progress (default)
    #[arg(long, conflicts_with = "no_wait")]
    pub wait: bool,
    /// Start the operation, print it, and do not wait
    #[arg(long)]
    pub no_wait: bool,
    /// Show what would be done, without doing it
    #[arg(long)]
    pub dry_run: bool,
    /// Answer yes to all confirmation prompts
    #[arg(long, short)]
    pub yes: bool,
    /// Never install a missing engine, not even with --yes; a restore then uses an installed
    /// version that reads the backup
    #[arg(long)]
    pub no_install: bool,
    /// Maximum time to wait, such as 90 (seconds), 15m or 2h
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub timeout: Option<Duration>,
    /// The option `--allow-data-loss`, which only the commands in `data_loss` have.
    #[arg(skip)]
    pub allow_data_loss: bool,
}

impl Common {
    /// Merges two sets of options. Those in `outer`, which came before the noun, are the fallback.
    pub fn or(self, outer: Common) -> Common {
        Common {
            output: self.output.or(outer.output),
            server: self.server.or(outer.server),
            token: self.token.or(outer.token),
            server_ca: self.server_ca.or(outer.server_ca),
            project: self.project.or(outer.project),
            data_dir: self.data_dir.or(outer.data_dir),
            wait: self.wait || outer.wait,
            no_wait: self.no_wait || outer.no_wait,
            dry_run: self.dry_run || outer.dry_run,
            yes: self.yes || outer.yes,
            no_install: self.no_install || outer.no_install,
            timeout: self.timeout.or(outer.timeout),
            allow_data_loss: self.allow_data_loss || outer.allow_data_loss,
        }
    }
}

/// The nouns whose verbs talk to a server, and which therefore accept the common options. Add each
/// new such variant of [`Command`] here, as it is spelled on the command line.
const NOUNS: [&str; 34] = [
    "status",
    "doctor",
    "rehearsal",
    "engine",
    "plan",
    "cluster",
    "node",
    "database",
    "db-user",
    "host",
    "provider",
    "coordination",
    "control-plane",
    "backup",
    "change",
    "restore",
    "migration",
    "schedule",
    "storage",
    "operation",
    "project",
    "member",
    "user",
    "login",
    "logout",
    "second-factor",
    "sso",
    "token",
    "audit",
    "recover",
    "group",
    "notifier",
    "alert",
    "disk",
];

impl Args {
    /// Builds clap's command. The common options are accepted before a noun, after it and after its
    /// verb.
    pub(crate) fn command_line() -> clap::Command {
        let add_common = |noun: clap::Command| match noun.has_subcommands() {
            true => Common::augment_args(noun).mut_args(|arg| arg.global(true)),
            false => Common::augment_args(noun),
        };
        let root = NOUNS.into_iter().fold(data_loss::add_option(Args::command()), |root, name| {
            root.mut_subcommand(name, |noun| help::hide_unused_options(add_common(noun)))
        });
        let root = root.mut_subcommand("cluster", |noun| help::group(noun, help::CLUSTER_GROUPS));
        case::ignore_case(help::group(root, help::NOUN_GROUPS))
    }

    /// Parses a command line. The binary passes the `version`, as only it knows the commit.
    pub fn read(line: Vec<OsString>, version: &'static str) -> Result<Args, clap::Error> {
        let matches = Args::command_line().version(version).try_get_matches_from(line)?;
        let mut args = Args::from_arg_matches(&matches)?;
        if let Some((noun, inner)) = matches.subcommand()
            && NOUNS.contains(&noun)
        {
            args.common = Common::from_arg_matches(inner)?.or(args.common);
            args.common.allow_data_loss = data_loss::is_allowed(noun, inner);
        }
        Ok(args)
    }
}

#[cfg(test)]
mod tests {
    mod manual;

    use super::*;

    fn read(line: &str) -> Result<Args, clap::Error> {
        let words = std::iter::once("mainstay").chain(line.split(' '));
        Args::read(words.map(OsString::from).collect(), "1.0.0")
    }

    #[test]
    fn an_empty_list_of_directories_names_none() {
        let Command::Up(up) =
            read("up --engine-dir= --engine-dir=/a: --storage-root=").unwrap().command
        else {
            panic!("it is up")
        };
        assert_eq!(
            (non_empty_dirs(&up.engine_dirs), non_empty_dirs(&up.storage_roots)),
            (vec![PathBuf::from("/a")], vec![])
        );
    }

    #[test]
    fn down_finds_the_data_directory_among_the_options_of_the_service() {
        for (options, dir) in [
            ("", None),
            (" --wrong --data-dir /a --listen x", Some("/a")),
            (" --log=info --data-dir=/b", Some("/b")),
        ] {
            let Command::Down(down) =
                read(&format!("down --engines --hand-over --{options}")).unwrap().command
            else {
                panic!("it is down")
            };
            assert_eq!(down.named_data_dir(), dir.map(PathBuf::from), "{options}");
        }
    }

    #[test]
    fn the_commands_are_sound() {
        Args::command_line().debug_assert();
    }

    #[test]
    fn every_noun_says_what_it_is() {
        let help = Args::command_line().render_help().to_string();
        assert!(help.contains("Create and manage clusters"), "{help}");
        assert!(!help.contains("The options that every command accepts"), "{help}");
    }

    #[test]
    fn every_noun_is_listed() {
        let local =
            ["up", "down", "agent", "gateway", "finish", "demo", "openapi", "completions", "man"];
        let all: Vec<String> =
            Args::command().get_subcommands().map(|c| c.get_name().to_string()).collect();
        assert!(
            all.iter().all(|c| local.contains(&c.as_str()) != NOUNS.contains(&c.as_str())),
            "{all:?}"
        );
    }

    #[test]
    fn common_options_stand_anywhere() {
        for line in [
            "--server http://a cluster list",
            "cluster --server http://a list",
            "cluster list --server http://a",
        ] {
            assert_eq!(read(line).unwrap().common.server.as_deref(), Some("http://a"), "{line}");
        }
        assert_eq!(
            read("--output yaml cluster list -o json").unwrap().common.output,
            Some(Format::Json)
        );
        assert!(read("cluster list --wait --no-wait").is_err());
        for line in ["backup list shop", "restore list shop", "alert list shop"] {
            let filter = match read(line).unwrap().command {
                Command::Backup(backup::Backup { verb: backup::Verb::List { filter, .. } }) => {
                    filter
                }
                Command::Restore(restore::Restore { verb: restore::Verb::List { filter } }) => {
                    filter
                }
                Command::Alert(notifier::Alert {
                    verb: notifier::AlertVerb::List { filter, .. },
                }) => filter,
                other => panic!("{other:?}"),
            };
            assert_eq!(filter.cluster.as_deref(), Some("shop"), "{line}");
        }
        assert!(read("recover --from /a --key k -o json").is_ok());
        assert!(read("recover --from /a").is_err());
    }

    #[test]
    fn one_table_goes_to_one_place() {
        for fine in [
            "bk_1 --table a --to shop",
            "--until now --keys a* --to shop --replace",
            "bk_1 --keys a* --missing-keys --to shop",
            "bk_1 --table a --file a.csv",
            "bk_1 --database a --to b",
        ] {
            assert!(read(&format!("restore extract {fine}")).is_ok(), "{fine}");
        }
        for bad in [
            "bk_1 --to shop",
            "bk_1 --table a",
            "bk_1 --table a --to shop --file a.csv",
            "bk_1 --keys a --file a.csv",
            "bk_1 --table a --missing-keys --to shop",
            "bk_1 --keys a --missing-keys --replace --to shop",
        ] {
            assert!(read(&format!("restore extract {bad}")).is_err(), "{bad}");
        }
    }

    #[test]
    fn numbers_alone_mean_what_they_did() {
        let up = |line: &str| match read(line).unwrap().command {
            Command::Up(up) => (up.log_spool, up.copy_again_after),
            other => panic!("{other:?}"),
        };
        assert_eq!(up("up"), (4 << 30, 600));
        assert_eq!(
            up("up --log-spool 64 --copy-again-after 5"),
            up("up --log-spool 64MiB --copy-again-after 5s")
        );
        assert!(read("up --log-spool 31").is_err());
        assert!(read("up --copy-again-after 2d").is_err());
    }
}
