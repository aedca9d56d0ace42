//! Memory does not grow with the backup. The test measures the peak of its whole process.

use crate::common::*;
use mainstay_drivers::{engine::Chunking, storage::*};
use std::sync::{Arc, atomic::Ordering};

/// Peak resident memory in MiB.
fn peak() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|l| l.starts_with("VmHWM:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() >> 10
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_stream_goes_through_little_memory() {
    const BYTES: u64 = 300 << 20;
    let repo = local_repo(Chunking::Fixed(1 << 20)).await;
    let open: FileOpener = Box::new(|| Ok(Box::new(Noise { state: 1, remaining: BYTES })));
    let stored = repo
        .storage
        .put(&label(), source_from([file_with("dump", None, false, open)]), &no_progress())
        .await
        .unwrap();
    assert_eq!(stored.data_bytes, BYTES);
    let written = peak();
    let sink = DiscardSink::default();
    repo.storage.get(&stored.snapshot, Arc::new(sink.clone()), &no_progress()).await.unwrap();
    assert_eq!(sink.0.load(Ordering::Relaxed), BYTES);
    repo.storage.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
    let all = peak();
    eprintln!("peak after the backup {written} MiB, after restore and verification {all} MiB");
    assert!(all < 320, "{written} MiB after the backup, {all} MiB in all");
}
