//! A cluster with shards comes back to its off-site restore point, which is after its only backup.

use super::{add_offsite, offsite_point, recover, row, time, wait_for_wal};
use crate::{
    engines::shard_pitr::{Writer, archived_moment},
    support::{
        Mainstay, lose_data_dir,
        sharded::{NAME, create},
    },
};

#[test]
fn a_rehearsal_and_a_recovery_replay_every_shard() {
    let mut m = Mainstay::start_with(&["--task-period=archive_wal=1s"]).with_default_protection();
    add_offsite(&m, None);
    create(&m, m.redis_engine(), "3", "0");
    m.cli(&["backup", "control-plane", "--now"]);
    wait_for_wal(&m, NAME);
    let writer = Writer::default();
    let load = writer.start(&m);
    wait_for_wal(&m, NAME);
    m.kill();
    let rehearsed = recover(&m, &["--rehearse"]);
    assert_eq!(rehearsed.code, 0, "{rehearsed:?}");
    assert!(row(&rehearsed, NAME)["checks"].to_string().contains("replay"), "{rehearsed:?}");

    m.up();
    wait_for_wal(&m, NAME);
    let point = offsite_point(&m, NAME).unwrap();
    lose_data_dir(&mut m);
    load.end();
    let back = recover(&m, &["--yes"]);
    assert_eq!(back.code, 0, "{back:?}");
    let reached = time(&row(&back, NAME)["data_as_of"]).unwrap();
    assert!(reached >= point, "{point}: {back:?}");
    m.up();
    writer.assert_has_writes_before(&m, NAME, reached.micros());
    archived_moment(&m);
}
