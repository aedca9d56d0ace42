//! Files of a crate import in one direction: no cycles, and no layer uses one above it.

use crate::source::File;
use std::collections::{BTreeMap, BTreeSet};

/// Crates without an import cycle, and their layers. A layer may use those before it.
const ROOMS: &[(&str, &[&str])] = &[
    ("control", &["app", "services", "ops", "requests", "start", "tasks"]),
    (
        "gateway",
        &["system", "certificates", "transport", "routing", "sessions", "endpoints", "control"],
    ),
    ("agent", &[]),
    ("api", &[]),
    ("builds", &[]),
    ("drivers", &[]),
    ("engines", &[]),
    ("engines/mysql", &[]),
    ("engines/postgres", &[]),
    ("engines/redis", &[]),
    ("engines/support", &[]),
    ("plan", &[]),
    ("recovery", &[]),
    ("storages", &[]),
];

/// Folders without an import cycle, in crates that have cycles elsewhere.
const FOLDERS: &[(&str, &str)] = &[
    ("cli", "args/"),
    ("cli", "commands/"),
    ("mainstay", "local/"),
    ("mainstay", "recovery/"),
    ("mainstay", "server/"),
];

/// `control/src/ops/mod.rs` is `["ops"]`.
type Module = Vec<String>;

/// The paths in one file, as they are written.
struct Paths {
    used: BTreeSet<Module>,
    reexported: Vec<Module>,
}

impl Paths {
    fn read(file: &File) -> Paths {
        let code = without_comments_and_strings(&file.lines.join("\n"));
        Paths { used: paths(&code, false).into_iter().collect(), reexported: paths(&code, true) }
    }
}

pub fn check(files: &[File]) -> Vec<String> {
    let in_crates = ROOMS.iter().flat_map(|(room, layers)| faults_in(room, "", layers, files));
    let in_folders = FOLDERS.iter().flat_map(|(room, folder)| faults_in(room, folder, &[], files));
    in_crates.chain(in_folders).collect()
}

fn faults_in(room: &str, folder: &str, layers: &[&str], files: &[File]) -> Vec<String> {
    let src = format!("{room}/src/");
    let start = format!("{src}{folder}");
    let files = files.iter().filter(|f| f.path.starts_with(&start));
    let modules: BTreeMap<Module, Paths> =
        files.filter_map(|f| Some((module(f.path.strip_prefix(&src)?), Paths::read(f)))).collect();
    let imports: BTreeMap<&Module, BTreeSet<&Module>> =
        modules.keys().map(|m| (m, imported(m, &modules))).collect();
    let mut faults = Vec::new();
    if let Some(cycle) = cycle(&imports) {
        faults.push(format!("crates/{src}: import cycle: {}", cycle.join(" -> ")));
    }
    let layer = |m: &Module| layers.iter().position(|l| m.first().is_some_and(|first| first == l));
    for (from, to) in imports.iter().flat_map(|(from, to)| to.iter().map(move |to| (from, to))) {
        if layer(from) < layer(to) && layer(from).is_some() {
            faults.push(format!(
                "crates/{src}{}.rs: uses {}, which is a layer above it",
                from.join("/"),
                to.join("::")
            ));
        }
    }
    faults
}

fn module(path: &str) -> Module {
    let path = path.trim_end_matches(".rs");
    path.split('/').filter(|part| !matches!(*part, "mod" | "lib")).map(String::from).collect()
}

/// The files that one uses. A file that only re-exports its children does not use them.
fn imported<'a>(of: &Module, modules: &'a BTreeMap<Module, Paths>) -> BTreeSet<&'a Module> {
    let written = &modules[of].used;
    let direct: Vec<Module> =
        written.iter().filter_map(|path| absolute(of, path, modules)).collect();
    // After `use crate::ops::backups`, the path `backups::copy::run` names a file in that folder.
    let through_use = written.iter().filter_map(|path| {
        let (first, rest) = path.split_first()?;
        let folder =
            direct.iter().find(|used| used.last() == Some(first) && modules.contains_key(*used))?;
        absolute(of, path, modules).is_none().then(|| [folder, rest].concat())
    });
    let all = direct.iter().cloned().chain(through_use);
    all.filter_map(|path| defining_file(&path, modules)).filter(|file| *file != of).collect()
}

/// The path from the crate's root, or `None` if it does not begin in this crate.
fn absolute(of: &Module, path: &[String], modules: &BTreeMap<Module, Paths>) -> Option<Module> {
    match path.first()?.as_str() {
        "crate" => Some(path[1..].to_vec()),
        "self" => Some([of, &path[1..]].concat()),
        "super" => {
            let up = path.iter().take_while(|p| *p == "super").count();
            Some([&of[..of.len().checked_sub(up)?], &path[up..]].concat())
        }
        _ => modules.contains_key(&[of, &path[..1]].concat()).then(|| [of, path].concat()),
    }
}

