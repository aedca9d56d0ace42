//! Measures resource use at the end of each month, and asserts that it stays bounded.

use crate::year::{
    files,
    scene::{S3, Scene},
};
use mainstay_testkit::soaks;
use std::collections::BTreeMap;

/// The tables that may grow, and why.
const GROWING: [(&str, &str); 4] = [
    ("audit", "the audit log is never shortened"),
    ("clusters", "a deleted cluster leaves one row, and the operator deletes one each week"),
    ("drills", "it keeps 200 restore tests of a cluster, those of four years"),
    ("schedule_runs", "it keeps 500 runs of a schedule"),
];
const MEMORY: &str = "memory MiB";
/// The most requests that an upload of the WAL archive may need.
const UPLOAD_REQUESTS: u64 = 15;

pub struct Sample {
    figures: Vec<Figure>,
    rows: BTreeMap<String, u64>,
    /// Since the start.
    requests: u64,
}

struct Figure {
    name: &'static str,
    value: u64,
    /// What it may grow by, on top of a fifth.
    slack: u64,
    /// Whether it is steady within weeks. Otherwise it takes the 90 days for which Mainstay keeps
    /// its history.
    is_soon_steady: bool,
}

async fn count(scene: &Scene, sql: String) -> u64 {
    let count: i64 = sqlx::query_scalar(sqlx::AssertSqlSafe(sql))
        .fetch_one(scene.app().store.pool())
        .await
        .unwrap();
    count as u64
}

fn resident_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

pub async fn sample(scene: &mut Scene, before: Option<&Sample>) -> Sample {
    let tables = sqlx::query_scalar("SELECT name FROM sqlite_master WHERE type = 'table'")
        .fetch_all(scene.app().store.pool())
        .await;
    let mut rows: BTreeMap<String, u64> = BTreeMap::new();
    for table in tables.unwrap() {
        let count = count(scene, format!("SELECT count(*) FROM {table}")).await;
        rows.insert(table, count);
    }
    let mut uploads = std::mem::take(&mut scene.uploads);
    uploads.sort();
    let requests = scene.s3.requests();
    let kib = |sizes: &[u64]| sizes.iter().sum::<u64>() / 1024;
    let sizes = |dir: &std::path::Path| files::sizes(dir).into_values().collect::<Vec<u64>>();
    let on_s3 = sizes(&scene.places[S3].directory());
    let local = sizes(&scene.places[1 - S3].directory());
    let all: Vec<u64> = scene.places.iter().flat_map(|place| sizes(&place.root)).collect();
    let database = |suffix: &str| {
        scene
            .world
            .fakes
            .scratch()
            .join(format!("mainstay.db{suffix}"))
            .metadata()
            .map_or(0, |m| m.len())
    };
    // The cluster's own rows grow, and the reserve for a full disk depends on the machine.
    let mut directory = files::sizes(&scene.world.fakes.data_dir());
    directory.retain(|path, _| {
        !path.starts_with(scene.data_directory(&scene.shop))
            && !path.to_string_lossy().contains("reserve")
    });
    let directory: Vec<u64> = directory.into_values().collect();

    let soon = |name, value, slack| Figure { name, value, slack, is_soon_steady: true };
    let later = |name, value, slack| Figure { name, value, slack, is_soon_steady: false };
    let figures = vec![
        // The lock expires by the real clock, so on a slow machine each upload takes a new one.
        soon("req/upload", uploads[uploads.len() / 2], 3),
        soon("mean", uploads.iter().sum::<u64>().div_ceil(uploads.len() as u64), 2),
        soon("requests", requests - before.map_or(0, |sample| sample.requests), 500),
        soon("S3 objects", on_s3.len() as u64, 20),
        soon("S3 KiB", kib(&on_s3), 256),
        soon("dir objects", local.len() as u64, 20),
        soon("dir KiB", kib(&local), 256),
        later("own objects", all.len().saturating_sub(on_s3.len() + local.len()) as u64, 20),
        later("own KiB", kib(&all).saturating_sub(kib(&on_s3) + kib(&local)), 256),
        later("db KiB", kib(&[database("")]), 0),
        later("db WAL KiB", kib(&[database("-wal")]), 4096),
        soon("data files", directory.len() as u64, 2),
        soon("data KiB", kib(&directory), 16),
        later(MEMORY, resident_kib() / 1024, 8),
    ];
    Sample { figures, rows, requests }
}

/// Requests are those to S3: the median and the mean for an upload, then all. The objects are those
/// of the cluster in each storage, then those of Mainstay's own backups in both.
pub fn print(samples: &[Sample], first: usize, period: &str) {
    let line = |sample: &Sample, cell: fn(&Figure) -> String| {
        sample.figures.iter().map(cell).collect::<Vec<_>>().join("  ")
    };
    println!("{period:5}  {}", line(&samples[0], |figure| figure.name.into()));
    for (n, sample) in samples.iter().enumerate().skip(first) {
        println!(
            "{:5}  {}",
            n + 1,
            line(sample, |figure| format!("{:1$}", figure.value, figure.name.len()))
        );
    }
}

/// Compares the last quarter with the time before the middle, when everything has reached its
/// steady size. Outages and damage make single values larger for a while, so the smallest late one
/// counts, and the largest early one.
fn grows(values: &[u64], slack: u64) -> bool {
    let early = values[values.len() / 4..=values.len() / 2].iter().max().unwrap();
    let late = values[values.len() * 3 / 4..].iter().min().unwrap();
    *late > early + early / 5 + slack
}

pub fn assert_bounded(samples: &[Sample]) {
    let mut growing = vec![];
    for (n, figure) in
        samples[0].figures.iter().enumerate().filter(|(_, figure)| figure.is_soon_steady || soaks())
    {
        let mut values: Vec<u64> = samples.iter().map(|sample| sample.figures[n].value).collect();
        if figure.name == MEMORY {
            // A leak shows at the end, after the longest time without a restart.
            let last = values[values.len() - 1];
            values[samples.len() * 3 / 4..].fill(last);
        }
        growing
            .extend(grows(&values, figure.slack).then(|| format!("{}: {values:?}", figure.name)));
    }
    for table in samples[0].rows.keys() {
        let values: Vec<u64> = samples.iter().map(|sample| sample.rows[table]).collect();
        let reason = GROWING.iter().find(|(name, _)| name == table).map(|(_, reason)| *reason);
        if values.iter().any(|rows| *rows != values[0]) {
            println!(
                "rows of {table}: {values:?}{}",
                reason.map(|reason| format!("; {reason}")).unwrap_or_default()
            );
        }
        growing.extend(
            (soaks() && reason.is_none() && grows(&values, 3))
                .then(|| format!("rows of {table}: {values:?}")),
        );
    }
    assert!(growing.is_empty(), "these grow without a reason: {growing:#?}");
    assert!(
        samples.iter().all(|sample| sample.figures[0].value <= UPLOAD_REQUESTS),
        "uploads need too many requests"
    );
}
