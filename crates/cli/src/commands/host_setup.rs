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

const DEFAULT_KEY_FILES: [&str; 3] = ["id_ed25519", "id_ecdsa", "id_rsa"];

/// Adds a host: an existing machine with `--ssh`, or else one that is rented from a provider.
pub(super) async fn add(session: &Session, args: Add) -> Outcome<()> {
    let address = args.address.map(|address| address.to_string());
    let labels = args.labels.into_iter().collect();
    let mut body =
        AddHost { name: args.name, address, labels, no_etcd: args.no_etcd, ..AddHost::default() };
    if let Some(login) = args.ssh {
        body.region = args.region;
        body.ssh = Some(
            find_ssh_access(session, login, args.sign_in, |ssh| {
                routes::add_host(&AddHost { ssh: Some(ssh), ..body.clone() })
            })
            .await?,
        );
    } else {
        // The order needs no `no_etcd` of its own, as the server applies that of the request to it.
        body.machine = provider::order(
            session,
            NewMachines { provider: args.provider, region: args.region, no_etcd: false },
            &mut args.plan.clone(),
        )
        .await?;
    }
    let request = routes::add_host(&body);
    session.announce(&request, body.machine.is_some()).await?;
    session.perform_and_show(request).await?;
    if session.list(routes::list_hosts()).await?.len() < 3
        && !session.get(routes::show_coordination()).await?.available
    {
        note("failover between hosts needs three hosts; add one more");
    }
    Ok(())
}

/// Finds a host key that the user trusts, and a way to sign in, by dry runs of the request.
pub(super) async fn find_ssh_access<R, O>(
    session: &Session,
    login: String,
    args: SignIn,
    request: impl Fn(SshAccess) -> Request<R, O>,
) -> Outcome<SshAccess> {
    let known = mainstay_providers::known_fingerprint(&SshLogin::parse(&login, None)?);
    let ssh_key = input::read_optional(args.key_file)?.map(Secret::new);
    let password = input::read_secret(args.password_file.as_deref())?;
    let has_credential = ssh_key.is_some() || password.is_some();
    let mut untried_keys = if has_credential { vec![] } else { default_keys(session) }.into_iter();
    let mut first_refusal = None;
    let mut access =
        SshAccess { login, fingerprint: args.fingerprint.or(known), ssh_key, password };
    // Each refusal adds the fingerprint or moves on to the next key, until a dry run passes.
    loop {
        let Err(e) = session.try_plan(&request(access.clone())).await else { return Ok(access) };
        match (&e.code, e.choices.first()) {
            (ErrorCode::HostKeyUnknown, Some(fingerprint)) if access.fingerprint.is_none() => {
                if !session::ask_yes_no(&format!("{}. Is it the same?", clean(&e.message))).await? {
                    return Err(Failure::usage(format!(
                        "{e}. If it is the same, repeat the command with --fingerprint {}",
                        clean(fingerprint)
                    )));
                }
                access.fingerprint = Some(fingerprint.clone());
            }
            (ErrorCode::HostKeyChanged, _) => {
                return Err(e.with_hint("give the right one with --fingerprint").into());
            }
            // One of the default keys may have a passphrase, so the next one is tried.
            (code, _)
                if !has_credential
                    && (*code == ErrorCode::SshRefused
                        || e.field.as_deref() == Some("ssh_key")) =>
            {
                let refusal = first_refusal.get_or_insert(e).clone();
                let hint = "neither --key-file nor --password-file was given";
                let file =
                    untried_keys.next().ok_or_else(|| Failure::from(refusal.context(hint)))?;
                access.ssh_key = Some(Secret::new(input::read(&file)?));
            }
            _ => return session.check_reply(Err(e)),
        }
    }
}

/// Lists the user's default SSH keys. It is empty unless the server is on this machine, as no other
/// server gets a private key unasked.
fn default_keys(session: &Session) -> Vec<PathBuf> {
    let server =
        host_name::parse_with_port("server", host_name::url_authority(session.client.server()))
            .ok()
            .and_then(|(host, _)| host.parse::<std::net::IpAddr>().ok());
    let dir = std::env::home_dir()
        .filter(|_| server.is_some_and(|server| server.is_loopback()))
        .map(|home| home.join(".ssh"));
    dir.iter()
        .flat_map(|dir| DEFAULT_KEY_FILES.map(|name| dir.join(name)))
        .filter(|file| file.is_file())
        .collect()
}

pub(super) async fn upgrade(session: &Session, hosts: &[String]) -> Outcome<()> {
    let request = routes::upgrade_hosts(&UpgradeHosts { hosts: input::split_lists(hosts) });
    let plan = session.preview(&request).await?;
    if plan.steps.is_empty() {
        return session.show(&plan);
    }
    note(clean(&plan.summary.join("\n")));
    session.perform(request).await?;
    session.list_and_show(routes::list_hosts()).await
}

impl Show for SshKey {
    fn to_text(&self) -> String {
        self.public_key.clone()
    }
}
