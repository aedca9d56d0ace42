//! Checks that restricted code (SQL queries, spawning processes, engine names and more) appears
//! only where it is allowed.

use crate::source::File;

struct Rule {
    word: &'static str,
    /// Rooms, or paths within one, in which the word is at home.
    home: &'static [&'static str],
    why: &'static str,
}

const RULES: &[Rule] = &[
    Rule {
        word: "sqlx::query",
        home: &["store", "operations"],
        why: "only the store and the journal speak SQL",
    },
    Rule {
        word: "StatusCode",
        home: &["api", "client", "engines/src/http.rs"],
        why: "only the API speaks HTTP statuses",
    },
    Rule {
        word: "std::env::",
        home: &["mainstay", "cli/src/", "testkit", "world", "api/build.rs"],
        why: "only the binary and the command line read arguments and environment",
    },
    Rule {
        word: "Command::new(",
        home: &[
            "runtimes",
            "mainstay/src/server/role.rs",
            "testkit/src/disk.rs",
            "testkit/src/servers.rs",
            "api/build.rs",
            "mainstay/build.rs",
        ],
        why: "children are spawned by the runtime only, with an argument list",
    },
    Rule { word: "\"sh\"", home: &[], why: "no shell, anywhere" },
    Rule { word: "\"/bin/sh\"", home: &[], why: "no shell, anywhere" },
    Rule { word: "\"bash\"", home: &[], why: "no shell, anywhere" },
    Rule {
        word: "Timestamp::now",
        home: &[
            "mainstay",
            "cli/src/",
            "operations/src/clock.rs",
            "storages",
            "providers",
            "runtimes",
            "engines",
            "gateway/src/routing/state_file.rs",
            "store/src/schema.rs",
            "testkit",
        ],
        why: "time is an argument",
    },
    Rule {
        word: "SystemTime::now",
        home: &[
            "operations/src/clock.rs",
            "storages",
            "runtimes",
            "engines",
            "gateway/src/routing/state_file.rs",
            "store/src/schema.rs",
            "testkit",
        ],
        why: "time is an argument",
    },
    Rule { word: ".code == \"", home: &[], why: "compare it with an ErrorCode" },
    Rule { word: ".code != \"", home: &[], why: "compare it with an ErrorCode" },
    Rule { word: "todo!(", home: &[], why: "no stub is left" },
    Rule { word: "unimplemented!(", home: &[], why: "no stub is left" },
];

/// Pure rooms: no async, no files, no sockets.
const PURE: &[&str] = &["model/src/", "coordination/src/lead", "plan/src/"];
const IMPURE: &[&str] = &["async fn", ".await", "std::fs", "std::net::Tcp", "tokio::"];

/// rustc compiles each free `pub async fn` and all that it calls into the unit tests too. In these
/// crates that would be everything.
const NO_PUBLIC_ASYNC: &[&str] = &["api/src/", "cli/src/", "mainstay/src/"];

/// Engines are named in their own room alone, so that forms, help and tests enumerate the list.
const ENGINES: &[&str] = &[
    "\"postgres\"",
    "\"camunda\"",
    "\"clickhouse\"",
    "\"dragonfly\"",
    "\"kafka\"",
    "\"keycloak\"",
    "\"keydb\"",
    "\"rke2\"",
    "\"mariadb\"",
    "\"mysql\"",
    "\"opensearch\"",
    "\"rabbitmq\"",
    "\"redis\"",
    "\"timescaledb\"",
    "\"valkey\"",
];
/// The store's own database is PostgreSQL or SQLite, whatever engines there are.
const MAY_NAME_ENGINES: &[&str] = &["engines", "mainstay/src/demo", "store/src/open.rs"];

/// Verbs that delete or overwrite a node's data. In the control plane, only the module that asks
/// the guard may build them.
const DESTRUCTIVE: &[&str] = &[
    "RemoveInactiveData {",
    "RemoveNode { node",
    "RestoreReplica {",
    "RewindNode {",
    "DeltaBasis::Overwrite",
    "SwapBack { plan, label: String",
];
const GUARD: &str = "control/src/services/nodes/destroy.rs";

/// The API calls only `requests` of `control`, so that a change is defined in one place.
const HIDDEN_FROM_API: &[&str] = &["services", "ops"];

pub fn check(files: &[File]) -> Vec<String> {
    files.iter().filter(|f| !f.is_test()).flat_map(faults_in).collect()
}

/// The end of a longer name does not count: `ToolCommand::new(` is not `Command::new(`.
fn mentions(code: &str, word: &str) -> bool {
    let is_name = word.starts_with(char::is_alphanumeric);
    code.match_indices(word).any(|(at, _)| !is_name || !code[..at].ends_with(char::is_alphanumeric))
}

