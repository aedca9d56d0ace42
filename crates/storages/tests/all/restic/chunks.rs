//! Sources that chunk their files themselves, and how the storage handles wrong chunk IDs and
//! sizes.

use super::*;
use mainstay_checksums::chunker::Chunker;
use mainstay_drivers::chunks::{ChunkHeader, ChunkIndex};
use mainstay_model::{ErrorCode, Result, backup::BackupMetadata};
use sha2::{Digest, Sha256};

/// One file `a`, whose heads and content are made when the index is known.
struct Chunked<F>(F, List);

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
        self.1.entries.push_back(stream("a", self.0(&*index)));
        true
    }
}

async fn put(
    place: &Place1,
    encode: impl Fn(&dyn ChunkIndex) -> Vec<u8> + Send + 'static,
) -> Result<StoredSnapshot> {
    place.storage.put(&label(), Box::new(Chunked(encode, List::default())), &quiet()).await
}

async fn put_plain(place: &Place1, content: &[u8]) -> StoredSnapshot {
    place.storage.put(&label(), list([file("a", content.to_vec())]), &quiet()).await.unwrap()
}

fn head(content: &[u8]) -> ChunkHeader {
    ChunkHeader {
        id: Sha256::digest(content).into(),
        size: content.len() as u32,
        has_content: false,
    }
}

fn with_content(head: ChunkHeader, content: &[u8]) -> Vec<u8> {
    [&ChunkHeader { has_content: true, ..head }.to_bytes()[..], content].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_follows_the_rule_finds_the_chunks_of_a_plain_backup() {
    for chunking in [PAGES, Chunking::ContentDefined] {
        let place = local(chunking).await;
        let content = noise(1, 9 << 20 | 17);
        put_plain(&place, &content).await;
        let rule = place.storage.chunker_params().unwrap();
        let chunker = Chunker::new(rule.min, rule.average, rule.max, rule.polynomial).unwrap();
        let largest = noise(2, rule.max);
        let mut encoded =
            [with_content(head(&largest), &largest), head(&largest).to_bytes()].concat();
        let mut rest = &content[..];
        while !rest.is_empty() {
            let length = chunker.cut(rest, 0).unwrap_or(rest.len());
            encoded.extend(head(&rest[..length]).to_bytes());
            rest = &rest[length..];
        }
        let stored = put(&place, move |_| encoded.clone()).await.unwrap();
        let whole = [largest.repeat(2), content].concat();
        assert_eq!(stored.data_bytes, whole.len() as u64);
        assert!(restored(&place.storage, &stored.snapshot, "a").await == whole);
        assert_restic_finds_no_fault(&place);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_claim_stores_nothing() {
    let place = local(PAGES).await;
    let [own, foreign, future] = [1, 2, 3].map(|seed| noise(seed, 1000));
    put_plain(&place, &own).await;
    let neighbour =
        RepositoryRef { cluster: mainstay_model::ClusterId::new(), ..place.reference.clone() };
    let neighbour = place.storages.open(&neighbour, true).await.unwrap();
    neighbour.put(&label(), list([file("a", foreign.clone())]), &quiet()).await.unwrap();
    let large = noise(4, 65 << 10);
    let cases = [
        ("a chunk of another cluster", head(&foreign).to_bytes()),
        ("another size", ChunkHeader { size: 999, ..head(&own) }.to_bytes()),
        ("other content for a stored chunk", with_content(head(&own), &foreign)),
        ("other content for a future chunk", with_content(head(&future), &foreign)),
        ("an empty chunk", with_content(head(&[]), &[])),
        ("a chunk that is too large", with_content(head(&large), &large)),
    ];
    for (name, encoded) in cases {
        assert_eq!(
            put(&place, move |_| encoded.clone()).await.unwrap_err().code,
            ErrorCode::SourceInvalid,
            "{name}"
        );
    }
    for length in [20, 500] {
        let cut = with_content(head(&future), &future)[..length].to_vec();
        assert!(put(&place, move |_| cut.clone()).await.is_err(), "cut after {length} bytes");
    }
    assert_eq!(place.storage.list().await.unwrap().len(), 1);
    for content in [own, future] {
        let stored = put_plain(&place, &content).await;
        assert!(restored(&place.storage, &stored.snapshot, "a").await == content);
    }
    assert_restic_finds_no_fault(&place);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chunk_of_a_damaged_pack_is_wanted_again() {
    let place = local(PAGES).await;
    let content = noise(1, 64 << 10);
    let first = put_plain(&place, &content).await;
    flip(&place.packs()[0], 1000);
    place.storage.verify(&first.snapshot, ScrubDepth::Data, &quiet()).await.unwrap_err();
    let head = head(&content);
    assert_eq!(
        put(&place, move |_| head.to_bytes()).await.unwrap_err().code,
        ErrorCode::SourceInvalid
    );
    let whole = with_content(head, &content);
    let next = put(
        &place,
        move |index| if index.contains(&head.id) { head.to_bytes() } else { whole.clone() },
    )
    .await
    .unwrap();
    assert!(restored(&place.storage, &next.snapshot, "a").await == content);
}
