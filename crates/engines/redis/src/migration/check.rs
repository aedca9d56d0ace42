//! Preflight checks for a migration. Each check that finds a problem says how to fix it.

use super::{
    MIN_REPLICAS_SETTING, copy::used_memory, left_out::missing_extension_notes, login,
    read_setting, set_min_replicas, to_dragonfly, tracking::Tracking,
};
use crate::{
    connect::{Session, admin_session},
    info::Info,
    values::{Server, is_7_or_later},
};
use mainstay_checksums::crc64;
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{MigrationPreflight, SourceDatabase},
};
use mainstay_engine_support::migrating::{
    PREFLIGHT_TIMEOUT, disk_space_check, login_failure_check, preflight_with_checks,
    sanitize_server_message, source_timeout_check,
};
use mainstay_model::{ErrorCode, migration::MigrationCheck, node::NodeRole, text::pluralize};
use redis::cmd;

pub(super) async fn check(
    node: &Node,
    source: Option<&SourceDatabase>,
) -> Result<MigrationPreflight> {
    let mut target = admin_session(node).await?;
    let mut preflight = preflight_with_checks(vec![match target.info().await?.keys() {
        0 => MigrationCheck::ok("target", "the cluster has no keys"),
        keys => MigrationCheck::stop(
            "target",
            format!("the cluster has {}", pluralize(keys, "key")),
            "create a new cluster for the migration",
        ),
    }]);
    let Some(source) = source else { return Ok(preflight) };
    match tokio::time::timeout(
        PREFLIGHT_TIMEOUT,
        check_source(node, &mut target, source, &mut preflight),
    )
    .await
    {
        Ok(Err(e)) if e.code.is_about_source() => preflight.checks.push(login_failure_check(e)),
        Ok(result) => result?,
        Err(_) => preflight.checks.push(source_timeout_check()),
    }
    Ok(preflight)
}

/// Adds the checks that need the source, and records its size, how to allow its writes again, and
/// whether it supports a live migration.
async fn check_source(
    node: &Node,
    target: &mut Session,
    source_database: &SourceDatabase,
    preflight: &mut MigrationPreflight,
) -> Result<()> {
    let mut source = login::session(source_database).await?;
    let source_info = source.info().await?;
    let checks = &mut preflight.checks;
    checks.push(MigrationCheck::ok(
        "login",
        format!(
            "the source has {}; all of its databases are copied",
            pluralize(source_info.keys(), "key")
        ),
    ));
    let target_info = target.info().await?;
    let is_from_dragonfly = target_info.is_dragonfly() && source_info.is_dragonfly();
    if source_info.is("cluster_enabled", "1")
        && !(is_from_dragonfly && to_dragonfly::has_one_shard(&mut source).await?)
    {
        checks.push(MigrationCheck::stop(
            "mode",
            "the source is a part of a sharded cluster",
            "migrate each shard from its RDB file",
        ));
        return Ok(());
    }
    if source_info.role() == Some(NodeRole::Replica) || source_info.is("role", "replica") {
        checks.push(MigrationCheck::stop(
            "primary",
            "the source is a replica",
            "use the address of its primary",
        ));
    }
    if !is_from_dragonfly {
        checks.push(check_version(&mut source, target, &source_info).await?);
    }
    let mut lacking = missing_extension_notes(&source_info, &target_info);
    if target_info.is_dragonfly() {
        lacking
            .extend(to_dragonfly::left_out_notes(&mut source, &source_info, &target_info).await?);
    }
    checks.extend(lacking.into_iter().map(|detail| {
        MigrationCheck::warning(
            "extensions",
            detail,
            "make sure that the applications do not need that",
        )
    }));
    checks.extend(check_capacity(target, &source_info).await?);
    checks.push(disk_space_check(
        used_memory(&source_info),
        node.runtime.host_resources(&node.paths.root).await?.disk_free_bytes,
    ));
    // The remaining checks are about stopping writes and tracking changes, in which Dragonfly
    // differs.
    if is_from_dragonfly {
        preflight.bytes = used_memory(&source_info);
        return to_dragonfly::check_source(&mut source, &source_info, preflight).await;
    }
    match check_writes_can_stop(&mut source).await {
        Ok(min_replicas) => preflight.source_state = Some(min_replicas),
        Err(e) => {
            let fix = "log in as a user with the right +config, or stop the applications and load an RDB file with --file";
            checks.push(MigrationCheck::stop(
                "privileges",
                format!("writes at the source cannot be stopped: {}", e.message),
                fix,
            ));
        }
    }
    let offset_seconds = Server::new(source).await?.clock_offset / 1000;
    if offset_seconds > 0 && is_7_or_later(&source_info) {
        let detail = format!(
            "the source's clock differs from this host's by {offset_seconds} s, so keys will expire that much earlier or later"
        );
        preflight.checks.push(MigrationCheck::warning(
            "clock",
            detail,
            "synchronise both clocks, for example with NTP",
        ));
    }
    let tracking = Tracking::open(source_database).await;
    preflight.supports_live = tracking.is_ok();
    preflight.checks.push(match tracking {
        Ok(_) => {
            MigrationCheck::ok("live replication", "applications can keep writing during the copy")
        }
        Err(e) => MigrationCheck::warning(
            "live replication",
            e.message,
            "it needs version 6 or later, and the right +client|tracking",
        ),
    });
    preflight.bytes = used_memory(&source_info);
    Ok(())
}