/// Whether the line names the module in a path, also as a part of a `use` tree.
fn names_module(code: &str, module: &str) -> bool {
    let paths = code.split(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
    let mut own_paths = paths.filter(|path| !path.starts_with("std::"));
    own_paths.any(|path| path.split("::").any(|name| name == module))
}

fn faults_in(file: &File) -> Vec<String> {
    let at_home =
        |homes: &[&str]| homes.iter().any(|h| file.room() == *h || file.path.starts_with(h));
    let pure = PURE.iter().any(|p| file.path.starts_with(p));
    let mut faults = Vec::new();
    for (line, code) in file.code() {
        let mut say = |what: &str, why: &str| {
            faults.push(format!("crates/{}:{line}: {what}: {why}", file.path))
        };
        for rule in RULES.iter().filter(|r| mentions(code, r.word) && !at_home(r.home)) {
            say(rule.word, rule.why);
        }
        for word in IMPURE.iter().filter(|w| pure && code.contains(**w)) {
            say(word, "this room is pure: no async, clock or I/O");
        }
        if code.starts_with("pub async fn")
            && NO_PUBLIC_ASYNC.iter().any(|p| file.path.starts_with(p))
        {
            say("pub async fn", "write pub(crate), or the unit tests take much longer to compile");
        }
        for verb in DESTRUCTIVE
            .iter()
            .filter(|verb| code.contains(**verb) && file.room() == "control" && file.path != GUARD)
        {
            say(verb, "only services/nodes/destroy.rs deletes or overwrites data");
        }
        for module in HIDDEN_FROM_API
            .iter()
            .filter(|module| file.path.starts_with("api/src/") && names_module(code, module))
        {
            say(module, "the API uses only `requests` of control");
        }
        for name in ENGINES.iter().filter(|n| code.contains(**n) && !at_home(MAY_NAME_ENGINES)) {
            say(name, "no engine is named outside its room");
        }
    }
    faults
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, line: &str) -> File {
        File { path: path.into(), lines: vec![line.into()] }
    }

    #[test]
    fn only_the_guard_sends_destructive_verbs() {
        let line = "act(cx, RemoveNode { node }).await";
        assert_eq!(
            [GUARD, "control/src/ops/x.rs"].map(|path| faults_in(&file(path, line)).len()),
            [0, 1]
        );
    }

    /// A verb that was renamed would not be guarded any more.
    #[test]
    fn the_guard_has_every_destructive_verb() {
        let path = format!("{}/../crates/{GUARD}", env!("CARGO_MANIFEST_DIR"));
        let guard = std::fs::read_to_string(path).unwrap();
        for verb in DESTRUCTIVE {
            assert!(guard.contains(verb), "{verb}");
        }
    }

    #[test]
    fn the_api_uses_neither_services_nor_ops() {
        let count = |path, line| faults_in(&file(path, line)).len();
        for line in [
            "use mainstay_control::services;",
            "use mainstay_control::{App, ops};",
            "    services::people::projects,",
            "mainstay_control::ops::features::hidden_steps(app)",
        ] {
            assert_eq!(
                ["api/src/x.rs", "mainstay/src/x.rs"].map(|path| count(path, line)),
                [1, 0],
                "{line}"
            );
        }
        for line in ["use std::ops::Not;", "use mainstay_control::requests::stops;"] {
            assert_eq!(count("api/src/x.rs", line), 0, "{line}");
        }
    }

    #[test]
    fn words_outside_their_room_are_found() {
        for (path, line) in [
            ("control/src/app.rs", "sqlx::query(\"x\")"),
            ("agent/src/a.rs", "Command::new(\"x\")"),
            ("plan/src/x.rs", "async fn f() {}"),
            ("api/src/x.rs", "if engine == \"postgres\" {"),
            ("engines/src/x.rs", "run(\"sh\")"),
            ("mainstay/src/x.rs", "pub async fn run() {}"),
        ] {
            assert_eq!(check(&[file(path, line)]).len(), 1, "{path}: {line}");
        }
    }

    #[test]
    fn comments_and_home_rooms_are_fine() {
        for (path, line) in [
            ("control/src/a.rs", "// sqlx::query"),
            ("store/src/a.rs", "sqlx::query(x)"),
            ("agent/src/a.rs", "ToolCommand::new(x)"),
            ("engines/src/x.rs", "\"postgres\""),
        ] {
            assert_eq!(check(&[file(path, line)]), Vec::<String>::new());
        }
    }
}
