//! Repositories in buckets of moto's S3 server. It is a different implementation from the one in
//! `s3.rs`, and supports versioning and object lock. It checks no signatures, so those are tested
//! elsewhere.

use super::{OWN, RECOVERY};
use mainstay_drivers::{engine::Chunking, storage::*};
use mainstay_model::{ClusterId, ProjectId, Secret, StorageId};
use mainstay_testkit::servers;

pub struct Moto(servers::Moto);

impl std::ops::Deref for Moto {
    type Target = servers::Moto;
    fn deref(&self) -> &servers::Moto {
        &self.0
    }
}

impl Moto {
    pub fn start() -> Option<Moto> {
        servers::Moto::start().map(Moto)
    }

    /// Key and version of everything that is or was in the bucket, without the marks of removals.
    pub fn versions(&self, bucket: &str) -> Vec<(String, String)> {
        let said = self.ask("GET", &format!("{bucket}?versions"));
        let inside = |text: &str, tag: &str| {
            let rest =
                text.split_once(&format!("<{tag}>")).unwrap_or_else(|| panic!("{tag}: {text}")).1;
            rest.split_once(&format!("</{tag}>")).unwrap().0.to_owned()
        };
        said.split("<Version>")
            .skip(1)
            .map(|v| (inside(v, "Key"), inside(v, "VersionId")))
            .collect()
    }

    pub fn reference(&self, bucket: &str) -> RepositoryRef {
        let place = S3Location {
            endpoint: format!("http://{}", self.0.address),
            bucket: bucket.into(),
            prefix: "backups".into(),
            s3_region: None,
            path_style: PathStyle::Auto,
            access_key: "AKIATEST".into(),
            ca: None,
            as_of: None,
        };
        let storage = StorageSpec {
            id: StorageId::new(),
            name: "vault".into(),
            place: StorageLocation::S3(place),
            secret: Some(Secret::new("secret")),
            limits: Default::default(),
            edition: 1,
            holds_backups: false,
        };
        RepositoryRef {
            storage,
            project: ProjectId::new(),
            cluster: ClusterId::new(),
            chunking: Chunking::Fixed(64 << 10),
            keys: RepositoryKeys { own: Secret::new(OWN), recovery: vec![Secret::new(RECOVERY)] },
        }
    }
}
