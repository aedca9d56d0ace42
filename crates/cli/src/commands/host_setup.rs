//! `mainstay host add` and `mainstay host upgrade`

use super::provider;
use crate::{
    args::{
        host::{Add, SignIn},
        provider::NewMachines,
    },
    exit::{Failure, Outcome},
    input,
    output::{Show, clean, note},
    session::{self, Session},
};
use mainstay_api_types::{AddHost, SshAccess, SshKey, UpgradeHosts, request::Request, routes};
use mainstay_model::{ErrorCode, Secret, fleet::SshLogin, host_name};
use std::path::PathBuf;

const USUAL_KEYS: [&str; 3] = ["id_ed25519", "id_ecdsa", "id_rsa"];

pub(super) async fn add(s: &Session, a: Add) -> Outcome<()> {
    let address = a.address.map(|address| address.to_string());
    let labels = a.labels.into_iter().collect();
    let mut body =
        AddHost { name: a.name, address, labels, no_etcd: a.no_etcd, ..AddHost::default() };
    if let Some(login) = a.ssh {
        body.region = a.region;
        body.ssh = Some(
            access(s, login, a.sign_in, |ssh| {
                routes::add_host(&AddHost { ssh: Some(ssh), ..body.clone() })
            })
            .await?,
        );
    } else {
        body.machine = provider::order(
            s,
            NewMachines { provider: a.provider, region: a.region, no_etcd: false },
            &mut a.plan.clone(),
        )
        .await?;
    }
    let ask = routes::add_host(&body);
    s.announce(&ask, body.machine.is_some()).await?;
    let Some(done) = s.result(ask).await? else { return Ok(()) };
    s.show(&s.get(routes::show_host(done.host.as_str())).await?)?;
    if s.list(routes::list_hosts()).await?.len() < 3
        && !s.get(routes::show_coordination()).await?.available
    {
        note("failover between hosts needs three hosts; add one more");
    }
    Ok(())
}

/// Finds a host key that the user trusts, and a way to sign in, by dry runs of the request.
pub(super) async fn access<R, O>(
    s: &Session,
    login: String,
    a: SignIn,
    request: impl Fn(SshAccess) -> Request<R, O>,
) -> Outcome<SshAccess> {
    let known = mainstay_providers::known_fingerprint(&SshLogin::parse(&login, None)?);
    let ssh_key = input::optional(a.key_file)?.map(Secret::new);
    let password = input::secret(a.password_file.as_deref())?;
    let is_given = ssh_key.is_some() || password.is_some();
    let mut keys = if is_given { vec![] } else { usual_keys(s) }.into_iter();
    let mut refusal = None;
    let mut access = SshAccess { login, fingerprint: a.fingerprint.or(known), ssh_key, password };
    loop {
        let Err(e) = s.try_plan(&request(access.clone())).await else { return Ok(access) };
        match (&e.code, e.choices.first()) {
            (ErrorCode::HostKeyUnknown, Some(shown)) if access.fingerprint.is_none() => {
                if !session::is_agreed(&format!("{}. Is it the same?", clean(&e.message))).await? {
                    return Err(Failure::usage(format!(
                        "{e}. If it is the same, repeat the command with --fingerprint {}",
                        clean(shown)
                    )));
                }
                access.fingerprint = Some(shown.clone());
            }
            (ErrorCode::HostKeyChanged, _) => {
                return Err(e.with_hint("give the right one with --fingerprint").into());
            }
            // A key of `usual_keys` may have a passphrase.
            (code, _)
                if !is_given
                    && (*code == ErrorCode::SshRefused
                        || e.field.as_deref() == Some("ssh_key")) =>
            {
                let refusal = refusal.get_or_insert(e).clone();
                let hint = "neither --key-file nor --password-file was given";
                let file = keys.next().ok_or_else(|| Failure::from(refusal.context(hint)))?;
                access.ssh_key = Some(Secret::new(input::read(&file)?));
            }
            _ => return s.heard(Err(e)),
        }
    }
}

/// A private key is sent unasked only to a server on this machine.
fn usual_keys(s: &Session) -> Vec<PathBuf> {
    let server = host_name::parse_with_port("server", host_name::url_authority(s.client.server()))
        .ok()
        .and_then(|(host, _)| host.parse::<std::net::IpAddr>().ok());
    let dir = std::env::home_dir()
        .filter(|_| server.is_some_and(|server| server.is_loopback()))
        .map(|home| home.join(".ssh"));
    dir.iter()
        .flat_map(|dir| USUAL_KEYS.map(|name| dir.join(name)))
        .filter(|file| file.is_file())
        .collect()
}

pub(super) async fn upgrade(s: &Session, hosts: &[String]) -> Outcome<()> {
    let ask = routes::upgrade_hosts(&UpgradeHosts { hosts: input::list(hosts) });
    let plan = s.plan(&ask).await?;
    if s.is_dry_run() || plan.steps.is_empty() {
        return s.show(&plan);
    }
    note(clean(&plan.summary.join("\n")));
    match s.perform(ask).await? {
        Some(_) => s.show(&s.list(routes::list_hosts()).await?),
        None => Ok(()),
    }
}

impl Show for SshKey {
    fn people(&self) -> String {
        self.public_key.clone()
    }
}
