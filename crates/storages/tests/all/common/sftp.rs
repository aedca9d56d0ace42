//! Repositories on an OpenSSH server on which the key `user` can use SFTP.

use super::{OWN_PASSWORD, RECOVERY_PASSWORD};
use mainstay_drivers::{engine::Chunking, storage::*};
use mainstay_model::{ClusterId, ProjectId, Secret, StorageId};
use mainstay_testkit::servers::SshServer;
use std::{
    ops::{Deref, DerefMut},
    path::PathBuf,
};

pub struct SftpServer(SshServer);

impl Deref for SftpServer {
    type Target = SshServer;
    fn deref(&self) -> &SshServer {
        &self.0
    }
}

impl DerefMut for SftpServer {
    fn deref_mut(&mut self) -> &mut SshServer {
        &mut self.0
    }
}

impl SftpServer {
    pub fn start() -> Option<Self> {
        SshServer::start(&[("user", "")]).map(SftpServer)
    }

    pub fn path(&self) -> PathBuf {
        self.dir.path().join("place")
    }

    pub fn spec(&self) -> StorageSpec {
        let location = SftpLocation {
            host: "127.0.0.1".into(),
            port: self.address.port(),
            user: SshServer::user(),
            path: self.file("place"),
            host_key: self.public_key("host"),
        };
        StorageSpec {
            id: StorageId::new(),
            name: "far".into(),
            place: StorageLocation::Sftp(location),
            secret: Some(self.key("user")),
            limits: Default::default(),
            edition: 1,
            holds_backups: false,
        }
    }

    pub fn reference(&self, chunking: Chunking) -> RepositoryRef {
        RepositoryRef {
            storage: self.spec(),
            project: ProjectId::new(),
            cluster: ClusterId::new(),
            chunking,
            keys: RepositoryKeys {
                own: Secret::new(OWN_PASSWORD),
                recovery: vec![Secret::new(RECOVERY_PASSWORD)],
            },
        }
    }
}
