//! Tests creating, stopping and restarting nodes, also when a step is repeated or interrupted.

use crate::conformance::fixture::*;
use mainstay_drivers::{progress::Progress, runtime::StopMode};
use std::{
    path::Path,
    time::{Duration, Instant},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pair_is_deployed() {
    on_every_edition(async |fixture| {
        let started = Instant::now();
        let primary = fixture.node("pair");
        fixture.bootstrap(&primary).await;
        let single = started.elapsed();
        let replica = fixture.replica(&primary, 2).await;
        eprintln!(
            "{} {}: primary {single:?}, pair {:?}",
            fixture.engine.info().title,
            fixture.installed.version,
            started.elapsed()
        );
        fixture.client(&primary).await.set_up().await.unwrap();
        fixture.client(&primary).await.write(1).await.unwrap();
        eventually("the replica shows it", async || {
            fixture.client(&replica).await.numbers().await.is_ok_and(|n| n.len() == 1)
        })
        .await;
        assert!(
            fixture.client(&replica).await.write(2).await.is_err(),
            "a replica takes no writes"
        );
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_and_roles_outlive_stops_and_crashes() {
    on_newest(async |fixture| {
        let primary = fixture.primary("lasting").await;
        let replica = fixture.replica(&primary, 2).await;
        let mut client = fixture.client(&primary).await;
        client.set_up().await.unwrap();
        for n in 0..20 {
            client.write(n).await.unwrap();
        }
        drop(client);
        fixture.wait_for_same_numbers(&replica, &primary).await;

        // A repeated bootstrap or join leaves complete data alone.
        fixture.engine.server().unwrap().bootstrap(&primary).await.unwrap();
        fixture.stop(&primary).await;
        fixture.stop(&primary).await;
        fixture.engine.server().unwrap().bootstrap(&primary).await.unwrap();
        fixture.start_until(&primary, is_primary).await;
        fixture.stop(&replica).await;
        fixture
            .engine
            .replicas()
            .unwrap()
            .join(&replica, &as_peer(&primary), &Progress::default())
            .await
            .unwrap();
        fixture.start_until(&replica, is_caught_up).await;
        assert_eq!(
            (fixture.numbers(&primary).await.len(), fixture.numbers(&replica).await.len()),
            (20, 20)
        );

        // Kill both at once, as when the host fails. The primary starts last.
        let mut client = fixture.client(&primary).await;
        for n in 20..40 {
            client.write(n).await.unwrap();
        }
        tokio::time::sleep(DURABLE_AFTER).await;
        for node in [&primary, &replica] {
            fixture.runtime.stop(&served_instance(node), StopMode::Kill).await.unwrap();
            for file in fixture.engine.server().unwrap().service(node).spec.lock_files {
                assert!(file.is_file(), "a killed server leaves no lock file {}", file.display());
            }
        }
        fixture.launch(&replica, &served_instance(&replica), None).await;
        fixture.start_until(&primary, is_primary).await;
        fixture.start_until(&replica, is_caught_up).await;
        assert_eq!(
            fixture.numbers(&primary).await.len(),
            40,
            "an acknowledged write is gone after a crash"
        );
        fixture.wait_for_same_numbers(&replica, &primary).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_beginning_is_begun_again() {
    on_newest(async |fixture| {
        let primary = fixture.node("begun");
        fixture.create_dirs(&primary).await;
        for millis in [1, 40, 200, 600] {
            let _ = tokio::time::timeout(
                Duration::from_millis(millis),
                fixture.engine.server().unwrap().bootstrap(&primary),
            )
            .await;
        }
        fixture.bootstrap(&primary).await;
        let mut client = fixture.client(&primary).await;
        client.set_up().await.unwrap();
        client.fill(4).await.unwrap();
        client.write(7).await.unwrap();

        let replica = fixture.sibling(&primary, 2);
        for millis in [1, 60, 300] {
            fixture.create_dirs(&replica).await;
            let upstream = as_peer(&primary);
            let progress = Progress::default();
            let joining = fixture.engine.replicas().unwrap().join(&replica, &upstream, &progress);
            let _ = tokio::time::timeout(Duration::from_millis(millis), joining).await;
            // Remove a copy that may be incomplete, as the agent does. The copying process is
            // killed with its caller, but may still write for a moment.
            let removed = async || {
                !is_filled(&replica.paths.data)
                    || std::fs::remove_dir_all(&replica.paths.data).is_ok()
            };
            eventually("what was copied is removed", removed).await;
        }
        fixture.join(&replica, &primary).await;
        fixture.wait_for_same_numbers(&replica, &primary).await;
        eventually("the primary sees one replica", async || {
            fixture.observe(&primary).await.replicas.len() == 1
        })
        .await;
    })
    .await;
}

fn is_filled(dir: &Path) -> bool {
    std::fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some())
}
