//! Checks that no message that can reach the dashboard spells out a command for which there is an
//! `ActionKind`. The dashboard could show no button for it.

use crate::source::File;

const KINDS: &str = "model/src/action/kind.rs";
const CHECKED: &[&str] = &[
    "agent",
    "api",
    "builds",
    "control",
    "coordination",
    "drivers",
    "engines",
    "gateway",
    "identity",
    "notifiers",
    "operations",
    "plan",
    "providers",
    "runtimes",
    "storages",
];

/// Files that may spell out such commands.
const EXCEPTIONS: &[&str] = &[
    // Only the command line shows these, during a recovery.
    "control/src/requests/restores/disaster/",
    "control/src/requests/restores/reconcile/",
    "control/src/services/backups/control_plane_key.rs",
    "plan/src/backups/recoverability.rs",
    // Only a local command, which starts a node without the control plane, shows these.
    "agent/src/node/unmanaged.rs",
    // A field with a command to copy, not a message.
    "control/src/requests/hosts/disk_use.rs",
    // The instructions in a kit's file.
    "control/src/requests/restores/kit_document.rs",
    // The text of a notification.
    "plan/src/monitoring/notices.rs",
    // The reason why a step cannot be undone is a constant of its table.
    "control/src/ops/clusters/upgrade/major.rs",
    "control/src/ops/restores/restore_in_place.rs",
    // A terminal prints its refusals as plain text.
    "engines/mysql/src/console/guard.rs",
    "engines/postgres/src/console/guard.rs",
    "engines/redis/src/console/guard.rs",
    // PostgreSQL itself sends this hint to its client.
    "engines/postgres/src/trusted.rs",
    // The note about logins and the note about backups are constants of the engine.
    "engines/src/keycloak/engine.rs",
    "engines/src/rabbitmq/backups.rs",
];

pub fn check(files: &[File]) -> Vec<String> {
    let spellings: Vec<String> =
        files.iter().filter(|file| file.path == KINDS).flat_map(spellings).collect();
    if spellings.is_empty() {
        return vec![format!("crates/{KINDS}: the commands of the actions were not found")];
    }
    let is_checked = |file: &&File| {
        CHECKED.contains(&file.room())
            && !file.is_test()
            && !EXCEPTIONS.iter().any(|path| file.path.starts_with(path))
    };
    let mut faults = Vec::new();
    for file in files.iter().filter(is_checked) {
        for (line, code) in joined_lines(file) {
            if let Some(found) = spellings.iter().find(|spelling| has_words(&code, spelling)) {
                let why = "build it from its ActionKind, and add the action to the message";
                faults.push(format!("crates/{}:{line}: {}: {why}", file.path, found.trim()));
            }
        }
    }
    faults
}

/// How a message would begin each command or option of the table.
fn spellings(kinds: &File) -> Vec<String> {
    let code = kinds.code().map(|(_, code)| code).filter(|code| !code.contains("#["));
    let mut all = Vec::new();
    for template in code.filter_map(|code| code.split('"').nth(1)) {
        let words: Vec<&str> = template.split(' ').take(2).collect();
        if words[0].starts_with("--") {
            all.extend([" ", "`"].map(|before| format!("{before}{}", words[0])));
        } else if words.len() == 2 {
            all.extend(["mainstay ", "`"].map(|before| format!("{before}{}", words.join(" "))));
        }
    }
    all
}

/// The code, with the lines of a continued string as one.
fn joined_lines(file: &File) -> Vec<(usize, String)> {
    let mut lines: Vec<(usize, String)> = Vec::new();
    for (number, code) in file.code() {
        match lines.last_mut().filter(|(_, before)| before.ends_with('\\')) {
            Some((_, before)) => {
                before.pop();
                before.push_str(code.trim_start());
            }
            None => lines.push((number, code.into())),
        }
    }
    lines
}

/// The start of a longer word does not count: `backup verify` is not in `backup verifying`.
fn has_words(code: &str, words: &str) -> bool {
    let continues = |c: char| c.is_alphanumeric() || c == '-';
    code.match_indices(words).any(|(at, _)| !code[at + words.len()..].starts_with(continues))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(path: &str, code: &str) -> usize {
        let file = |path: &str, code: &str| File {
            path: path.into(),
            lines: code.lines().map(String::from).collect(),
        };
        let table = "Self::A => \"cluster start {cluster}\",\nSelf::B => \"--gone\",";
        check(&[file(KINDS, table), file(path, code)]).len()
    }

    #[test]
    fn a_command_that_has_a_kind_is_a_fault() {
        for code in [
            "\"run `mainstay cluster start {name}`\"",
            "\"start it with `cluster start`\"",
            "\"to start it: mainstay cluster \\\n    start {name}\"",
            "\"if it is lost, add --gone\"",
        ] {
            assert_eq!(faults("control/src/a.rs", code), 1, "{code}");
            assert_eq!(faults("mainstay/src/a.rs", code), 0, "{code}");
        }
    }

    #[test]
    fn other_commands_and_arguments_are_fine() {
        for code in [
            "\"run `mainstay up`\"",
            "\"`mainstay cluster starter`\"",
            "action.with_args(\"--gone\")",
            "// `mainstay cluster start`",
        ] {
            assert_eq!(faults("plan/src/a.rs", code), 0, "{code}");
        }
    }

    #[test]
    fn a_missing_table_is_a_fault() {
        assert_eq!(check(&[]).len(), 1);
    }

    #[test]
    fn every_exception_exists() {
        let crates = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates");
        for path in EXCEPTIONS {
            assert!(crates.join(path).exists(), "{path}");
        }
    }
}