/// What a file re-exports is used where it is defined.
fn defining_file<'a>(path: &[String], modules: &'a BTreeMap<Module, Paths>) -> Option<&'a Module> {
    let (file, paths) = (0..=path.len()).rev().find_map(|n| modules.get_key_value(&path[..n]))?;
    let source = paths.reexported.iter().find(|source| source.last() == path.get(file.len()));
    match source.and_then(|source| absolute(file, source, modules)) {
        Some(source) if source != path => defining_file(&source, modules),
        _ => Some(file),
    }
}

/// Every path in a text, those of `use` statements unfolded; or only what is re-exported.
fn paths(text: &str, reexported: bool) -> Vec<Vec<String>> {
    let mut found = Vec::new();
    let mut rest = text;
    while let Some(start) = rest.find(|c: char| c.is_alphanumeric() || c == '_') {
        rest = &rest[start..];
        let end =
            rest.find(|c: char| !c.is_alphanumeric() && c != '_' && c != ':').unwrap_or(rest.len());
        let (word, after) = rest.split_at(end);
        rest = after;
        let public = word == "pub";
        if word == "use" || public && after.trim_start().starts_with("use ") {
            let (statement, after) = after.split_once(';').unwrap_or((after, ""));
            rest = after;
            if public == reexported {
                unfold(&[], statement.trim().trim_start_matches("use ").trim(), &mut found);
            }
        } else if word.contains("::") && !reexported {
            found.push(word.split("::").filter(|p| !p.is_empty()).map(String::from).collect());
        }
    }
    found
}

fn without_comments_and_strings(text: &str) -> String {
    let mut code = String::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let after =
            |start: usize, end: &str| rest[start..].split_once(end).map_or("", |(_, after)| after);
        rest = match rest.as_bytes() {
            [b'/', b'/', ..] => after(2, "\n"),
            [b'r', b'#', b'"', ..] => after(3, "\"#"),
            [b'r', b'"', ..] => after(2, "\""),
            [b'\'', b'"', b'\'', ..] => &rest[3..],
            [b'\'', b'\\', b'"', b'\'', ..] => &rest[4..],
            [b'"', ..] => after_string(&rest[1..]),
            _ => {
                code.push(first);
                &rest[first.len_utf8()..]
            }
        };
    }
    code
}

fn after_string(text: &str) -> &str {
    let mut escaped = false;
    let end = text.find(|c| {
        let ends = c == '"' && !escaped;
        escaped = c == '\\' && !escaped;
        ends
    });
    end.map_or("", |end| &text[end + 1..])
}

/// `a::{b, c::{self, d}}` is `a::b`, `a::c` and `a::c::d`.
fn unfold(before: &[String], tree: &str, found: &mut Vec<Vec<String>>) {
    let (head, inner) = match tree.split_once('{') {
        Some((head, inner)) => (head, Some(inner.trim_end().trim_end_matches('}'))),
        None => (tree, None),
    };
    let name = |part: &str| part.split(" as ").next().unwrap_or_default().trim().to_string();
    let parts =
        head.split("::").map(name).filter(|p| !p.is_empty() && (p != "self" || before.is_empty()));
    let path: Vec<String> = before.iter().cloned().chain(parts).collect();
    let Some(inner) = inner else {
        found.push(path);
        return;
    };
    let mut depth = 0;
    for part in inner.split(|c| {
        depth += i32::from(c == '{') - i32::from(c == '}');
        c == ',' && depth == 0
    }) {
        if !part.trim().is_empty() {
            unfold(&path, part.trim(), found);
        }
    }
}

