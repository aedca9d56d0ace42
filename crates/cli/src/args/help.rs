//! The layout of `--help`: commands in groups by task, and only the common options that apply.

use clap::{Arg, Command};

/// Headings with their commands. Each ends in `commands`, as scripts find the lists by that word.
type Groups = &'static [(&'static str, &'static str)];

pub(super) const NOUN_GROUPS: Groups = &[
    ("Common commands", "status doctor cluster backup change restore"),
    ("Database commands", "database db-user node migration engine plan"),
    ("Backup and recovery commands", "storage schedule group rehearsal recover"),
    ("Monitoring commands", "alert notifier operation disk audit"),
    ("Host commands", "up down host control-plane agent provider coordination"),
    ("Access commands", "login logout user member project token second-factor sso"),
    ("Other commands", "demo openapi"),
];

pub(super) const CLUSTER_GROUPS: Groups = &[
    ("Common commands", "create list show credentials connect settings repair delete"),
    ("Lifecycle commands", "start stop restart resize upgrade maintenance protect undelete attach"),
    ("Backup commands", "pitr storages backup-policy assertions"),
    ("Test copy commands", "copy refresh expire"),
    ("Security commands", "allow tls ca-certificate rotate connections"),
    ("Endpoint commands", "pooling move-endpoint extra-endpoint"),
    ("Performance commands", "activity trend explain index-advice reindex"),
    ("Data commands", "browse extensions slots topics queues indices"),
    ("Replication commands", "failover replication resync shards"),
];

// Each line of the following lists is a noun with some of its verbs. A noun alone stands for the
// command without a verb.

/// The commands that have no use for `--dry-run`.
const WITHOUT_DRY_RUN: &[&str] = &[
    "alert list show",
    "audit list verify",
    "backup list show tests",
    "change list show",
    "cluster browse ca-certificate connections credentials explain index-advice indices",
    "cluster list queues show topics trend",
    "coordination show",
    "database list",
    "db-user credentials list",
    "disk list",
    "doctor",
    "engine list show verify",
    "group backups list show",
    "host list show ssh-key",
    "login",
    "logout",
    "member invitations list",
    "migration show",
    "node list logs metrics",
    "notifier list show",
    "operation list show watch",
    "plan list",
    "project list show",
    "provider check list machines plans regions",
    "rehearsal list show",
    "restore list plan show steps",
    "schedule list preview show",
    "second-factor show",
    "sso accounts show",
    "status",
    "storage list show",
    "token list",
    "user list me show",
];

/// The commands that wait for an operation, unless they get `--no-wait`.
const WAITING: &[&str] = &[
    "backup control-plane copy create delete test verify",
    "change undo",
    "cluster allow attach copy create delete extensions extra-endpoint move-endpoint pitr",
    "cluster pooling refresh reindex repair resize restart resync rotate settings shards",
    "cluster start stop tls undelete upgrade",
    "control-plane ha",
    "database create delete",
    "db-user create delete disable enable end-overlap rotate set",
    "engine install remove update",
    "group backup restore",
    "host add drain remove replace upgrade",
    "migration cancel cutover start",
    "node add move promote remove restart",
    "operation abandon cancel retry skip",
    "project recovery-key",
    "provider destroy-machine",
    "recover",
    "rehearsal run",
    "restore extract run undo",
    "storage rekey repair undelete use",
];

/// The commands that may ask for a confirmation, besides those in [`INSTALLING`].
const ASKING: &[&str] = &[
    "audit export",
    "backup delete download",
    "change undo",
    "cluster allow backup-policy connect delete extensions repair resync settings shards slots",
    "cluster start stop tls",
    "control-plane rescue",
    "database delete",
    "db-user delete",
    "disk free",
    "engine bundle",
    "host add drain remove replace replace-gateway take-over",
    "migration cutover",
    "node add move promote remove",
    "provider destroy-machine remove",
    "restore undo",
    "sso remove",
    "storage retire",
    "user remove",
];

/// The commands that offer to install a missing engine.
const INSTALLING: &[&str] = &[
    "cluster copy create refresh undelete upgrade",
    "control-plane ha",
    "group restore",
    "migration check start",
    "recover",
    "restore extract plan run",
];

/// The nouns whose commands do not act on the project that `--project` names.
const WITHOUT_PROJECT: &[&str] = &[
    "control-plane",
    "coordination",
    "login",
    "logout",
    "plan",
    "project",
    "rehearsal",
    "second-factor",
    "user",
];

