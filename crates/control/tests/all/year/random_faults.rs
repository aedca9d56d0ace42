//! Restarts, outages and flipped bits, at random times.

use crate::year::{
    DAY, HOUR, audit, files,
    scene::{Flip, S3, Scene, read_budget},
};
use mainstay_control::tasks::backups::{archive_wal, expire, schedule};
use mainstay_model::Time;
use mainstay_testkit::{now, set_now, soaks};
use rand::{RngExt, rngs::StdRng, seq::IteratorRandom};
use std::{
    fs, os::unix::fs::PermissionsExt, path::PathBuf, sync::atomic::Ordering, time::Duration,
};

/// Enough to find the last damage, to repair it, and for what was lost to expire.
fn quiet_days(scene: &Scene) -> i64 {
    scrub_days(scene, S3) + 11
}

fn scrub_days(scene: &Scene, place: usize) -> i64 {
    let by_budget =
        read_budget().filter(|_| place == S3).map_or(0, |budget| 31_u32.div_ceil(budget));
    scene.app().options.scrub_interval_days.max(by_budget.into())
}

/// The hour of the default schedule.
const BACKUP_HOUR: i64 = 3;

/// The times of the faults that are still to come, latest first.
pub struct RandomFaults {
    restarts: Vec<Time>,
    outages: Vec<Time>,
    flips: Vec<Time>,
}

fn is_due(times: &[Time]) -> bool {
    times.last().is_some_and(|at| *at <= now())
}

impl RandomFaults {
    pub fn new(scene: &Scene, days: i64, random: &mut StdRng) -> RandomFaults {
        let mut times = |count: usize, last_day: i64| {
            let mut all: Vec<Time> = (0..count)
                .map(|_| scene.start.plus_seconds(random.random_range(2 * DAY..last_day * DAY)))
                .collect();
            all.sort_by(|a, b| b.cmp(a));
            all
        };
        let (restarts, outages, flips) = if soaks() { (30, 15, 32) } else { (4, 3, 4) };
        // Restarts would hide a leak of memory, so the last quarter has none.
        RandomFaults {
            restarts: times(restarts, days * 3 / 4),
            outages: times(outages, days - quiet_days(scene)),
            flips: times(flips, days - quiet_days(scene)),
        }
    }

    pub async fn inject_due(&mut self, scene: &mut Scene, hour: i64, random: &mut StdRng) {
        for place in 0..scene.places.len() {
            if scene.places[place].down_until.take_if(|until| *until <= now()).is_some() {
                update_outage(scene, place);
            }
        }
        let place = random.random_range(0..scene.places.len());
        if is_due(&self.outages) && scene.places[place].down_until.is_none() {
            self.outages.pop();
            begin_outage(scene, place, random);
        }
        // One at a time in each storage, so that it is known which flip has made something
        // unreadable.
        let is_free = scene.places[place].flip.as_ref().is_none_or(|flip| flip.deadline < now());
        if is_due(&self.flips) && is_free && !scene.places[place].has_unreadable {
            self.flips.pop();
            flip(scene, place, random).await;
        }
        // Every other restart waits for the daily backup.
        if is_due(&self.restarts) && (self.restarts.len().is_multiple_of(2) || hour == BACKUP_HOUR)
        {
            self.restarts.pop();
            restart(scene, random).await;
        }
        self.flips.retain(|at| now() < at.plus_days(2));
    }
}

async fn restart(scene: &mut Scene, random: &mut StdRng) {
    set_now(now().plus_seconds(scene.app().options.schedule_jitter_seconds));
    scene.write_row();
    expire::all(scene.app()).await.unwrap();
    schedule::tick(scene.app()).await.unwrap();
    archive_wal::all(scene.app()).await.unwrap();
    tokio::time::sleep(Duration::from_millis(random.random_range(0..80))).await;
    let interrupted: Vec<String> =
        scene.active_operations().await.into_iter().map(|operation| operation.kind).collect();
    scene.log(&format!("restart, during an upload and {interrupted:?}"));
    scene.restart().await;
    scene.counts.restarts += 1;
    scene.settle().await;
    scene.archive().await;
}

fn begin_outage(scene: &mut Scene, place: usize, random: &mut StdRng) {
    let longest = if soaks() { 4 * DAY } else { 30 * HOUR };
    let seconds = random.random_range(
        [DAY..longest, HOUR..6 * HOUR, 300..HOUR][scene.counts.outages as usize % 3].clone(),
    );
    scene.log(&format!(
        "storage {} is down for {:.1} hours",
        scene.places[place].name(),
        seconds as f64 / HOUR as f64
    ));
    scene.places[place].down_until = Some(now().plus_seconds(seconds));
    update_outage(scene, place);
    scene.counts.outages += 1;
    if let Some(flip) = scene.places[place].flip.as_mut().filter(|flip| now() < flip.deadline) {
        // A scrub that has failed is repeated a day later.
        flip.deadline = flip.deadline.plus_seconds(seconds + DAY);
    }
}

/// The directory is empty, as if its disk was not mounted. S3 answers 503, which is retried in real
/// time, so in an outage of days it answers 403, as for a suspended account.
fn update_outage(scene: &mut Scene, place: usize) {
    let until = scene.places[place].down_until;
    let is_down = until.is_some();
    if place == S3 {
        let status =
            until.map_or(0, |until| if until > now().plus_seconds(DAY / 2) { 403 } else { 503 });
        return scene.s3.failure.store(status, Ordering::SeqCst);
    }
    let mount_point = scene.app().options.default_storage.clone();
    let root = if is_down { mount_point.with_file_name("unmounted") } else { mount_point.clone() };
    assert!(
        is_down || files::sizes(&mount_point).is_empty(),
        "written without the disk: {:?}",
        files::sizes(&mount_point)
    );
    fs::rename(&scene.places[place].root, &root).unwrap();
    fs::create_dir_all(mount_point).unwrap();
    scene.places[place].root = root;
}

/// In turn: the largest pack, which backups share, an index file, a snapshot record, and any pack.
fn choose_file(scene: &Scene, place: usize, random: &mut StdRng) -> PathBuf {
    let turn = scene.counts.flips as usize % 4;
    let all = files::sizes(
        &scene.places[place].directory().join(["data", "index", "snapshots", "data"][turn]),
    )
    .into_iter();
    let chosen = if turn == 0 { all.max_by_key(|(_, size)| *size) } else { all.choose(random) };
    chosen.unwrap().0
}

async fn flip(scene: &mut Scene, place: usize, random: &mut StdRng) {
    let file = choose_file(scene, place, random);
    let Ok(mut bytes) = fs::read(&file) else { return };
    let offset = random.random_range(0..bytes.len());
    bytes[offset] ^= 1 << random.random_range(0..8);
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    fs::write(&file, bytes).unwrap();

    let file = file.strip_prefix(scene.places[place].directory()).unwrap().to_owned();
    let event = format!(
        "a bit flips in storage {}, in {:.20}",
        scene.places[place].name(),
        file.display().to_string()
    );
    let reachable = scene.places[place].down_until.map_or(now(), |until| until.plus_days(1));
    let deadline = reachable.plus_days(scrub_days(scene, place) + 1);
    let damaged_before = audit::known_damaged(scene, &scene.places[place]).await;
    scene.places[place].flip =
        Some(Flip { file, at: now(), deadline, is_found: false, damaged_before });
    let unreadable = audit::read_all(scene, place).await;
    scene.log(&format!("{event}: {unreadable} snapshots are unreadable"));
    scene.counts.flips += 1;
}