/// One cycle, if there is any: what is left when all files that use nothing more are taken away.
fn cycle(imports: &BTreeMap<&Module, BTreeSet<&Module>>) -> Option<Vec<String>> {
    let mut left = imports.clone();
    loop {
        let done: BTreeSet<&Module> = left
            .iter()
            .filter(|(_, uses)| uses.iter().all(|u| !left.contains_key(u)))
            .map(|(m, _)| *m)
            .collect();
        if done.is_empty() {
            break;
        }
        left.retain(|m, _| !done.contains(m));
    }
    let mut way = vec![*left.keys().next()?];
    loop {
        let next = *left.get(way.last()?)?.iter().find(|u| left.contains_key(*u))?;
        let seen = way.iter().position(|m| *m == next);
        way.push(next);
        if let Some(start) = seen {
            return Some(way[start..].iter().map(|m| m.join("::")).collect());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(files: &[(&str, &str)]) -> Vec<String> {
        let file = |(path, text): &(&str, &str)| File {
            path: format!("control/src/{path}"),
            lines: text.lines().map(String::from).collect(),
        };
        check(&files.iter().map(file).collect::<Vec<_>>())
    }

    #[test]
    fn a_cycle_is_found_however_it_is_written() {
        for back in [
            "use crate::ops::{x::{self, Y}};",
            "use super::x::Y;",
            "fn f() { crate::ops::x::f() }",
            "use super::{z, x};",
        ] {
            let found = faults(&[
                ("lib.rs", ""),
                ("ops/mod.rs", ""),
                ("ops/x.rs", "use crate::ops::y;"),
                ("ops/y.rs", back),
            ]);
            assert_eq!(found.len(), 1, "{back}: {found:?}");
            assert!(found[0].contains("ops::x -> ops::y -> ops::x"), "{found:?}");
        }
    }

    #[test]
    fn a_table_of_contents_is_no_cycle() {
        let lib = ("lib.rs", "pub mod requests;\npub use requests::App;");
        let facade = ("ops/mod.rs", "pub mod x;\npub use x::{Y, z};");
        assert_eq!(
            faults(&[
                lib,
                ("requests.rs", "use crate::ops::Y;"),
                facade,
                ("ops/x.rs", "use super::W; // crate::requests")
            ]),
            Vec::<String>::new()
        );
        let found = faults(&[
            lib,
            ("requests.rs", "use crate::ops;"),
            ("ops/mod.rs", "use crate::{App, other};"),
        ]);
        assert!(found.iter().any(|f| f.contains("import cycle")), "{found:?}");
    }

    #[test]
    fn files_in_nested_folders_are_judged_one_by_one() {
        let with = |back| {
            faults(&[
                ("ops/mod.rs", ""),
                ("ops/backups/mod.rs", "pub use copy::Copy;"),
                ("ops/backups/copy.rs", "use crate::ops::hosts::add;"),
                ("ops/backups/take.rs", ""),
                ("ops/hosts/mod.rs", ""),
                ("ops/hosts/add.rs", back),
            ])
        };
        assert_eq!(with("use crate::ops::backups::take;"), Vec::<String>::new());
        for back in [
            "use super::super::backups::copy;",
            "use crate::ops::backups::Copy;",
            "use crate::ops::backups;\nfn f() { backups::copy::run() }",
            "use crate::ops;\nfn f() { g(\"http://a\", '\"', r\"\\\"); ops::backups::copy::run() }",
        ] {
            let cycle = "crates/control/src/: import cycle: ops::backups::copy -> ops::hosts::add -> ops::backups::copy";
            assert_eq!(with(back), [cycle], "{back}");
        }
        let found = faults(&[
            ("ops/backups/copy.rs", "use crate::requests::backups::list;"),
            ("requests/backups/list.rs", ""),
        ]);
        assert_eq!(
            found,
            [
                "crates/control/src/ops/backups/copy.rs: uses requests::backups::list, which is a layer above it"
            ]
        );
    }

    #[test]
    fn the_gateway_has_layers_of_its_own() {
        let file = |path: &str, line: &str| File {
            path: format!("gateway/src/{path}"),
            lines: vec![line.into()],
        };
        let found = check(&[
            file("transport/tls.rs", "use crate::sessions::pump;"),
            file("sessions/pump.rs", ""),
        ]);
        assert_eq!(
            found,
            ["crates/gateway/src/transport/tls.rs: uses sessions::pump, which is a layer above it"]
        );
    }

    #[test]
    fn a_folder_is_checked_without_the_rest_of_its_crate() {
        let file = |path: &str, line: &str| File {
            path: format!("mainstay/src/{path}"),
            lines: vec![line.into()],
        };
        let pair = |folder: &str| {
            [
                file(&format!("{folder}/a.rs"), "use super::b;"),
                file(&format!("{folder}/b.rs"), "use super::a;"),
            ]
        };
        assert_eq!(
            check(&pair("server")),
            ["crates/mainstay/src/: import cycle: server::a -> server::b -> server::a"]
        );
        assert_eq!(check(&pair("demo")), Vec::<String>::new());
    }

    #[test]
    fn a_layer_uses_only_those_below() {
        let found = faults(&[
            ("lib.rs", ""),
            ("services/x.rs", "use crate::ops::y;"),
            ("ops/y.rs", "let a = \"crate::tasks::x\";"),
            ("tasks/x.rs", ""),
        ]);
        assert_eq!(
            found,
            ["crates/control/src/services/x.rs: uses ops::y, which is a layer above it"]
        );
    }
}
