//! The interface between tests and their runner, `scripts/test.sh`: lines on standard error, and
//! environment variables.

use std::{
    io::Write as _,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// Writes a line to standard error, bypassing the output capture of `cargo test`.
fn report(line: &str) {
    let _ = std::io::stderr().write_all(format!("\n{line}\n").as_bytes());
}

/// Reports that this machine cannot run the test, or a part of it. The test counts as skipped.
pub fn skipped(reason: &str) {
    report(&format!("SKIPPED {reason}"));
}

/// Reports that a program from `scripts/setup.sh` is not installed. The test counts as skipped, and
/// as failed in CI.
pub fn missing(message: &str) {
    report(&format!("MISSING {message}"));
}

/// Reports whether the test ran with an engine's real server or with a stub. The runner lists each
/// such text once at its end.
pub fn used_server(description: &str) {
    report(&format!("SERVER {description}"));
}

/// Reports that the chosen engine lacks the feature under test. The test is not counted.
pub fn not_applicable() {
    report("NOT-APPLICABLE");
}

/// Whether tests run in full length and with the timing of production, as in `make soak`.
pub fn soaks() -> bool {
    std::env::var_os("MAINSTAY_SOAK").is_some()
}

/// Returns a new seed with each call. The sequence starts at `MAINSTAY_SEED`, which only `make
/// soak` varies.
pub fn next_seed() -> u64 {
    static CALLS: AtomicU64 = AtomicU64::new(0);
    let first: u64 = std::env::var("MAINSTAY_SEED")
        .map_or(1, |seed| seed.parse().expect("MAINSTAY_SEED is a number"));
    first.wrapping_add(CALLS.fetch_add(1, Ordering::Relaxed))
}

/// Reports a duration. Only `make bench` enforces the limit, on an otherwise idle machine. List the
/// test under `[bench]` in `tests/tiers.toml`.
#[track_caller]
pub fn assert_fast(action: &str, elapsed: Duration, limit: Duration) {
    report(&format!("TIMED {action}: {elapsed:.1?} (limit {limit:?})"));
    assert!(
        elapsed < limit || std::env::var_os("MAINSTAY_BENCH").is_none(),
        "{action} took {elapsed:?}; the limit is {limit:?}"
    );
}
