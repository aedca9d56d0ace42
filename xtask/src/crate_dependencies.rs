//! Checks which crate may depend on which. Crates exist to enforce the direction of dependencies.

use std::{collections::BTreeMap, path::Path};

/// Everything a crate may name, including what the arrows lead to in more than one step.
fn allowed() -> BTreeMap<&'static str, &'static [&'static str]> {
    BTreeMap::from([
        ("checksums", &[] as &[_]),
        ("model", &[]),
        ("drivers", &["model"]),
        ("engines/support", &["drivers", "model"]),
        ("engines/postgres", &["checksums", "drivers", "engine-support", "model"]),
        ("engines/mysql", &["checksums", "drivers", "engine-support", "model"]),
        ("engines/redis", &["checksums", "drivers", "engine-support", "model"]),
        (
            "engines",
            &["checksums", "drivers", "engine-support", "model", "mysql", "postgres", "redis"],
        ),
        ("builds", &["drivers", "https", "model"]),
        ("runtimes", &["drivers", "model"]),
        ("https", &[]),
        ("logins", &["model"]),
        ("identity", &["drivers", "https", "model"]),
        ("storages", &["checksums", "drivers", "https", "logins", "model"]),
        ("providers", &["drivers", "https", "logins", "model"]),
        ("notifiers", &["drivers", "https", "model"]),
        // See docs/decisions/0001: the error, time and id types only.
        ("operations", &["model"]),
        ("store", &["model"]),
        ("rpc", &["drivers", "model"]),
        ("gateway", &["drivers", "model"]),
        ("coordination", &["model"]),
        ("agent", &["builds", "checksums", "coordination", "drivers", "rpc", "gateway", "model"]),
        ("plan", &["store", "operations", "rpc", "drivers", "model"]),
        (
            "control",
            &["api-types", "identity", "plan", "store", "operations", "rpc", "drivers", "model"],
        ),
        ("recovery", &["agent", "control", "drivers", "model", "store"]),
        ("api-types", &["model"]),
        ("client", &["api-types", "model"]),
        // It uses no crate of the server, so that the two are compiled side by side.
        (
            "cli",
            &[
                "api-types",
                "builds",
                "client",
                "drivers",
                "engines",
                "model",
                "providers",
                "runtimes",
            ],
        ),
        ("api", &["control", "api-types", "store", "operations", "rpc", "model"]),
        (
            "mainstay",
            &[
                "model",
                "drivers",
                "builds",
                "engines",
                "runtimes",
                "storages",
                "notifiers",
                "identity",
                "providers",
                "operations",
                "store",
                "control",
                "gateway",
                "agent",
                "recovery",
                "rpc",
                "api-types",
                "api",
                "cli",
            ],
        ),
        ("testkit", &["model", "builds", "drivers"]),
        (
            "world",
            &[
                "api-types",
                "model",
                "drivers",
                "operations",
                "store",
                "control",
                "agent",
                "rpc",
                "testkit",
            ],
        ),
    ])
}

pub fn check(root: &Path) -> Vec<String> {
    let allowed = allowed();
    let mut faults = Vec::new();
    let Ok(entries) = std::fs::read_dir(root.join("crates")) else {
        return vec!["crates/ cannot be read".into()];
    };
    for entry in entries
        .chain(std::fs::read_dir(root.join("crates/engines")).into_iter().flatten())
        .flatten()
    {
        let name = entry
            .path()
            .strip_prefix(root.join("crates"))
            .unwrap_or(Path::new(""))
            .to_string_lossy()
            .into_owned();
        let Ok(manifest) = std::fs::read_to_string(entry.path().join("Cargo.toml")) else {
            continue;
        };
        match allowed.get(name.as_str()) {
            None => faults.push(format!("crates/{name}: its allowed dependencies are not listed; name them in xtask/src/crate_dependencies.rs")),
            Some(may) => faults.extend(breaches(&name, &manifest, may)),
        }
    }
    faults
}

fn breaches(name: &str, manifest: &str, may: &[&str]) -> Vec<String> {
    let mut section = "";
    let mut faults = Vec::new();
    for line in manifest.lines() {
        if line.starts_with('[') {
            section = line.trim();
        }
        let Some(rest) = line.strip_prefix("mainstay-") else { continue };
        let dependency: String =
            rest.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '-').collect();
        let normal = section == "[dependencies]";
        if normal && dependency == "testkit" && name != "world" {
            faults.push(format!("crates/{name}: testkit is a dev-dependency only"));
        } else if normal && !may.contains(&dependency.as_str()) {
            faults.push(format!("crates/{name}: may not depend on {dependency}"));
        }
    }
    faults
}

#[cfg(test)]
mod tests {
    use super::breaches;

    #[test]
    fn a_forbidden_arrow_is_found_and_a_dev_dependency_is_not() {
        let manifest = "[dependencies]\nmainstay-model.workspace = true\nmainstay-store = {}\n[dev-dependencies]\nmainstay-testkit = {}\n";
        assert_eq!(
            breaches("drivers", manifest, &["model"]),
            vec!["crates/drivers: may not depend on store"]
        );
    }
}
