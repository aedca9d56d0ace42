//! Checks that the code, the API descriptions and the dashboard use none of the phrases in `phrases.txt`. A separate test checks the
//! command line's help against the same list.

use crate::source::File;
use std::{path::Path, sync::LazyLock};

/// Each with what is said instead.
static PHRASES: LazyLock<Vec<(&str, &str)>> =
    LazyLock::new(|| include_str!("phrases.txt").lines().filter(|l| !l.starts_with('#')).filter_map(|l| l.split_once('\t')).collect());

pub fn check(root: &Path, files: &[File]) -> Vec<String> {
    let mut faults: Vec<String> = files
        .iter()
        .filter(|f| !f.is_test())
        .flat_map(|f| f.code().flat_map(|(n, l)| faults_in(&format!("crates/{}:{n}", f.path), l)))
        .collect();
    let api = std::fs::read_to_string(root.join("openapi.json")).unwrap_or_default();
    // Names of schemas are no texts.
    let texts = api.lines().enumerate().filter(|(_, l)| !l.trim_end().ends_with('{'));
    faults.extend(texts.flat_map(|(n, l)| faults_in(&format!("openapi.json:{}", n + 1), l)));
    faults.extend(dashboard(&root.join("web/src")));
    faults
}

fn dashboard(dir: &Path) -> Vec<String> {
    let Ok(entries) = std::fs::read_dir(dir) else { return vec![] };
    let paths = entries.flatten().map(|e| e.path());
    paths
        .flat_map(|path| {
            let name = path.to_string_lossy().into_owned();
            if path.is_dir() {
                return dashboard(&path);
            }
            let is_text = (name.ends_with(".ts") || name.ends_with(".tsx")) && !name.contains(".test.") && !name.ends_with("/schema.ts");
            let text = if is_text { std::fs::read_to_string(&path).unwrap_or_default() } else { String::new() };
            text.lines().enumerate().flat_map(|(n, l)| faults_in(&format!("{name}:{}", n + 1), l)).collect()
        })
        .collect()
}

fn faults_in(at: &str, line: &str) -> Vec<String> {
    let used = |phrase: &str| match phrase.strip_prefix('=') {
        None => line.contains(phrase),
        Some(label) => ["'", "\""].iter().any(|q| line.contains(&format!("{q}{label}{q}"))) || line.contains(&format!(">{label}<")),
    };
    let text = line.trim_start();
    if text.starts_with("//") || text.starts_with('*') || text.starts_with("/*") {
        return vec![];
    }
    PHRASES.iter().filter(|(phrase, _)| used(phrase)).map(|(phrase, better)| format!("{at}: \"{phrase}\": say \"{better}\"")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn phrases_are_found_in_sentences_and_labels_alone() {
        assert_eq!(faults_in("x", "note(\"A test: No project is named so\")").len(), 1);
        assert_eq!(faults_in("x", "<Button>Bring back</Button>").len(), 1);
        for fine in ["// No project is named so", "<Text>Bring back all of them</Text>", "Created"] {
            assert_eq!(faults_in("x", fine), Vec::<String>::new(), "{fine}");
        }
    }
}
