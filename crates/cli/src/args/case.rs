//! Arguments with a fixed list of values accept them in upper and lower case.

use clap::{
    Arg, Command,
    builder::{PossibleValuesParser, TypedValueParser},
};
use std::any::TypeId;

pub fn ignore_case(command: Command) -> Command {
    command.mut_args(ignore_value_case).mut_subcommands(ignore_case)
}

fn ignore_value_case(arg: Arg) -> Arg {
    let values = arg.get_possible_values();
    if values.is_empty() || !arg.get_action().takes_values() {
        return arg;
    }
    if arg.get_value_parser().type_id() != TypeId::of::<String>() {
        return arg.ignore_case(true);
    }
    // Clap returns a string as it was typed, and the commands compare it with the listed spelling.
    let parser = PossibleValuesParser::new(values.clone()).map(move |typed: String| {
        let listed = values.iter().find(|value| value.matches(&typed, true));
        listed.map_or(typed, |value| value.get_name().to_string())
    });
    arg.ignore_case(true).value_parser(parser)
}
