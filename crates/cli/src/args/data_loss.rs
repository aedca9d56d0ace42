//! The option `--allow-data-loss` of the commands that can lose rows or messages which only a
//! running server has. `node promote`, `node remove` and `recover` have their own, which allow more.

use clap::{Arg, ArgAction, ArgMatches, Command};

const ID: &str = "allow_data_loss";

/// The commands that get the option, as each noun with its verbs. The API's table of routes marks
/// their routes as `lossy`, so that they accept `?allow_data_loss=true`.
const COMMANDS: [(&str, &[&str]); 6] = [
    ("backup", &["create"]),
    ("cluster", &["delete", "repair", "resize", "restart", "resync", "stop", "upgrade"]),
    ("database", &["delete"]),
    ("group", &["restore"]),
    ("node", &["move", "restart"]),
    ("restore", &["run", "undo"]),
];

pub(super) fn add_option(root: Command) -> Command {
    COMMANDS.into_iter().fold(root, |root, (name, verbs)| {
        root.mut_subcommand(name, |noun| {
            noun.mut_subcommands(|verb| match verbs.contains(&verb.get_name()) {
                true => with_option(verb),
                false => verb,
            })
        })
    })
}

fn with_option(verb: Command) -> Command {
    let option = Arg::new(ID)
        .long("allow-data-loss")
        .action(ArgAction::SetTrue)
        .help("Go on even if rows of unlogged or MEMORY tables, or messages, are lost");
    // Work in a maintenance window is unattended, and so never accepts a loss.
    let has_window = verb.get_arguments().any(|other| other.get_id() == "window");
    verb.arg(if has_window { option.conflicts_with("window") } else { option })
}

/// Whether the verb in the `matches` of this noun was given the option.
pub(super) fn is_allowed(noun: &str, matches: &ArgMatches) -> bool {
    matches.subcommand().is_some_and(|(verb, options)| {
        COMMANDS.iter().any(|(name, verbs)| *name == noun && verbs.contains(&verb))
            && options.get_flag(ID)
    })
}

#[cfg(test)]
mod tests {
    use crate::args::Args;
    use std::ffi::OsString;

    #[test]
    fn only_attended_commands_accept_a_loss() {
        for (line, expected) in [
            ("cluster restart shop", Some(false)),
            ("cluster restart shop --allow-data-loss", Some(true)),
            ("node restart shop shop-1 --allow-data-loss", Some(true)),
            ("cluster restart shop --window sun --allow-data-loss", None),
            ("cluster upgrade shop --window sun --allow-data-loss", None),
            ("host drain db1 --allow-data-loss", None),
        ] {
            let words = format!("mainstay {line}").split(' ').map(OsString::from).collect();
            let args = Args::read(words, "1.0.0").ok();
            assert_eq!(args.map(|args| args.common.allow_data_loss), expected, "{line}");
        }
    }
}
