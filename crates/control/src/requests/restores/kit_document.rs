//! Creates the document of a recovery kit.
//!
//! A kit is a file with a key and the storages' credentials, which restores backups on another
//! machine. A project kit opens the backups of its clusters. The control plane's kit, which users
//! know as the recovery kit, opens Mainstay's own backups, and through them everything.

use crate::plan::storages::location;
use mainstay_api_types as dto;
use mainstay_drivers::storage::{
    PASSWORD_PREFIX, PathStyle, S3Location, StorageLocation, StorageSpec,
};
use mainstay_model::{Secret, Time, project::Project, storage_limits};
use mainstay_store::storages::StorageRow;

/// What every kit has.
pub struct Kit {
    pub made_at: Time,
    /// The key that opens the repositories.
    pub key: Secret,
    pub storages: Vec<(StorageRow, StorageSpec)>,
}

pub(super) fn project_kit(project: &Project, kit: Kit) -> dto::RecoveryKit {
    dto::RecoveryKit {
        format: dto::KIT_FORMAT.into(),
        version: Some(env!("CARGO_PKG_VERSION").into()),
        project: project.name.to_string(),
        made_at: kit.made_at,
        read_me: read_me(),
        key: kit.key.reveal().into(),
        storages: kit.storages.iter().map(|(row, spec)| storage(row, spec)).collect(),
        borg: vec![],
        by_hand: vec![],
    }
}

pub(super) fn control_plane_kit(project: &Project, kit: Kit) -> dto::RecoveryKit {
    let read_me = [
        "Keep this file secret and away from the database hosts: it opens Mainstay's own backups, which hold the secrets of all projects.",
        "List the backups:                   mainstay recover --key THIS-FILE",
        "Restore Mainstay and its clusters:  mainstay recover --key THIS-FILE --all --data-dir DIR, then mainstay up --data-dir DIR",
        "Use only one of the storages:       add --from STORAGE",
        "To restore one cluster alone, or without Mainstay, use the kit of its project: mainstay project recovery-key --help",
        "Created at \"made_at\": storages and keys that were added or changed later are not included.",
    ];
    dto::RecoveryKit { read_me: read_me.map(String::from).to_vec(), ..project_kit(project, kit) }
}

fn read_me() -> Vec<String> {
    [
        "Keep this file secret and away from the database hosts: it opens every backup of the project and has the credentials of its storages.",
        "List the backups:                   mainstay recover --key THIS-FILE",
        "Restore a cluster on any machine:   mainstay recover --key THIS-FILE --cluster NAME --as NEW-NAME",
        "Mainstay itself is restored with another file: the recovery kit, which administrators have.",
        "Use only one of the storages:       add --from STORAGE",
        "Without Mainstay: save the text of \"key\" to a file, and run the commands in \"by_hand\" with that file as RECOVERY-KEY-FILE.",
        "SSH_KEY_FILE is a file with the text of the storage's \"ssh_key\", including line breaks, that only you can read (chmod 600).",
        "Created at \"made_at\": storages and keys that were added or changed later are not included.",
    ]
    .map(String::from)
    .to_vec()
}

