//! A backup parses the index once, and still sees whatever happens to the repository meanwhile.

use super::*;

const SIZE: usize = 1 << 20;

/// A repository with one backup, which was just loaded as the base of the next.
async fn with_base() -> (LocalRepo, String) {
    let repo = local_repo_with_keep_delete(PAGES, Duration::ZERO).await;
    let source = source_from([file("a", noise(1, SIZE))]);
    let base = repo.storage.put(&label(), source, &no_progress()).await.unwrap().snapshot;
    repo.storage.bases().unwrap().load_base(&base, &[]).await.unwrap();
    (repo, base)
}

fn unchanged() -> Step {
    reused_file("a", SIZE as u64, BaseReuse::Whole, vec![])
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_file_that_is_damaged_before_the_backup_is_rebuilt() {
    let (repo, base) = with_base().await;
    flip_bit(&files_in(&repo, "index")[0], 40);
    let stored = repo
        .storage
        .put(&label(), source_with_base(&base, [unchanged()]), &no_progress())
        .await
        .unwrap();
    assert!(format!("{:?}", stored.checks).contains("had to be rebuilt"), "{stored:?}");
    let reader = reopen(&repo).await;
    reader.verify(&stored.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_not_published_if_its_base_is_damaged_while_it_runs() {
    let harms: [fn(&Path, &Path); 3] = [
        |index_file, _| flip_bit(index_file, 40),
        |index_file, _| fs::remove_file(index_file).unwrap(),
        |_, pack| fs::remove_file(pack).unwrap(),
    ];
    for (number, harm) in harms.into_iter().enumerate() {
        let (repo, base) = with_base().await;
        let index_file = files_in(&repo, "index").remove(0);
        let pack = repo.packs().remove(0);
        let meanwhile = Step::Run(Box::new(move || harm(&index_file, &pack)));
        let source = source_with_base(&base, [unchanged(), meanwhile]);
        let refused = repo.storage.put(&label(), source, &no_progress()).await.unwrap_err();
        assert_eq!(refused.kind, ErrorKind::Integrity, "{number}: {refused}");
        assert_eq!(repo.count_files("snapshots"), 1, "{number}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn data_that_was_pruned_since_the_base_was_loaded_is_stored_again() {
    let (repo, base) = with_base().await;
    let other = reopen(&repo).await;
    other.delete(&[base]).await.unwrap();
    for _ in 0..2 {
        other.prune().await.unwrap();
    }
    let source = source_from([file("a", noise(1, SIZE))]);
    let stored = repo.storage.put(&label(), source, &no_progress()).await.unwrap();
    assert!(restore_file(&other, &stored.snapshot, "a").await == noise(1, SIZE));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_was_listed_is_not_stored_twice() {
    let (repo, _) = with_base().await;
    let label = label();
    let first = repo
        .storage
        .put(&label, source_from([file("b", vec![1; 9])]), &no_progress())
        .await
        .unwrap();
    repo.storage.list().await.unwrap();
    let again = repo
        .storage
        .put(&label, source_from([file("b", vec![2; 9])]), &no_progress())
        .await
        .unwrap();
    assert_eq!(again.snapshot, first.snapshot);
}
