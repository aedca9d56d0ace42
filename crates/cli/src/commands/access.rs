//! Commands for access to a cluster: credentials, CA certificate and allow list.

use crate::{
    args::cluster::Allow,
    exit::{Exit, Failure, Outcome},
    input,
    output::{Format, Show, card, grid, note, write},
    session::Session,
};
use futures::StreamExt;
use mainstay_api_types::{AllowList, AllowListEntry, Credentials, SetAllowList, routes};
use mainstay_model::{AllowEntry, allow_list};
use std::net::IpAddr;

pub(crate) async fn credentials(s: &Session, name: &str) -> Outcome {
    let found = s.get(routes::show_credentials(name)).await?;
    show_credentials(s, &found)?;
    if found.extra.is_none() && s.format() == Format::Table {
        note_closed_extra_endpoint(s, name).await;
    }
    Ok(Exit::Done)
}

/// The credentials are already printed, so a failed lookup does not fail the command.
async fn note_closed_extra_endpoint(s: &Session, name: &str) {
    let Ok(cluster) = s.get(routes::show_cluster(name)).await else { return };
    if let Some(extra) = cluster.endpoints.extra.filter(|extra| extra.endpoint.is_none()) {
        note(format!(
            "the {} is off; to turn it on: mainstay cluster extra-endpoint {name} on",
            extra.title
        ));
    }
}

pub fn show_credentials(s: &Session, found: &Credentials) -> Outcome<()> {
    s.show(found)?;
    if found.tls_url.is_some() && s.format() == Format::Table {
        note("to verify TLS, save the CA certificate: mainstay cluster ca-certificate > ca.pem");
    }
    Ok(())
}

/// As it is, whatever the output form: it goes into a file.
pub(crate) async fn ca_certificate(s: &Session) -> Outcome {
    let (mut stream, ..) = s.heard(s.client.download(&routes::show_ca_certificate()).await)?;
    let mut pem = Vec::new();
    while let Some(chunk) = stream.next().await {
        pem.extend_from_slice(&chunk?);
    }
    write(&String::from_utf8_lossy(&pem))?;
    Ok(Exit::Done)
}

pub(crate) async fn allow(s: &Session, a: Allow) -> Outcome {
    let Some(list) = changed(s, &a).await? else {
        s.show(&s.get(routes::show_allow_list(&a.name)).await?)?;
        return Ok(Exit::Done);
    };
    let locked_out = ask_before_lockout(s, &a.name, &list).await?;
    if s.perform(routes::set_allow_list(&a.name, &SetAllowList { allow_list: list }))
        .await?
        .is_some()
    {
        s.show(&s.get(routes::show_allow_list(&a.name)).await?)?;
        if let Some(own) = locked_out {
            note(format!(
                "to allow your own address again: mainstay cluster allow {} --add {own}",
                a.name
            ));
        }
    }
    Ok(Exit::Done)
}

/// The caller's own address if the list leaves it out, which a script is only warned of: most of
/// them run on the host of Mainstay and allow the addresses of others. What is no list is for the
/// server to refuse.
async fn ask_before_lockout(
    s: &Session,
    name: &str,
    list: &[AllowListEntry],
) -> Outcome<Option<IpAddr>> {
    let Ok(entries) =
        list.iter().map(|e| AllowEntry::parse(&e.cidr, "", 0)).collect::<Result<Vec<_>, _>>()
    else {
        return Ok(None);
    };
    let Ok(own) = s.get(routes::show_me()).await?.address.parse() else { return Ok(None) };
    if allow_list::allows(&entries, own) {
        return Ok(None);
    }
    let what = format!(
        "your own address {own} is not in the new list: you will not be able to connect to {name} from this machine"
    );
    s.agree(&what, name).await.map(|()| Some(own))
}

