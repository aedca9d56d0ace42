//! Work that reports nothing for long counts as stuck, and the chunks of a terabyte take minutes to look up.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn looking_up_the_chunks_of_a_snapshot_is_progress() {
    let (place, progress) = (local(PAGES).await, Progress::default());
    let stored = place.storage.put(&label(), list([file("a", noise(1, 900_000))]), &progress).await.unwrap();
    let put = progress.look();
    assert!(put.sentence == "verifying" && put.done == put.total && put.done >= 900_000, "{put:?}");
    place.storage.verify(&stored.snapshot, Depth::Structure, &progress).await.unwrap();
    assert_eq!(progress.look().done, put.done);
}
