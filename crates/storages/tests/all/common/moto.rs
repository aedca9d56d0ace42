//! Repositories in buckets of moto's S3 server. It is a different implementation from the one in
//! `s3.rs`, and supports versioning and object lock. It checks no signatures, so those are tested
//! elsewhere.

use super::{OWN_PASSWORD, RECOVERY_PASSWORD};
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

    /// Returns the key and the version ID of every object version in the bucket, without delete
    /// markers.
    pub fn versions(&self, bucket: &str) -> Vec<(String, String)> {
        let response = self.request("GET", &format!("{bucket}?versions"));
        let element_text = |text: &str, tag: &str| {
            let rest =
                text.split_once(&format!("<{tag}>")).unwrap_or_else(|| panic!("{tag}: {text}")).1;
            rest.split_once(&format!("</{tag}>")).unwrap().0.to_owned()
        };
        response
            .split("<Version>")
            .skip(1)
            .map(|version| (element_text(version, "Key"), element_text(version, "VersionId")))
            .collect()
    }

    pub fn reference(&self, bucket: &str) -> RepositoryRef {
        let location = S3Location {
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
            place: StorageLocation::S3(location),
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
            keys: RepositoryKeys {
                own: Secret::new(OWN_PASSWORD),
                recovery: vec![Secret::new(RECOVERY_PASSWORD)],
            },
        }
    }
}
