//! Sets up the SCRAM credentials and ACLs of a plan's accounts. All nodes share them through the
//! cluster's metadata, which backups do not contain.

use super::{
    Kafka,
    acls::{self, ACTION, Acl, WILDCARD},
    retention,
    wire::{Connection, check_error, retry, str_bytes},
};
use async_trait::async_trait;
use aws_lc_rs::pbkdf2;
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
    alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion},
};
use mainstay_drivers::{
    Result,
    engine::{AccountManager, Node},
};
use mainstay_model::{ClusterName, Error, Secret, credentials::Credentials, db_user::DbUser};
use std::{collections::BTreeSet, num::NonZeroU32};

pub(super) const USER: &str = "app";
const SCRAM_ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).unwrap();
const SCRAM_SHA_512: i8 = 2;

/// Lists the enabled logins other than the cluster's own, each with its user and its password.
fn additional_logins(node: &Node) -> Vec<(&DbUser, &str, &Secret)> {
    let mut logins = vec![];
    for account in node.plan.accounts.users.iter().filter(|account| !account.user.disabled) {
        for login in account.logins() {
            logins.extend(
                account.password_of(login).map(|password| (&account.user, login, password)),
            );
        }
    }
    logins
}

fn planned_acls(node: &Node) -> BTreeSet<Acl> {
    let mut planned = acls::cluster_user_acls(USER);
    for (user, login, _) in additional_logins(node) {
        planned.extend(acls::user_acls(user, login));
    }
    planned
}

fn scram_credential(login: &str, password: &Secret) -> ScramCredentialUpsertion {
    let salt = rand::random::<[u8; 16]>();
    let mut hash = vec![0; 64];
    let password = password.reveal().as_bytes();
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA512, SCRAM_ITERATIONS, &salt, password, &mut hash);
    ScramCredentialUpsertion::default()
        .with_name(str_bytes(login))
        .with_mechanism(SCRAM_SHA_512)
        .with_iterations(SCRAM_ITERATIONS.get() as i32)
        .with_salt(salt.to_vec().into())
        .with_salted_password(hash.into())
}

/// Sets the passwords of the user `only_user` or of all users, and deletes the logins that are not
/// in the plan.
async fn set_passwords(node: &Node, only_user: Option<&str>) -> Result<()> {
    let mut wanted = BTreeSet::from([USER]);
    let mut passwords = vec![];
    if only_user.is_none() {
        passwords.push((USER.to_string(), node.plan.accounts.user.password.clone()));
    }
    for (user, login, password) in additional_logins(node) {
        wanted.insert(login);
        if only_user.is_none_or(|name| name == user.name) {
            passwords.push((login.to_string(), password.clone()));
        }
    }
    let hash_all = move || -> Vec<ScramCredentialUpsertion> {
        passwords.iter().map(|(login, password)| scram_credential(login, password)).collect()
    };
    let upsertions = tokio::task::spawn_blocking(hash_all).await.map_err(Error::internal)?;
    retry(|| alter_logins(node, &upsertions, &wanted)).await
}

/// Stores the credentials in `upsertions`, and deletes those of every login not in `wanted`.
async fn alter_logins(
    node: &Node,
    upsertions: &[ScramCredentialUpsertion],
    wanted: &BTreeSet<&str>,
) -> Result<()> {
    const ALREADY_DELETED: i16 = 91;
    let mut connection = Connection::open_local(node).await?;
    let existing =
        connection.send(&DescribeUserScramCredentialsRequest::default().with_users(None)).await?;
    check_error(ACTION, existing.error_code, existing.error_message.as_deref())?;
    let mut request =
        AlterUserScramCredentialsRequest::default().with_upsertions(upsertions.to_vec());
    for result in existing.results {
        if !wanted.contains(result.user.as_str()) {
            let deletion = ScramCredentialDeletion::default().with_name(result.user);
            request.deletions.push(deletion.with_mechanism(SCRAM_SHA_512));
        }
    }
    if request.upsertions.is_empty() && request.deletions.is_empty() {
        return Ok(());
    }
    let response = connection.send(&request).await?;
    response.results.iter().filter(|result| result.error_code != ALREADY_DELETED).try_for_each(
        |result| check_error(ACTION, result.error_code, result.error_message.as_deref()),
    )
}

/// Sets one user's passwords, and applies the plan's ACLs. The ACLs of the wildcard login are not
/// touched, so if `refuse_clients` has denied everything through them, clients stay refused.
pub(super) async fn apply_user(node: &Node, name: &str) -> Result<()> {
    set_passwords(node, Some(name)).await?;
    acls::reconcile(node, &planned_acls(node), |login| login != WILDCARD).await
}

/// Admits clients after each start, by deleting the ACLs of `refuse_clients`. It also resets topics
/// whose retention was raised for a time that is over (see [`retention`]). It does not touch
/// passwords and additional users, because a node that was down during a change has old ones in its
/// plan.
pub(super) async fn admit_clients(node: &Node) -> Result<()> {
    let wanted = acls::cluster_user_acls(USER);
    acls::reconcile(node, &wanted, |login| login == USER || login == WILDCARD).await?;
    retention::reset_expired_raises(node).await
}

#[async_trait]
impl AccountManager for Kafka {
    fn credentials_for(&self, _cluster: &ClusterName, password: Secret) -> Credentials {
        Credentials { user: USER.into(), password, database: None }
    }

    async fn ensure(&self, node: &Node) -> Result<()> {
        set_passwords(node, None).await?;
        acls::reconcile(node, &planned_acls(node), |_| true).await
    }

    /// Kafka checks ACLs for each request, so open connections lose their rights too.
    async fn refuse_clients(&self, node: &Node) -> Result<()> {
        acls::reconcile(node, &acls::deny_all_acls(), |login| login == WILDCARD).await
    }
}
