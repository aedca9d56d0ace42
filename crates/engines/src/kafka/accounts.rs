//! Gives Kafka the passwords and access rules of a plan's accounts. All nodes share them through
//! the cluster's metadata, which is in no backup.

use super::{
    Kafka,
    acls::{self, ACTION, Rule, WILDCARD},
    retention,
    wire::{Link, explained, retry, text},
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
const ROUNDS: NonZeroU32 = NonZeroU32::new(4096).unwrap();
const SCRAM_SHA_512: i8 = 2;

/// The logins that work besides the cluster's own, each with its user and its password.
fn logins(node: &Node) -> Vec<(&DbUser, &str, &Secret)> {
    let mut all = vec![];
    for account in node.plan.accounts.users.iter().filter(|account| !account.user.disabled) {
        for login in account.logins() {
            all.extend(account.password_of(login).map(|password| (&account.user, login, password)));
        }
    }
    all
}

fn rules(node: &Node) -> BTreeSet<Rule> {
    let mut all = acls::of_cluster_user(USER);
    for (user, login, _) in logins(node) {
        all.extend(acls::of_user(user, login));
    }
    all
}

fn upsertion(login: &str, password: &Secret) -> ScramCredentialUpsertion {
    let salt = rand::random::<[u8; 16]>();
    let mut hash = vec![0; 64];
    let password = password.reveal().as_bytes();
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA512, ROUNDS, &salt, password, &mut hash);
    ScramCredentialUpsertion::default()
        .with_name(text(login))
        .with_mechanism(SCRAM_SHA_512)
        .with_iterations(ROUNDS.get() as i32)
        .with_salt(salt.to_vec().into())
        .with_salted_password(hash.into())
}

/// Sets the passwords of the user `only`, or of all users, and deletes the logins that the plan
/// lacks.
async fn set_passwords(node: &Node, only: Option<&str>) -> Result<()> {
    let mut wanted = BTreeSet::from([USER]);
    let mut passwords = vec![];
    if only.is_none() {
        passwords.push((USER.to_string(), node.plan.accounts.user.password.clone()));
    }
    for (user, login, password) in logins(node) {
        wanted.insert(login);
        if only.is_none_or(|name| name == user.name) {
            passwords.push((login.to_string(), password.clone()));
        }
    }
    let hash_all = move || -> Vec<ScramCredentialUpsertion> {
        passwords.iter().map(|(login, password)| upsertion(login, password)).collect()
    };
    let upsertions = tokio::task::spawn_blocking(hash_all).await.map_err(Error::internal)?;
    retry(|| alter_logins(node, &upsertions, &wanted)).await
}

async fn alter_logins(
    node: &Node,
    upsertions: &[ScramCredentialUpsertion],
    wanted: &BTreeSet<&str>,
) -> Result<()> {
    const ALREADY_DELETED: i16 = 91;
    let mut link = Link::own(node).await?;
    let known = link.ask(&DescribeUserScramCredentialsRequest::default().with_users(None)).await?;
    explained(ACTION, known.error_code, known.error_message.as_deref())?;
    let mut request =
        AlterUserScramCredentialsRequest::default().with_upsertions(upsertions.to_vec());
    for one in known.results {
        if !wanted.contains(one.user.as_str()) {
            let deletion = ScramCredentialDeletion::default().with_name(one.user);
            request.deletions.push(deletion.with_mechanism(SCRAM_SHA_512));
        }
    }
    if request.upsertions.is_empty() && request.deletions.is_empty() {
        return Ok(());
    }
    let done = link.ask(&request).await?;
    done.results
        .iter()
        .filter(|one| one.error_code != ALREADY_DELETED)
        .try_for_each(|one| explained(ACTION, one.error_code, one.error_message.as_deref()))
}

/// Makes one user as the plan says. Clients that are refused stay refused.
pub(super) async fn apply_user(node: &Node, name: &str) -> Result<()> {
    set_passwords(node, Some(name)).await?;
    acls::set(node, &rules(node), |login| login != WILDCARD).await
}

/// Called at each start, so that clients find the retention that the cluster's setting names. It
/// leaves passwords and further users alone: a node that was down during a change knows old ones.
pub(super) async fn let_clients_in(node: &Node) -> Result<()> {
    let own = acls::of_cluster_user(USER);
    acls::set(node, &own, |login| login == USER || login == WILDCARD).await?;
    retention::follow_setting(node).await
}

#[async_trait]
impl AccountManager for Kafka {
    fn credentials_for(&self, _cluster: &ClusterName, password: Secret) -> Credentials {
        Credentials { user: USER.into(), password, database: None }
    }

    async fn ensure(&self, node: &Node) -> Result<()> {
        set_passwords(node, None).await?;
        acls::set(node, &rules(node), |_| true).await
    }

    /// Open connections lose their rights too.
    async fn refuse_clients(&self, node: &Node) -> Result<()> {
        acls::set(node, &acls::refusals(), |login| login == WILDCARD).await
    }
}