/// Checks that the source's writes can be stopped, and returns its current `min-replicas-to-write`.
async fn check_writes_can_stop(source: &mut Session) -> Result<String> {
    // With a lag of 0, the server ignores `min-replicas-to-write`.
    if read_setting(source, "min-replicas-max-lag").await? == "0" {
        return Err(mainstay_model::Error::failed(
            ErrorCode::SourceRefused,
            "min-replicas-max-lag is 0; set it to 10",
        ));
    }
    let current = read_setting(source, MIN_REPLICAS_SETTING).await?;
    // Setting the same value again changes nothing, and tests the user's right to set it.
    set_min_replicas(source, &current).await?;
    Ok(current)
}

/// Returns the RDB version of a dumped value, which ends with that version and a checksum.
fn rdb_version_of(value: &[u8]) -> Option<u16> {
    let end: &[u8; 10] = value.last_chunk()?;
    Some(u16::from_le_bytes([end[0], end[1]]))
}

/// Returns any dump from the source, or `None` if it has nothing to copy.
async fn sample_dump(source: &mut Session, info: &Info) -> Result<Option<Vec<u8>>> {
    if is_7_or_later(info) {
        return source.query("reading the functions", cmd("FUNCTION").arg("DUMP")).await;
    }
    let Some(database) = info.keyspace().into_keys().next() else { return Ok(None) };
    source.query::<()>("selecting a database", cmd("SELECT").arg(database)).await?;
    let key: Option<Vec<u8>> = source.query("reading a key", &cmd("RANDOMKEY")).await?;
    source.query("reading a key", cmd("DUMP").arg(key.unwrap_or_default())).await
}

/// Whether the target can restore dumps of this RDB version. Version numbers are not comparable
/// between Redis and Valkey, so the target gets an empty string of that version, which has expired
/// and is not stored.
async fn reads_rdb_version(target: &mut Session, rdb_version: u16) -> Result<bool> {
    // The two zeros are the type "string" and the length. The expiry time is 1 ms after 1970.
    let mut dump = [[0, 0], rdb_version.to_le_bytes()].concat();
    dump.extend(crc64(0, &dump).to_le_bytes());
    let restore = cmd("RESTORE")
        .arg(format!("mainstay:{}", mainstay_model::OperationId::new()))
        .arg(1)
        .arg(dump)
        .arg("ABSTTL")
        .to_owned();
    Ok(target.query_each("trying the source's format", vec![restore], &["ERR"]).await?
        == [redis::Value::Okay])
}

/// Checks that the target can read the source's values.
async fn check_version(
    source: &mut Session,
    target: &mut Session,
    info: &Info,
) -> Result<MigrationCheck> {
    let (engine, version) = info
        .text("valkey_version")
        .map_or(("Redis", info.text("redis_version")), |version| ("Valkey", Some(version)));
    let source_version =
        format!("{engine} {}", sanitize_server_message(version.unwrap_or("of an unknown version")));
    let sample = match sample_dump(source, info).await {
        Err(e) if !e.is_transient() => {
            return Ok(MigrationCheck::stop(
                "reading",
                e.message,
                "give the user the rights ~* +@read +function|dump",
            ));
        }
        result => result?,
    };
    Ok(match sample.as_deref().and_then(rdb_version_of) {
        Some(rdb_version) if !reads_rdb_version(target, rdb_version).await? => {
            let detail =
                format!("the source is {source_version}, whose values the cluster cannot read");
            MigrationCheck::stop(
                "version",
                detail,
                &format!("create a cluster with {source_version} or a later {engine}"),
            )
        }
        _ => MigrationCheck::ok("version", format!("the source is {source_version}")),
    })
}

/// Checks that the target has enough memory and databases.
async fn check_capacity(target: &mut Session, source: &Info) -> Result<Vec<MigrationCheck>> {
    let limit = target.info().await?.number::<u64>("maxmemory").unwrap_or_default();
    // Leave a margin of 20 %.
    let needed = used_memory(source) / 10 * 12;
    let detail = format!("{} MB are needed", needed.div_ceil(1 << 20));
    let mut checks = vec![match limit == 0 || needed <= limit {
        true => MigrationCheck::ok("memory", detail),
        false => MigrationCheck::stop(
            "memory",
            format!("{detail}, the cluster may use {}", limit >> 20),
            "raise its setting maxmemory",
        ),
    }];
    let databases: u32 = read_setting(target, "databases").await?.parse().unwrap_or_default();
    if let Some(last) = source.keyspace().into_keys().next_back().filter(|last| *last >= databases)
    {
        let detail =
            format!("the source uses database {last}, and the cluster has {databases} databases");
        checks.push(MigrationCheck::stop(
            "databases",
            detail,
            "move its keys to a database with a lower number, with SWAPDB",
        ));
    }
    Ok(checks)
}
