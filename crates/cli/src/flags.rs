//! Names the option of the command line that stands for a field of the API, when its value was
//! refused.

use crate::args::Args;
use mainstay_model::error::sanitize;
use std::ffi::OsString;

/// Rewords a message about `field` in the terms of the command in `line`.
pub fn describe_refused_field(
    line: impl IntoIterator<Item = OsString>,
    field: &str,
    message: &str,
) -> String {
    // The user knows `settings.work_mem` as `work_mem`, and `allow_list[0]` as `allow_list`.
    let inner = field.split_once('.').map_or(field, |(_, inner)| inner);
    let name = inner.split('[').next().unwrap_or(inner);
    // A field of the API is written as words. A nested name, such as a setting, keeps its spelling.
    let is_top_level = inner == field;
    let words = if is_top_level { name.replace('_', " ") } else { name.to_string() };
    match find_flag(line, name) {
        Some(flag) if message.contains(&flag) => message.into(),
        Some(flag) => format!("{flag}: {message}"),
        None if message.contains(name) || message.contains(&words) => message.into(),
        None => format!("invalid {}: {message}", sanitize(&words)),
    }
}

/// Returns the flag of the parsed command that sets this field of the API.
fn find_flag(line: impl IntoIterator<Item = OsString>, field: &str) -> Option<String> {
    let root = Args::command_line();
    let parsed = root.clone().try_get_matches_from(line).ok()?;
    let mut command = &root;
    let mut matches = &parsed;
    while let Some((name, inner)) = matches.subcommand() {
        command = command.find_subcommand(name)?;
        matches = inner;
    }
    let dashed = field.replace('_', "-");
    // A secret is read from a file, and a list is given by repeating an option in the singular.
    let spellings =
        [dashed.clone(), format!("{dashed}-file"), dashed.trim_end_matches('s').to_string()];
    let by_name = spellings
        .iter()
        .find_map(|long| command.get_arguments().find(|arg| arg.get_long() == Some(long.as_str())));
    let arg =
        by_name.or_else(|| command.get_arguments().find(|arg| arg.get_id().as_str() == field))?;
    arg.get_long().map(|long| format!("--{long}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_field_is_named_as_the_user_typed_it() {
        for (line, field, message, expected) in [
            (
                "cluster backup-policy shop --min-keep 5",
                "min_keep",
                "too few",
                "--min-keep: too few",
            ),
            ("notifier set ops", "secret", "too short", "--secret-file: too short"),
            ("backup create shop", "storages", "too many", "--storage: too many"),
            ("cluster undelete shop", "as", "choose another with --as", "choose another with --as"),
            (
                "cluster settings shop",
                "settings.work_mem",
                "too small",
                "invalid work_mem: too small",
            ),
            ("cluster show shop", "allow_list[1]", "too wide", "invalid allow list: too wide"),
            ("cluster show shop", "name", "the name is too long", "the name is too long"),
        ] {
            let words = std::iter::once("mainstay").chain(line.split(' ')).map(OsString::from);
            assert_eq!(describe_refused_field(words, field, message), expected, "{line}");
        }
    }
}
