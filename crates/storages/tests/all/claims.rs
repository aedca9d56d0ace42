//! The check of claims before a repository is opened.

use crate::common::s3::S3Server;
use mainstay_drivers::{claims::StorageClaims, engine::Chunking, storage::Storages};
use mainstay_model::{ErrorKind, claim::LeadershipClaim};
use mainstay_storages::{OpenStorages, claim_guard::ClaimGuard};

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_callers_share_one_listing() {
    let server = S3Server::start().await;
    let reference = server.reference("", Chunking::ContentDefined);
    let guard = ClaimGuard::new(OpenStorages::new());
    guard.enforce(LeadershipClaim::default(), Default::default(), [1; 32]);
    let openings = (0..12).map(|_| guard.open(&reference, false));
    for opened in futures::future::join_all(openings).await {
        assert_eq!(opened.err().map(|e| e.kind), Some(ErrorKind::NotFound));
    }
    let seen = server.take_requests();
    let listings = seen.iter().filter(|request| request.path_and_query.contains("mainstay-claims"));
    assert_eq!(listings.count(), 1, "{seen:#?}");
}
