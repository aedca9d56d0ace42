//! Checks that no response of the API has a closed enum: one that is not wrapped in `OpenEnum` or
//! `OpenObject`. A value of a later server would make the whole response unreadable.

use crate::source::File;
use std::collections::BTreeSet;

const API_TYPES: &str = "api-types";
const MODEL: &str = "model";
const ROUTES: &str = "api-types/src/routes/";
/// The results of operations. A macro declares most of them without the word `struct`.
const RESULTS: &str = "model/src/output.rs";

/// The responses that the table of routes does not name, or names by an alias.
const OTHER_RESPONSES: &[&str] = &["ConsoleOpened", "EngineEntry", "Operation", "Plan", "Problem"];
/// The enums that have their own variant for unknown values.
const SELF_OPENING: &[&str] = &["ErrorCode", "ParameterKind"];

/// A struct or an enum.
struct Definition<'a> {
    file: &'a File,
    name: &'a str,
    is_enum: bool,
    /// The line number and the type of each field.
    fields: Vec<(usize, &'a str)>,
}

pub fn check(files: &[File]) -> Vec<String> {
    let definitions: Vec<Definition> = files
        .iter()
        .filter(|file| [API_TYPES, MODEL].contains(&file.room()) && !file.is_test())
        .flat_map(parse)
        .collect();
    let mut pending: Vec<&Definition> = response_names(files)
        .into_iter()
        .flat_map(|name| resolve(&definitions, name, API_TYPES))
        .collect();
    let mut visited = BTreeSet::new();
    let mut faults = vec![];
    while let Some(owner) = pending.pop() {
        if !visited.insert((&owner.file.path, owner.name)) {
            continue;
        }
        for &(line, field_type) in &owner.fields {
            if field_type.contains("OpenEnum<") || field_type.contains("OpenObject<") {
                continue;
            }
            let names = words(field_type).filter(|name| !SELF_OPENING.contains(name));
            for used in names.flat_map(|name| resolve(&definitions, name, owner.file.room())) {
                if used.is_enum {
                    faults.push(format!(
                        "crates/{}:{line}: the response {} has the closed enum {}: wrap it in OpenEnum",
                        owner.file.path, owner.name, used.name
                    ));
                } else {
                    pending.push(used);
                }
            }
        }
    }
    faults.sort();
    faults
}

/// Returns the words of each route's reply, which stands between `->` and the next colon.
fn response_names(files: &[File]) -> Vec<&str> {
    let mut names = OTHER_RESPONSES.to_vec();
    for file in files.iter().filter(|file| file.path.starts_with(ROUTES)) {
        for (_, code) in file.code() {
            let reply = code.split_once("->").and_then(|(_, rest)| rest.split_once(':'));
            names.extend(reply.into_iter().flat_map(|(reply, _)| words(reply)));
        }
    }
    names
}

/// Finds the types that `name` can mean in a crate. Its own types hide those of `model`.
fn resolve<'a>(
    definitions: &'a [Definition<'a>],
    name: &str,
    room: &str,
) -> Vec<&'a Definition<'a>> {
    let in_room = |room: &str| -> Vec<&'a Definition<'a>> {
        definitions.iter().filter(|found| found.name == name && found.file.room() == room).collect()
    };
    let own = in_room(room);
    if own.is_empty() { in_room(MODEL) } else { own }
}

fn parse(file: &File) -> Vec<Definition<'_>> {
    let mut definitions = vec![];
    let mut current: Option<Definition> = None;
    for (line, code) in file.code() {
        let code = code.trim();
        if code == "}" {
            definitions.extend(current.take());
        } else if let Some(definition) = &mut current {
            let field = code.split_once(": ").filter(|_| !definition.is_enum);
            definition.fields.extend(field.map(|(_, field_type)| (line, field_type)));
        } else if let Some(head) = code.strip_suffix(" {") {
            let (name, is_enum) = match words(head).collect::<Vec<_>>()[..] {
                ["pub", "struct", name, ..] => (name, false),
                ["pub", "enum", name, ..] => (name, true),
                [name] if file.path == RESULTS && name == head => (name, false),
                _ => continue,
            };
            current = Some(Definition { file, name, is_enum, fields: vec![] });
        }
    }
    definitions
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(field_type: &str) -> Vec<String> {
        let file = |path: &str, text: &str| File {
            path: path.into(),
            lines: text.lines().map(String::from).collect(),
        };
        let types = "pub struct Host {\n pub disks: Vec<Disk>,\n}\npub struct AddHost {\n pub kind: Kind,\n}";
        let disk = format!(
            "pub struct Disk {{\n pub kind: {field_type},\n}}\npub enum Kind {{\n Ssd,\n}}"
        );
        check(&[
            file("api-types/src/routes/table.rs", "add() with AddHost -> reply<Host>: Post"),
            file("api-types/src/host.rs", types),
            file("model/src/disk.rs", &disk),
        ])
    }

    #[test]
    fn only_a_closed_enum_in_a_response_is_a_fault() {
        assert!(faults("Option<OpenEnum<Kind>>").is_empty());
        let faults = faults("Option<Kind>");
        assert_eq!(faults.len(), 1, "{faults:?}");
        assert!(faults[0].starts_with("crates/model/src/disk.rs:2: "), "{faults:?}");
    }
}
