//! Files of a crate import in one direction: no cycles, and in `control` no layer uses one above it.

use crate::source::File;
use std::collections::{BTreeMap, BTreeSet};

/// Crates without an import cycle.
const ROOMS: &[&str] =
    &["control", "agent", "api", "drivers", "engines", "engines/support", "engines/postgres", "engines/mysql", "engines/redis"];
/// Each may use those before it.
const LAYERS: &[&str] = &["plan", "app", "state", "ops", "requests", "start", "tasks"];

/// `control/src/plan/mod.rs` is `["plan"]`.
type Module = Vec<String>;

pub fn check(files: &[File]) -> Vec<String> {
    ROOMS.iter().flat_map(|room| faults_in(room, files)).collect()
}

fn faults_in(room: &str, files: &[File]) -> Vec<String> {
    let src = format!("{room}/src/");
    let texts: BTreeMap<Module, String> = files
        .iter()
        .filter_map(|f| Some((module(f.path.strip_prefix(&src)?), f.code().map(|(_, l)| format!("{l}\n")).collect())))
        .collect();
    let imports: BTreeMap<&Module, BTreeSet<&Module>> = texts.keys().map(|m| (m, imported(m, &texts))).collect();
    let mut faults = Vec::new();
    if let Some(cycle) = cycle(&imports) {
        faults.push(format!("crates/{src}: import cycle: {}", cycle.join(" -> ")));
    }
    if room == "control" {
        let layer = |m: &Module| LAYERS.iter().position(|l| m.first().is_some_and(|first| first == l));
        for (from, to) in imports.iter().flat_map(|(from, to)| to.iter().map(move |to| (from, to))) {
            if layer(from) < layer(to) && layer(from).is_some() {
                faults.push(format!("crates/{src}{}.rs: uses {}, which is a layer above it", from.join("/"), to.join("::")));
            }
        }
    }
    faults
}

fn module(path: &str) -> Module {
    let path = path.trim_end_matches(".rs");
    path.split('/').filter(|part| !matches!(*part, "mod" | "lib")).map(String::from).collect()
}

/// The files that one uses. A file that only re-exports its children does not use them.
fn imported<'a>(of: &Module, texts: &'a BTreeMap<Module, String>) -> BTreeSet<&'a Module> {
    let root = texts.get(&vec![]).map(|text| paths(text, true)).unwrap_or_default();
    let resolve = |path: &[String]| {
        let absolute = match path.first()?.as_str() {
            "crate" => path[1..].to_vec(),
            "self" => [of, &path[1..]].concat(),
            "super" => {
                let up = path.iter().take_while(|p| *p == "super").count();
                [&of[..of.len().checked_sub(up)?], &path[up..]].concat()
            }
            first if texts.contains_key(&[of.as_slice(), &[first.to_string()]].concat()) => [of, path].concat(),
            _ => return None,
        };
        // What the crate's root re-exports is used where it is.
        let moved = root.iter().find(|p| absolute.len() == 1 && p.last() == absolute.last());
        let absolute = moved.cloned().unwrap_or(absolute);
        let found = (0..=absolute.len()).rev().find_map(|n| texts.get_key_value(&absolute[..n]))?;
        (found.0 != of).then_some(found.0)
    };
    texts.get(of).map(|text| paths(text, false)).unwrap_or_default().iter().filter_map(|p| resolve(p)).collect()
}

/// Every path in a text, those of `use` statements unfolded; or only what is re-exported.
fn paths(text: &str, reexported: bool) -> Vec<Vec<String>> {
    let mut found = Vec::new();
    let mut rest = text;
    while let Some(start) = rest.find(|c: char| c.is_alphanumeric() || c == '_' || c == '"') {
        rest = &rest[start..];
        if let Some(after) = rest.strip_prefix('"') {
            rest = after_string(after);
            continue;
        }
        let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_' && c != ':').unwrap_or(rest.len());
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
    let parts = head.split("::").map(name).filter(|p| !p.is_empty() && (p != "self" || before.is_empty()));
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
        let done: BTreeSet<&Module> = left.iter().filter(|(_, uses)| uses.iter().all(|u| !left.contains_key(u))).map(|(m, _)| *m).collect();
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
        let file =
            |(path, text): &(&str, &str)| File { path: format!("control/src/{path}"), lines: text.lines().map(String::from).collect() };
        check(&files.iter().map(file).collect::<Vec<_>>())
    }

    #[test]
    fn a_cycle_is_found_however_it_is_written() {
        for back in ["use crate::plan::{x::{self, Y}};", "use super::x::Y;", "fn f() { crate::plan::x::f() }", "use super::{z, x};"] {
            let found = faults(&[("lib.rs", ""), ("plan/mod.rs", ""), ("plan/x.rs", "use crate::plan::y;"), ("plan/y.rs", back)]);
            assert_eq!(found.len(), 1, "{back}: {found:?}");
            assert!(found[0].contains("plan::x -> plan::y -> plan::x"), "{found:?}");
        }
    }

    #[test]
    fn a_table_of_contents_is_no_cycle() {
        let lib = ("lib.rs", "pub mod app;\npub use app::App;");
        let facade = ("plan/mod.rs", "pub mod x;\npub use x::{Y, z};");
        assert_eq!(
            faults(&[lib, ("app.rs", "use crate::plan::Y;"), facade, ("plan/x.rs", "use super::W; // crate::app")]),
            Vec::<String>::new()
        );
        let found = faults(&[lib, ("app.rs", "use crate::plan;"), ("plan/mod.rs", "use crate::{App, other};")]);
        assert!(found.iter().any(|f| f.contains("import cycle")), "{found:?}");
    }

    #[test]
    fn a_layer_uses_only_those_below() {
        let found = faults(&[
            ("lib.rs", ""),
            ("state/x.rs", "use crate::ops::y;"),
            ("ops/y.rs", "let a = \"crate::tasks::x\";"),
            ("tasks/x.rs", ""),
        ]);
        assert_eq!(found, ["crates/control/src/state/x.rs: uses ops::y, which is a layer above it"]);
    }
}
