//! Rust sources as lines, with comments and test modules told apart from the rest.

use std::path::{Path, PathBuf};

pub struct File {
    /// Below `crates/`: `control/src/app.rs`.
    pub path: String,
    /// The lines before the first inline test module. Those of other test items are empty.
    pub lines: Vec<String>,
}

impl File {
    pub fn room(&self) -> &str {
        self.path.split('/').next().unwrap_or_default()
    }
    pub fn is_test(&self) -> bool {
        self.path.contains("/tests/")
            || self.path.ends_with("/tests.rs")
            || self.path.contains("/benches/")
            || self.path.contains("/examples/")
    }
    /// Code without comment lines and trailing comments.
    pub fn code(&self) -> impl Iterator<Item = (usize, &str)> {
        self.lines.iter().enumerate().filter_map(|(i, l)| {
            let code = l.split("//").next().unwrap_or_default();
            (!code.trim().is_empty()).then_some((i + 1, code))
        })
    }
}

pub fn read(dir: &Path) -> Vec<File> {
    let mut paths = Vec::new();
    collect(dir, &mut paths);
    paths.sort();
    paths
        .iter()
        .filter_map(|p| {
            let text = std::fs::read_to_string(p).ok()?;
            let path = p.strip_prefix(dir).ok()?.to_string_lossy().into_owned();
            Some(File { path, lines: lines_without_tests(&text) })
        })
        .collect()
}

/// An inline test module ends the file, as clippy allows nothing after it. Any other item with
/// `#[cfg(test)]`, such as `mod tests;`, becomes empty lines, so that line numbers stay right.
fn lines_without_tests(text: &str) -> Vec<String> {
    let mut lines = Vec::new();
    let mut rest = text.lines();
    while let Some(line) = rest.next() {
        let Some(indent) = line.strip_suffix("#[cfg(test)]").filter(|text| text.trim().is_empty())
        else {
            lines.push(line.to_string());
            continue;
        };
        let mut item_length = 1;
        for item_line in rest.by_ref() {
            item_length += 1;
            // rustfmt gives the first and the last line of an item the indent of its attribute.
            let code = item_line.strip_prefix(indent).unwrap_or_default();
            if code.starts_with([' ', '/']) {
                continue;
            }
            if code.ends_with('{') && code.split(' ').any(|word| word == "mod") {
                return lines;
            }
            if code.ends_with([';', ',', '}']) {
                break;
            }
        }
        lines.resize(lines.len() + item_length, String::new());
    }
    lines
}

fn collect(dir: &Path, out: &mut Vec<PathBuf>) {
    let Ok(entries) = std::fs::read_dir(dir) else { return };
    for path in entries.flatten().map(|e| e.path()) {
        if path.is_dir() && path.file_name().is_some_and(|n| n != "target") {
            collect(&path, out);
        } else if path.extension().is_some_and(|e| e == "rs") {
            out.push(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_after_a_test_item_is_read() {
        for (text, expected) in [
            ("#[cfg(test)]\nmod tests;\nfn a() {}", "\n\nfn a() {}"),
            ("#[cfg(test)]\nfn t() {\n    b();\n}\nfn a() {}", "\n\n\n\nfn a() {}"),
            ("impl A {\n    #[cfg(test)]\n    fn t() {\n    }\n}", "impl A {\n\n\n\n}"),
        ] {
            assert_eq!(lines_without_tests(text).join("\n"), expected, "{text}");
        }
    }

    #[test]
    fn an_inline_test_module_ends_the_file() {
        let text = "fn a() {}\n#[cfg(test)]\n#[allow(unused)]\npub(crate) mod tests {\n}\nb();";
        assert_eq!(lines_without_tests(text), ["fn a() {}"]);
    }
}
