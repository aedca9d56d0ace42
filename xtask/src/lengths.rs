//! Limits the length of source files. Clippy limits that of functions.

use crate::source::File;

const MAX_LINES: usize = 700;

pub fn check(files: &[File]) -> Vec<String> {
    let too_long = files.iter().filter(|file| !file.is_test() && file.lines.len() > MAX_LINES);
    too_long
        .map(|file| {
            format!(
                "crates/{}: {} lines, {MAX_LINES} at most: is it two things?",
                file.path,
                file.lines.len()
            )
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_above_the_limit_is_a_fault() {
        let file =
            |lines: usize| File { path: "a/src/b.rs".into(), lines: vec![String::new(); lines] };
        assert!(check(&[file(MAX_LINES)]).is_empty());
        assert_eq!(check(&[file(MAX_LINES + 1)]).len(), 1);
    }
}