/// Lists the subcommands under the headings of `groups`. Clap itself has only one such heading.
pub(super) fn group(command: Command, groups: Groups) -> Command {
    let names = command.get_subcommands().map(Command::get_name);
    let width = names.map(str::len).max().unwrap_or_default();
    let mut lines = vec!["{about-with-newline}\n{usage-heading} {usage}".to_string()];
    for (heading, members) in groups {
        lines.push(format!("\n{heading}:"));
        for member in members.split(' ').filter_map(|name| command.find_subcommand(name)) {
            let about = member.get_about().map(ToString::to_string).unwrap_or_default();
            lines.push(format!("  {:width$}  {about}", member.get_name()));
        }
    }
    lines.push("\nCommon options:\n{options}{after-help}".into());
    command.help_template(lines.join("\n"))
}

/// Hides the common options that do not apply, in the help of a noun and of each of its verbs. They
/// are still accepted.
pub(super) fn hide_unused_options(noun: Command) -> Command {
    let name = noun.get_name().to_string();
    let inherited: Vec<Arg> =
        noun.get_arguments().filter(|option| option.is_global_set()).cloned().collect();
    let noun = noun
        .mut_args(|option| if applies(&option, &name, None) { option } else { option.hide(true) });
    // A verb inherits an option as its noun has it, unless it has one with the same ID.
    noun.mut_subcommands(|mut verb| {
        for option in &inherited {
            let is_shown = applies(option, &name, Some(verb.get_name()));
            let has_own = verb.get_arguments().any(|own| own.get_id() == option.get_id());
            if !has_own && is_shown != applies(option, &name, None) {
                verb = verb.arg(option.clone().hide(!is_shown));
            }
        }
        verb
    })
}

fn applies(option: &Arg, noun: &str, verb: Option<&str>) -> bool {
    match option.get_id().as_str() {
        // It only spells out the default.
        "wait" => false,
        "no_wait" => is_listed(WAITING, noun, verb),
        "dry_run" => !is_listed(WITHOUT_DRY_RUN, noun, verb),
        "yes" => is_listed(ASKING, noun, verb) || is_listed(INSTALLING, noun, verb),
        "no_install" => is_listed(INSTALLING, noun, verb),
        "timeout" => noun != "recover",
        "project" => !WITHOUT_PROJECT.contains(&noun),
        _ => true,
    }
}

fn is_listed(list: &[&str], noun: &str, verb: Option<&str>) -> bool {
    list.iter().any(|line| match (line.split_once(' '), verb) {
        (Some((first, verbs)), Some(verb)) => first == noun && verbs.split(' ').any(|v| v == verb),
        (None, None) => *line == noun,
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Args;
    use std::ffi::OsString;

    fn read(line: &str) -> Result<Args, clap::Error> {
        Args::read(format!("mainstay {line}").split(' ').map(OsString::from).collect(), "1.0.0")
    }

    fn help(command: &str) -> String {
        read(format!("{command} --help").trim()).unwrap_err().to_string()
    }

    #[test]
    fn every_command_is_in_one_group() {
        let root = Args::command_line();
        let cluster = root.find_subcommand("cluster").unwrap();
        for (command, text) in [(&root, help("")), (cluster, help("cluster"))] {
            for listed in command.get_subcommands().filter(|listed| !listed.is_hide_set()) {
                let row = format!("\n  {}  ", listed.get_name());
                assert_eq!(text.matches(&row).count(), 1, "{row} needs one group:\n{text}");
            }
        }
    }

    #[test]
    fn the_lists_name_commands_that_exist() {
        let root = Args::command_line();
        for line in [WITHOUT_DRY_RUN, WAITING, ASKING, INSTALLING, WITHOUT_PROJECT].concat() {
            let mut words = line.split(' ');
            let noun = root.find_subcommand(words.next().unwrap()).expect(line);
            assert!(words.all(|verb| noun.find_subcommand(verb).is_some()), "{line}");
        }
    }

    #[test]
    fn help_shows_only_the_options_that_apply() {
        for (command, expected) in [
            ("status", "--project"),
            ("user list", ""),
            ("cluster list", "--project"),
            ("cluster protect", "--project --dry-run"),
            ("cluster delete", "--project --no-wait --dry-run --yes"),
            ("cluster create", "--project --no-wait --dry-run --yes --no-install"),
        ] {
            let text = help(command);
            let (_, common) = text.split_once("Common options:").unwrap();
            let mut shown = vec!["--project", "--no-wait", "--dry-run", "--yes", "--no-install"];
            shown.retain(|option| common.contains(*option));
            assert_eq!(shown.join(" "), expected, "{text}");
        }
    }

    #[test]
    fn hidden_options_are_accepted() {
        let options = "--project lab --no-wait --dry-run --yes --no-install";
        for line in [format!("user list {options}"), format!("user {options} list")] {
            let common = read(&line).unwrap().common;
            assert_eq!(common.project.as_deref(), Some("lab"), "{line}");
            assert!(common.no_wait && common.dry_run && common.yes && common.no_install, "{line}");
        }
        assert!(read("cluster --yes delete shop").unwrap().common.yes);
        assert!(read("cluster delete shop --wait --no-wait").is_err());
    }
}
