//! A year of backups with default policies, on a fast clock. The control plane, its store, the
//! agent and the storage code are real; the engine is fake. Processes restart, storages have
//! outages and bits flip, at random. `make soak PART=year` runs the year, and the area `storage`
//! four weeks.

mod audit;
mod data;
mod files;
mod growth;
mod operator;
mod random_faults;
mod s3;
mod scene;

use mainstay_testkit::{now, set_now, soaks};
use rand::{SeedableRng, rngs::StdRng};
use random_faults::RandomFaults;
use scene::Scene;

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
/// How far the clock jumps at a time.
const STEP_HOURS: usize = 3;
/// Less than the retention of 7 days, so that each backup is read at least once.
const AUDIT_DAYS: i64 = 6;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_stay_good_and_nothing_grows() {
    if let Ok(filter) = std::env::var("RUST_LOG") {
        tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).init();
    }
    hide_panics_of_killed_agents();
    let (days, periods, period_name) = if soaks() { (365, 12, "month") } else { (28, 4, "week") };
    let seed = mainstay_testkit::next_seed();
    println!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let mut scene = Scene::start().await;
    let mut faults = RandomFaults::new(&scene, days, &mut random);
    let mut samples = vec![];
    for day in 0..days {
        for hour in (0..24).step_by(STEP_HOURS) {
            set_now(scene.start.plus_seconds(day * DAY + hour * HOUR).max(now()));
            faults.inject_due(&mut scene, hour, &mut random).await;
            scene.run_tasks(day, hour).await;
        }
        for place in 0..scene.places.len() {
            if day % AUDIT_DAYS == 0 || scene.places[place].may_be_damaged() {
                audit::read_all(&mut scene, place).await;
            }
        }
        scene.s3.tidy();
        operator::follow_advice(&scene).await;
        if day % 7 == 6 {
            operator::assert_within_budget(&scene).await;
            operator::restore(&mut scene, &mut random).await;
        }
        if (day + 1) * periods / days > day * periods / days {
            samples.push(growth::sample(&mut scene, samples.last()).await);
            growth::print(&samples, samples.len() - 1, period_name);
        }
    }
    println!("\n{:?}\n", scene.counts);
    growth::print(&samples, 0, period_name);
    operator::assert_healthy(&scene).await;
    for place in 0..scene.places.len() {
        audit::read_all(&mut scene, place).await;
        audit::check_with_restic(&scene, place).await;
    }
    let counts = &scene.counts;
    assert!(counts.restarts > 0, "{counts:?}");
    assert!(counts.outages > 0, "{counts:?}");
    assert!(counts.harmful_flips > 0, "{counts:?}");
    assert!(counts.restores > 0, "{counts:?}");
    growth::assert_bounded(&samples);
}

/// The storages' threads outlive the runtime of a killed agent, and panic at their next request.
fn hide_panics_of_killed_agents() {
    let show = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !panic.payload_as_str().is_some_and(|message| message.contains("being shutdown")) {
            show(panic);
        }
    }));
}
