//! Classifies the errors of PostgreSQL and its tools: data corruption, or a failure that only
//! prevented the check.

/// What a host says that is out of something or broken. It is the host's trouble, whatever it was
/// asked to do.
const OF_THE_HOST: [&str; 11] = [
    "No space left on device",
    "Disk quota exceeded",
    "Input/output error",
    "Cannot allocate memory",
    "out of memory",
    "Too many open files",
    "Read-only file system",
    "Permission denied",
    "Resource temporarily unavailable",
    "Interrupted system call",
    // A tool that another one calls is not installed.
    " is needed by ",
];

pub(super) fn is_of_the_host(said: &str) -> bool {
    OF_THE_HOST.iter().any(|words| said.contains(words))
}

/// Whether an error of the server (its SQLSTATE and message) is evidence of damaged data. Where
/// functions of a user were called, most errors are theirs.
pub(super) fn is_damage(state: &str, said: &str, calls_functions: bool) -> bool {
    let own_file = ["\"base/", "\"global/", "\"pg_tblspc/", "\"pg_xact/", "\"pg_multixact/"]
        .iter()
        .any(|dir| said.contains(dir));
    match state {
        _ if is_of_the_host(said) => false,
        // Data and indexes that are corrupted.
        "XX001" | "XX002" => true,
        // A file that is not there: of the data, or a library of a function.
        "58P01" => own_file,
        // Something that cannot be, unless somebody's function says so.
        "XX000" => !calls_functions,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_told_from_what_could_not_be_evaluated() {
        for (state, said) in [
            ("XX002", "index \"i\" lacks matching index tuple"),
            ("XX001", "invalid page in block 3 of relation base/5/16384"),
            ("58P01", "could not open file \"base/5/16384\": No such file or directory"),
        ] {
            assert!(is_damage(state, said, true), "{said}");
        }
        for (state, said) in [
            ("42883", "function unaccent(text) does not exist"),
            ("57014", "canceling statement due to statement timeout"),
            ("25006", "cannot execute CREATE EXTENSION in a read-only transaction"),
            ("58P01", "could not access file \"$libdir/postgis-3\": No such file or directory"),
            ("XX001", "could not read block 3 in file \"base/5/16384\": Input/output error"),
            ("XX000", "a function's own words"),
        ] {
            assert!(!is_damage(state, said, true), "{said}");
        }
        assert!(is_damage("XX000", "cache lookup failed for relation 16384", false));
    }
}
