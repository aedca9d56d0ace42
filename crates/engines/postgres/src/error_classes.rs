//! Classifies the errors of PostgreSQL and its tools: data corruption, or a failure that only
//! prevented the check.

/// Parts of messages that indicate a broken host or exhausted resources, whatever the failed
/// operation was.
const HOST_ERRORS: [&str; 11] = [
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
    // A tool that another tool calls is not installed.
    " is needed by ",
];

pub(super) fn is_host_error(message: &str) -> bool {
    HOST_ERRORS.iter().any(|words| message.contains(words))
}

/// Whether a server error with this SQLSTATE and message is evidence of damaged data. If the
/// statement calls a user's functions, most errors come from those.
pub(super) fn is_damage(state: &str, message: &str, calls_functions: bool) -> bool {
    let names_data_file = ["\"base/", "\"global/", "\"pg_tblspc/", "\"pg_xact/", "\"pg_multixact/"]
        .iter()
        .any(|dir| message.contains(dir));
    match state {
        _ if is_host_error(message) => false,
        // These are `data_corrupted` and `index_corrupted`.
        "XX001" | "XX002" => true,
        // This is `undefined_file`, which may also be the library of a function.
        "58P01" => names_data_file,
        // This is `internal_error`, which a user's function can raise too.
        "XX000" => !calls_functions,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_told_from_what_could_not_be_evaluated() {
        for (state, message) in [
            ("XX002", "index \"i\" lacks matching index tuple"),
            ("XX001", "invalid page in block 3 of relation base/5/16384"),
            ("58P01", "could not open file \"base/5/16384\": No such file or directory"),
        ] {
            assert!(is_damage(state, message, true), "{message}");
        }
        for (state, message) in [
            ("42883", "function unaccent(text) does not exist"),
            ("57014", "canceling statement due to statement timeout"),
            ("25006", "cannot execute CREATE EXTENSION in a read-only transaction"),
            ("58P01", "could not access file \"$libdir/postgis-3\": No such file or directory"),
            ("XX001", "could not read block 3 in file \"base/5/16384\": Input/output error"),
            ("XX000", "a function's own words"),
        ] {
            assert!(!is_damage(state, message, true), "{message}");
        }
        assert!(is_damage("XX000", "cache lookup failed for relation 16384", false));
    }
}
