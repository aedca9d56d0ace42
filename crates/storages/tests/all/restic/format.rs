//! Checks the written repository format with restic itself.

use super::{PAGES, output_text, restic};
use crate::common::*;
use mainstay_drivers::engine::Chunking;
use mainstay_model::ErrorCode;
use std::{fs, sync::Arc};

/// Chunks that were cut at other places would be stored a second time, also those of Mainstay's
/// earlier versions.
#[tokio::test(flavor = "multi_thread")]
async fn streams_are_cut_where_restic_cuts_them() {
    let repo = local_repo(Chunking::ContentDefined).await;
    // Zeros are cut as early as possible, and a byte that repeats as late as possible.
    let bytes =
        [noise(1, 12 << 20), vec![0; 2 << 20], vec![1; 9 << 20], noise(2, 3 << 20)].concat();
    let path = repo.dir.path().join("stream");
    fs::write(&path, &bytes).unwrap();
    repo.storage
        .put(
            &label(),
            source_from([file("small", vec![1; 700]), file("stream", bytes)]),
            &no_progress(),
        )
        .await
        .unwrap();
    let Some(out) = restic(&repo, RECOVERY_PASSWORD, &["backup", "--json", path.to_str().unwrap()])
    else {
        return;
    };
    assert!(output_text(&out).contains(r#""data_blobs":0,"#), "{}", output_text(&out));
}

#[tokio::test(flavor = "multi_thread")]
async fn many_chunks_fill_several_packs_and_index_files() {
    let repo = local_repo(Chunking::Fixed(64)).await;
    let bytes = noise(1, 64 * 60_000 + 7);
    let stored = repo
        .storage
        .put(
            &label(),
            source_from([file("a/b/c", bytes.clone()), file("again", bytes.clone())]),
            &no_progress(),
        )
        .await
        .unwrap();
    assert_eq!(
        (repo.packs().len(), repo.count_files("index")),
        (8, 2),
        "seven packs of data, stored once, and one of trees"
    );
    let sink = CollectSink::default();
    repo.storage.get(&stored.snapshot, Arc::new(sink.clone()), &no_progress()).await.unwrap();
    assert_eq!(sink.0.lock().unwrap().finished, 2);
    let Some(check) = restic(&repo, RECOVERY_PASSWORD, &["check", "--read-data"]) else { return };
    assert!(check.status.success(), "{}", output_text(&check));
    assert!(
        restic(&repo, RECOVERY_PASSWORD, &["dump", &stored.snapshot, "/a/b/c"]).unwrap().stdout
            == bytes
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_cannot_also_be_a_directory() {
    let repo = local_repo(PAGES).await;
    let refused = repo
        .storage
        .put(&label(), source_from([file("a", vec![1]), file("a/b", vec![2])]), &no_progress())
        .await
        .unwrap_err();
    assert_eq!((refused.code, repo.count_files("snapshots")), (ErrorCode::SourceInvalid, 0));
}