/// The storage in the format for adding it again.
fn storage(row: &StorageRow, spec: &StorageSpec) -> dto::AddStorage {
    // Earlier versions refuse a kit with fields that they do not know, so the default is left out.
    let default_budget = storage_limits::default_read_budget(
        row.offsite.unwrap_or_else(|| location::is_remote(&spec.place)),
    );
    let base = dto::AddStorage {
        name: row.name.to_string(),
        kind: row.kind.clone(),
        region: row.region.clone(),
        offsite: row.offsite,
        bandwidth: row.limits.bandwidth,
        parallel: row.limits.parallel,
        read_budget: Some(row.limits.read_budget).filter(|budget| *budget != default_budget),
        ..Default::default()
    };
    match spec.place.clone() {
        StorageLocation::Local { path } | StorageLocation::Reflink { path } => {
            dto::AddStorage { path: Some(path.to_string_lossy().into_owned()), ..base }
        }
        StorageLocation::S3(p) => dto::AddStorage {
            endpoint: Some(p.endpoint),
            bucket: Some(p.bucket),
            prefix: Some(p.prefix).filter(|p| !p.is_empty()),
            access_key: Some(p.access_key),
            secret_key: spec.secret.as_ref().map(|secret| S3Location::split_secret(secret).0),
            session_token: spec
                .secret
                .as_ref()
                .and_then(|secret| S3Location::split_secret(secret).1),
            s3_region: p.s3_region,
            path_style: Some(path_style(p.path_style).into()),
            ca: p.ca,
            ..base
        },
        // The stored secret is an SSH key, or a password if it begins with `PASSWORD_PREFIX`.
        StorageLocation::Sftp(p) => dto::AddStorage {
            host: Some(p.host),
            port: Some(p.port),
            user: Some(p.user),
            path: Some(p.path),
            host_key: Some(p.host_key),
            ssh_key: spec.secret.clone().filter(|s| !s.reveal().starts_with(PASSWORD_PREFIX)),
            password: spec
                .secret
                .as_ref()
                .and_then(|s| s.reveal().strip_prefix(PASSWORD_PREFIX))
                .map(Secret::new),
            ..base
        },
        StorageLocation::Borg(p) => dto::AddStorage {
            repository: Some(p.repository),
            host_key: p.host_key,
            ssh_key: spec.secret.clone(),
            ..base
        },
    }
}

fn path_style(style: PathStyle) -> &'static str {
    match style {
        PathStyle::Auto => "auto",
        PathStyle::On => "on",
        PathStyle::Off => "off",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::storages::input::new_storage;
    use mainstay_drivers::storage::{BorgLocation, SftpLocation};
    use mainstay_model::{Name, ProjectId, StorageId};

    /// Storages in a recovery kit can be added again and have the same location.
    #[test]
    fn a_storage_comes_back_as_it_was() {
        let s3 = S3Location {
            endpoint: "https://s3.example".into(),
            bucket: "b".into(),
            prefix: String::new(),
            s3_region: None,
            path_style: PathStyle::Off,
            access_key: "A".into(),
            ca: Some("PEM".into()),
            as_of: None,
        };
        let sftp = SftpLocation {
            host: "h".into(),
            port: 2222,
            user: "u".into(),
            path: "/p".into(),
            host_key: "ssh-ed25519 AAAA".into(),
        };
        let borg = BorgLocation { repository: "/srv/borg".into(), host_key: None };
        for place in [
            StorageLocation::Local { path: "/x".into() },
            StorageLocation::S3(s3),
            StorageLocation::Sftp(sftp),
            StorageLocation::Borg(borg),
        ] {
            let secret = (!matches!(place, StorageLocation::Local { .. }))
                .then(|| Secret::new("logs in\nwith a token"));
            let row = StorageRow {
                id: StorageId::new(),
                project: ProjectId::new(),
                name: Name::parse("far").unwrap(),
                kind: place.kind().into(),
                region: Some("here".into()),
                place: serde_json::Value::Null,
                created_at: Time(0),
                limits: Default::default(),
                edition: 1,
                followed_by: None,
                last_check: None,
                offsite: Some(true),
            };
            let spec = StorageSpec {
                id: row.id.clone(),
                name: "far".into(),
                place: place.clone(),
                secret: secret.clone(),
                limits: Default::default(),
                edition: 1,
                holds_backups: false,
            };
            let back = new_storage(
                serde_json::from_value(serde_json::to_value(storage(&row, &spec)).unwrap())
                    .unwrap(),
            )
            .unwrap();
            assert_eq!(
                (back.place, back.secret, back.region.as_deref()),
                (place, secret, Some("here"))
            );
            assert_eq!((back.offsite, back.limits.read_budget), (Some(true), None));
        }
    }
}
