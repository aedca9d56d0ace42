//! Makes this host the first host, the one that runs the active control plane. It runs before the
//! control plane is opened. It also copies an installation's database file to a shared store.
//!
//! The first host is the one that runs the control plane. It has no `member` identity, and where a
//! host is an `Option`, `None` means the first host.

use crate::services::{
    hosts::{claims, system_cluster},
    journal,
    storages::local,
};
use mainstay_model::{
    Error, HostId, Result, Time,
    audit::AuditEntry,
    fleet::{Host, HostIdentity},
    node::Node,
    wal::WalArchiveState,
};
use mainstay_operations::Tx;
use mainstay_store::{self as store, Store};
use std::net::IpAddr;

/// The key under which the first host's public key is stored. That host needs it when it is no
/// longer the first.
const FIRST_HOST_KEY_ENTRY: &str = "first_host_key";

/// Copies an installation from its file to an empty store that several control planes can use, and
/// returns its first host.
pub async fn copy_to_shared_store(
    file: &Store,
    shared: &Store,
    address: Option<IpAddr>,
    now: Time,
) -> Result<Host> {
    let first_row = store::hosts::all(&mut *file.read().await?)
        .await?
        .into_iter()
        .find(|host| host.member.is_none());
    let first_row =
        first_row.unwrap_or_else(|| crate::services::hosts::new_host_record_at(now, String::new()));
    let missing = || {
        Error::invalid(
            "host_address",
            "a database in PostgreSQL is for several hosts; add --host-address",
        )
    };
    let first = Host {
        address: Some(address.or(first_row.address).ok_or_else(missing)?),
        standby: true,
        ..first_row
    };
    journal::create_tables(file).await?;
    journal::transfer(file, shared).await?;
    let mut tx = shared.begin_write().await?;
    system_cluster::give_up(&mut tx).await?;
    local::forget_host(&mut tx).await?;
    store::hosts::put(&mut tx, &first).await?;
    store::commit(tx).await.map(|()| first)
}

/// Records that the host `id` is the first one, and the former first host an ordinary member. It
/// can be repeated. `name` is used only if the host's row has none.
pub async fn become_first(
    shared: &Store,
    id: &HostId,
    (name, public_key): (&str, &str),
    now: Time,
) -> Result<()> {
    let mut tx = shared.begin_write().await?;
    let new = store::hosts::get(&mut tx, id).await?;
    let old = store::hosts::all(&mut tx)
        .await?
        .into_iter()
        .find(|host| host.member.is_none() && host.id != *id);
    rename_hosts(&mut tx, old.as_ref().map(|old| &old.id), id).await?;
    if let Some(old) = old {
        // Its certificate is renewed at once, for a host that is not the first.
        let member = HostIdentity {
            public_key: store::kv::get(&mut tx, FIRST_HOST_KEY_ENTRY).await?.unwrap_or_default(),
            certificate_until: now,
        };
        move_endpoints(&mut tx, &new).await?;
        // This host may not reach what the other one did, so all storages are checked at once. A
        // failed check counts until then, or its alert would be resolved for no reason.
        for mut storage in store::storages::all(&mut tx).await? {
            storage.last_check.take_if(|check| check.ok);
            store::storages::update(&mut tx, &storage).await?;
        }
        store::kv::put(&mut tx, claims::MOVED_AT_KEY, &now.to_string()).await?;
        store::kv::put(&mut tx, claims::FORMER_FIRST_KEY, old.id.as_str()).await?;
        store::audit::append(&mut tx, &audit_entry(&old, &new, now)).await?;
        store::hosts::put(&mut tx, &Host { member: Some(member), ..old }).await?;
    }
    // The row of a first host may have an empty name, which stands for the name of the machine that
    // runs the control plane (see `hosts::all`). From now on the name is stored.
    let name = if new.name.is_empty() { name.into() } else { new.name.clone() };
    store::hosts::put(&mut tx, &Host { member: None, name, ..new }).await?;
    store::kv::put(&mut tx, FIRST_HOST_KEY_ENTRY, public_key).await?;
    store::lease::set_successor(&mut tx, None).await?;
    store::commit(tx).await
}

/// The host of a node or of a WAL spool is `None` on the first host. So those of the former first
/// host get its ID, and those of the new one get `None`.
async fn rename_hosts(tx: &mut Tx, old: Option<&HostId>, new: &HostId) -> Result<()> {
    let renamed = |host: &Option<HostId>| host.as_ref().or(old).filter(|id| *id != new).cloned();
    for node in store::nodes::all(tx).await? {
        let host = renamed(&node.host);
        if node.host != host {
            store::nodes::update(tx, &Node { host, ..node }).await?;
        }
    }
    for cluster in store::clusters::all_alive(tx).await? {
        let Some(archive) = store::wal::archive_state(tx, &cluster.id).await? else { continue };
        let host = renamed(&archive.host);
        if archive.host != host {
            let archive = WalArchiveState { host, ..archive };
            store::wal::put_archive_state(tx, &cluster.id, &archive).await?;
        }
    }
    Ok(())
}

/// Rewrites the endpoints of all clusters for the new first host, because a cluster's row names its
/// endpoints as they are on the first host.
async fn move_endpoints(tx: &mut Tx, first: &Host) -> Result<()> {
    for mut cluster in
        store::clusters::all_alive(tx).await?.into_iter().filter(|cluster| !cluster.setup.attached)
    {
        let pooled = cluster.setup.pooling.iter_mut().map(|pooling| &mut pooling.route.listen);
        for address in std::iter::once(&mut cluster.read_write)
            .chain(&mut cluster.read_only)
            .chain(pooled)
            .chain(cluster.setup.node_endpoints.values_mut())
        {
            *address = crate::services::clusters::routes::address_on(address, first);
        }
        store::clusters::update(tx, &cluster).await?;
    }
    Ok(())
}

fn audit_entry(old: &Host, new: &Host, at: Time) -> AuditEntry {
    let sentence = format!(
        "the control plane on host {} stopped leading; host {} is now the first host",
        old.name, new.name
    );
    let detail = serde_json::json!({ "sentence": sentence });
    AuditEntry::new(at, "firstHostChanged", detail).with_object("host", new.id.as_str(), &new.name)
}
