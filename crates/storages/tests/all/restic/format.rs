//! Checks the written repository format with restic itself.

use super::{PAGES, restic, text};
use crate::common::*;
use mainstay_drivers::engine::Chunking;
use mainstay_model::ErrorCode;
use std::{fs, sync::Arc};

/// Chunks that were cut at other places would be stored a second time, also those of Mainstay's
/// earlier versions.
#[tokio::test(flavor = "multi_thread")]
async fn streams_are_cut_where_restic_cuts_them() {
    let place = local(Chunking::ContentDefined).await;
    // Zeros are cut as early as possible, and a byte that repeats as late as possible.
    let bytes =
        [noise(1, 12 << 20), vec![0; 2 << 20], vec![1; 9 << 20], noise(2, 3 << 20)].concat();
    let path = place.dir.path().join("stream");
    fs::write(&path, &bytes).unwrap();
    place
        .storage
        .put(&label(), list([file("small", vec![1; 700]), file("stream", bytes)]), &quiet())
        .await
        .unwrap();
    let Some(out) = restic(&place, RECOVERY, &["backup", "--json", path.to_str().unwrap()]) else {
        return;
    };
    assert!(text(&out).contains(r#""data_blobs":0,"#), "{}", text(&out));
}

#[tokio::test(flavor = "multi_thread")]
async fn many_chunks_fill_several_packs_and_index_files() {
    let place = local(Chunking::Fixed(64)).await;
    let bytes = noise(1, 64 * 60_000 + 7);
    let stored = place
        .storage
        .put(&label(), list([file("a/b/c", bytes.clone()), file("again", bytes.clone())]), &quiet())
        .await
        .unwrap();
    assert_eq!(
        (place.packs().len(), place.count("index")),
        (8, 2),
        "seven packs of data, stored once, and one of trees"
    );
    let sink = Collect::default();
    place.storage.get(&stored.snapshot, Arc::new(sink.clone()), &quiet()).await.unwrap();
    assert_eq!(sink.0.lock().unwrap().finished, 2);
    let Some(check) = restic(&place, RECOVERY, &["check", "--read-data"]) else { return };
    assert!(check.status.success(), "{}", text(&check));
    assert!(
        restic(&place, RECOVERY, &["dump", &stored.snapshot, "/a/b/c"]).unwrap().stdout == bytes
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_cannot_also_be_a_directory() {
    let place = local(PAGES).await;
    let refused = place
        .storage
        .put(&label(), list([file("a", vec![1]), file("a/b", vec![2])]), &quiet())
        .await
        .unwrap_err();
    assert_eq!((refused.code, place.count("snapshots")), (ErrorCode::SourceInvalid, 0));
}
