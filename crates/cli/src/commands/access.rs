//! Commands for access to a cluster: credentials, CA certificate and allow list.

use crate::{
    args::cluster::Allow,
    exit::{Exit, Failure, Outcome},
    input,
    output::{Format, Show, card, grid, note, text_or_dash, write},
    session::Session,
};
use mainstay_api_types::{AllowList, AllowListEntry, Credentials, SetAllowList, routes};
use mainstay_model::{AllowEntry, allow_list};
use std::net::IpAddr;

pub(crate) async fn credentials(session: &Session, name: &str) -> Outcome<()> {
    let credentials = session.get(routes::show_credentials(name)).await?;
    show_credentials(session, &credentials)?;
    if credentials.extra.is_none() && session.format() == Format::Table {
        note_closed_extra_endpoint(session, name).await;
    }
    Ok(())
}

/// Says how to turn on the cluster's extra endpoint, if it has one that is off. The credentials are
/// already printed, so a failed lookup does not fail the command.
async fn note_closed_extra_endpoint(session: &Session, name: &str) {
    let Ok(cluster) = session.get(routes::show_cluster(name)).await else { return };
    if let Some(extra) = cluster.endpoints.extra.filter(|extra| extra.endpoint.is_none()) {
        note(format!(
            "the {} is off; to turn it on: mainstay cluster extra-endpoint {name} on",
            extra.title
        ));
    }
}

pub fn show_credentials(session: &Session, credentials: &Credentials) -> Outcome<()> {
    session.show(credentials)?;
    if credentials.tls_url.is_some() && session.format() == Format::Table {
        note("to verify TLS, save the CA certificate: mainstay cluster ca-certificate > ca.pem");
    }
    Ok(())
}

/// Prints the certificate as PEM in every output format, because it usually goes into a file.
pub(crate) async fn ca_certificate(session: &Session) -> Outcome<()> {
    let pem = session.download(&routes::show_ca_certificate()).await?;
    write(&String::from_utf8_lossy(&pem))
}

/// Shows the cluster's allow-list, after changing it if the arguments ask for that.
pub(crate) async fn allow(session: &Session, args: Allow) -> Outcome<()> {
    let Some(list) = new_allow_list(session, &args).await? else {
        return session.get_and_show(routes::show_allow_list(&args.name)).await;
    };
    let locked_out = ask_before_lockout(session, &args.name, &list).await?;
    let body = SetAllowList { allow_list: list, clear: args.clear };
    session.perform(routes::set_allow_list(&args.name, &body)).await?;
    session.get_and_show(routes::show_allow_list(&args.name)).await?;
    if let Some(own_address) = locked_out {
        note(format!(
            "to allow your own address again: mainstay cluster allow {} --add {own_address}",
            args.name
        ));
    }
    Ok(())
}

/// Returns the caller's own address if the list leaves it out, after a user at a terminal has
/// confirmed that. Scripts are not asked, as most run on Mainstay's host and allow other addresses.
/// An invalid list is left for the server to refuse.
async fn ask_before_lockout(
    session: &Session,
    name: &str,
    list: &[AllowListEntry],
) -> Outcome<Option<IpAddr>> {
    let Ok(entries) =
        list.iter().map(|e| AllowEntry::parse(&e.cidr, "", 0)).collect::<Result<Vec<_>, _>>()
    else {
        return Ok(None);
    };
    let Ok(own_address) = session.get(routes::show_me()).await?.address.parse() else {
        return Ok(None);
    };
    if allow_list::allows(&entries, own_address) {
        return Ok(None);
    }
    let consequence = format!(
        "your own address {own_address} is not in the new list: you will not be able to connect to {name} from this machine"
    );
    session.confirm_if_interactive(&consequence, name).await.map(|()| Some(own_address))
}

/// Returns the whole new list, or `None` if the arguments change nothing.
async fn new_allow_list(session: &Session, args: &Allow) -> Outcome<Option<Vec<AllowListEntry>>> {
    let with_note = |cidrs: Vec<String>| {
        cidrs
            .into_iter()
            .map(|cidr| AllowListEntry { cidr, note: args.note.clone() })
            .collect::<Vec<_>>()
    };
    if args.clear {
        return Ok(Some(vec![]));
    }
    if let Some(set) = &args.set {
        let set = input::split_lists(set);
        if set.is_empty() {
            return Err(Failure::usage(
                "--set needs at least one address; to allow every address, use --clear",
            ));
        }
        return Ok(Some(with_note(set)));
    }
    if args.add.is_none() && args.remove.is_none() {
        return Ok(None);
    }
    let current = session.get(routes::show_allow_list(&args.name)).await?;
    let mut list: Vec<AllowListEntry> = current
        .allow_list
        .into_iter()
        .map(|entry| AllowListEntry { cidr: entry.cidr.to_string(), note: entry.note })
        .collect();
    for cidr in input::split_lists(args.remove.as_deref().unwrap_or_default()) {
        let before = list.len();
        list.retain(|entry| !is_same_network(&entry.cidr, &cidr));
        if list.len() == before {
            return Err(Failure::new(
                Exit::NotFound,
                format!("{cidr} is not in the allow-list of {}", args.name),
            ));
        }
    }
    if list.is_empty() && args.remove.is_some() {
        return Err(Failure::usage(
            "without its last entry, the allow-list would let every address connect; to keep \
             other machines out, use --set 127.0.0.1, and to allow every address, use --clear",
        ));
    }
    list.extend(with_note(input::split_lists(args.add.as_deref().unwrap_or_default())));
    Ok(Some(list))
}

/// Whether both texts name the same network, as `192.0.2.7` and `192.0.2.7/32` do.
fn is_same_network(stored: &str, typed: &str) -> bool {
    stored == typed
        || allow_list::parse_network(stored)
            .is_some_and(|stored| allow_list::parse_network(typed) == Some(stored))
}

impl Show for Credentials {
    fn to_text(&self) -> String {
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
            ("database", text_or_dash(&self.database)),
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
    fn to_text(&self) -> String {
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
    use super::is_same_network;

    #[test]
    fn an_address_is_its_own_network() {
        assert!(is_same_network("192.0.2.7/32", "192.0.2.7"));
        assert!(is_same_network("::1/128", "::1"));
        assert!(!is_same_network("192.0.2.0/24", "192.0.2.0"));
    }
}