/// The whole list as it should be; `None` where nothing was asked for.
async fn changed(s: &Session, a: &Allow) -> Outcome<Option<Vec<AllowListEntry>>> {
    let noted = |cidrs: Vec<String>| {
        cidrs
            .into_iter()
            .map(|cidr| AllowListEntry { cidr, note: a.note.clone() })
            .collect::<Vec<_>>()
    };
    if a.clear {
        return Ok(Some(vec![]));
    }
    if let Some(set) = &a.set {
        let set = input::list(set);
        if set.is_empty() {
            return Err(Failure::usage(
                "--set needs at least one address; to allow every address, use --clear",
            ));
        }
        return Ok(Some(noted(set)));
    }
    if a.add.is_none() && a.remove.is_none() {
        return Ok(None);
    }
    let now = s.get(routes::show_allow_list(&a.name)).await?;
    let mut list: Vec<AllowListEntry> = now
        .allow_list
        .into_iter()
        .map(|e| AllowListEntry { cidr: e.cidr.to_string(), note: e.note })
        .collect();
    for cidr in input::list(a.remove.as_deref().unwrap_or_default()) {
        let before = list.len();
        list.retain(|e| !same(&e.cidr, &cidr));
        if list.len() == before {
            return Err(Failure::new(
                Exit::NotFound,
                format!("{cidr} is not in the allow-list of {}", a.name),
            ));
        }
    }
    if list.is_empty() && a.remove.is_some() {
        note(
            "warning: this removes the last entry of the allow-list, so that every address may connect",
        );
    }
    list.extend(noted(input::list(a.add.as_deref().unwrap_or_default())));
    Ok(Some(list))
}

/// `192.0.2.7` and `192.0.2.7/32` are one entry.
fn same(kept: &str, typed: &str) -> bool {
    kept == typed
        || allow_list::parse_network(kept)
            .is_some_and(|kept| allow_list::parse_network(typed) == Some(kept))
}

impl Show for Credentials {
    fn people(&self) -> String {
        let tls_url = self
            .tls_url
            .iter()
            .filter(|url| **url != self.url)
            .map(|url| ("url with TLS", url.clone()));
        let mut extra_rows = vec![];
        if let Some(extra) = &self.extra {
            extra_rows.push((extra.title.clone(), extra.url.clone()));
            let with_tls = extra.tls_url.clone().filter(|url| *url != extra.url);
            extra_rows.extend(with_tls.map(|url| (format!("{} with TLS", extra.title), url)));
        }
        let rows = [
            ("user", self.user.clone()),
            ("password", self.password.clone()),
            ("database", self.database.clone().unwrap_or_else(|| "-".into())),
            ("host", self.host.clone()),
            ("port", self.port.to_string()),
            ("url", self.url.clone()),
        ];
        card(
            &rows
                .into_iter()
                .chain(tls_url)
                .chain(self.pooled_url.iter().map(|url| ("pooled url", url.clone())))
                .chain(extra_rows.iter().map(|(label, url)| (label.as_str(), url.clone())))
                .chain(
                    (!self.addresses.is_empty())
                        .then(|| ("address on each host", self.addresses.join(", "))),
                )
                .chain(
                    self.all_hosts_url.iter().map(|url| ("libpq url with all hosts", url.clone())),
                )
                .chain(self.note.iter().map(|note| ("note", note.clone())))
                .collect::<Vec<_>>(),
        )
    }
}

impl Show for AllowList {
    fn people(&self) -> String {
        if self.allow_list.is_empty() {
            return "the allow-list is empty: every address may connect".into();
        }
        let list = grid(
            &["cidr", "note"],
            self.allow_list.iter().map(|e| vec![e.cidr.to_string(), e.note.clone()]),
        );
        [list]
            .into_iter()
            .chain(allow_list::warnings(&self.allow_list).into_iter().map(String::from))
            .collect::<Vec<_>>()
            .join("\n\n")
    }
}

#[cfg(test)]
mod tests {
    use super::same;

    #[test]
    fn an_address_is_its_own_network() {
        assert!(same("192.0.2.7/32", "192.0.2.7"));
        assert!(same("::1/128", "::1"));
        assert!(!same("192.0.2.0/24", "192.0.2.0"));
    }
}
