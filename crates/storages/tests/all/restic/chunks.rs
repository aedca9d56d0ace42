//! Sources that chunk their files themselves, and how the storage handles wrong chunk IDs and
//! sizes.

use super::*;
use mainstay_checksums::chunker::Chunker;
use mainstay_drivers::chunks::{ChunkHeader, ChunkIndex};
use mainstay_model::{ErrorCode, Result, backup::BackupMetadata};
use sha2::{Digest, Sha256};

/// A source with one file `a`, whose chunk headers and content are built once the index is known.
struct Chunked<F>(F, ListSource);

impl<F: Fn(&dyn ChunkIndex) -> Vec<u8> + Send> SnapshotSource for Chunked<F> {
    fn next(&mut self) -> Option<Result<SourceEntry>> {
        self.1.next()
    }
    fn finish(&mut self) -> Result<BackupMetadata> {
        self.1.finish()
    }
    fn expected_bytes(&self) -> Option<u64> {
        None
    }
    fn offer_chunk_index(&mut self, index: Arc<dyn ChunkIndex>) -> bool {
        self.1.steps.push_back(stream("a", self.0(&*index)));
        true
    }
}

async fn put(
    repo: &LocalRepo,
    encode: impl Fn(&dyn ChunkIndex) -> Vec<u8> + Send + 'static,
) -> Result<StoredSnapshot> {
    repo.storage
        .put(&label(), Box::new(Chunked(encode, ListSource::default())), &no_progress())
        .await
}

async fn put_plain(repo: &LocalRepo, content: &[u8]) -> StoredSnapshot {
    repo.storage
        .put(&label(), source_from([file("a", content.to_vec())]), &no_progress())
        .await
        .unwrap()
}

fn header(content: &[u8]) -> ChunkHeader {
    ChunkHeader {
        id: Sha256::digest(content).into(),
        size: content.len() as u32,
        has_content: false,
    }
}

fn with_content(header: ChunkHeader, content: &[u8]) -> Vec<u8> {
    [&ChunkHeader { has_content: true, ..header }.to_bytes()[..], content].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_follows_the_rule_finds_the_chunks_of_a_plain_backup() {
    for chunking in [PAGES, Chunking::ContentDefined] {
        let repo = local_repo(chunking).await;
        let content = noise(1, 9 << 20 | 17);
        put_plain(&repo, &content).await;
        let params = repo.storage.chunker_params().unwrap();
        let chunker =
            Chunker::new(params.min, params.average, params.max, params.polynomial).unwrap();
        let largest = noise(2, params.max);
        let mut encoded =
            [with_content(header(&largest), &largest), header(&largest).to_bytes()].concat();
        let mut rest = &content[..];
        while !rest.is_empty() {
            let length = chunker.cut(rest, 0).unwrap_or(rest.len());
            encoded.extend(header(&rest[..length]).to_bytes());
            rest = &rest[length..];
        }
        let stored = put(&repo, move |_| encoded.clone()).await.unwrap();
        let whole = [largest.repeat(2), content].concat();
        assert_eq!(stored.data_bytes, whole.len() as u64);
        assert!(restore_file(&repo.storage, &stored.snapshot, "a").await == whole);
        assert_restic_finds_no_fault(&repo);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_claim_stores_nothing() {
    let repo = local_repo(PAGES).await;
    let [own, foreign, future] = [1, 2, 3].map(|seed| noise(seed, 1000));
    put_plain(&repo, &own).await;
    let neighbour =
        RepositoryRef { cluster: mainstay_model::ClusterId::new(), ..repo.reference.clone() };
    let neighbour = repo.storages.open(&neighbour, true).await.unwrap();
    neighbour
        .put(&label(), source_from([file("a", foreign.clone())]), &no_progress())
        .await
        .unwrap();
    let large = noise(4, 65 << 10);
    let cases = [
        ("a chunk of another cluster", header(&foreign).to_bytes()),
        ("another size", ChunkHeader { size: 999, ..header(&own) }.to_bytes()),
        ("other content for a stored chunk", with_content(header(&own), &foreign)),
        ("other content for a future chunk", with_content(header(&future), &foreign)),
        ("an empty chunk", with_content(header(&[]), &[])),
        ("a chunk that is too large", with_content(header(&large), &large)),
    ];
    for (name, encoded) in cases {
        assert_eq!(
            put(&repo, move |_| encoded.clone()).await.unwrap_err().code,
            ErrorCode::SourceInvalid,
            "{name}"
        );
    }
    for length in [20, 500] {
        let cut = with_content(header(&future), &future)[..length].to_vec();
        assert!(put(&repo, move |_| cut.clone()).await.is_err(), "cut after {length} bytes");
    }
    assert_eq!(repo.storage.list().await.unwrap().len(), 1);
    for content in [own, future] {
        let stored = put_plain(&repo, &content).await;
        assert!(restore_file(&repo.storage, &stored.snapshot, "a").await == content);
    }
    assert_restic_finds_no_fault(&repo);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chunk_of_a_damaged_pack_is_wanted_again() {
    let repo = local_repo(PAGES).await;
    let content = noise(1, 64 << 10);
    let first = put_plain(&repo, &content).await;
    flip_bit(&repo.packs()[0], 1000);
    repo.storage.verify(&first.snapshot, ScrubDepth::Data, &no_progress()).await.unwrap_err();
    let header = header(&content);
    assert_eq!(
        put(&repo, move |_| header.to_bytes()).await.unwrap_err().code,
        ErrorCode::SourceInvalid
    );
    let whole = with_content(header, &content);
    let next =
        put(
            &repo,
            move |index| if index.contains(&header.id) { header.to_bytes() } else { whole.clone() },
        )
        .await
        .unwrap();
    assert!(restore_file(&repo.storage, &next.snapshot, "a").await == content);
}
