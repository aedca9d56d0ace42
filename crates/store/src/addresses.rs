//! Allocates the host numbers of the installation's loopback blocks, and records their owners.
//!
//! A host number stands for one loopback address, not for a machine. Its owner is a node or an
//! endpoint of a cluster.

use crate::{error::error, query::Query};
use mainstay_model::{Error, ErrorCode, ErrorKind, Result};
use sqlx::{AnyConnection, Row};

/// The highest host number: there are 256 blocks of 254 addresses.
pub const MAX_HOST_NUMBER: i64 = 256 * 254;

/// Allocates the smallest free host number from `first_host_number` (at least 1) on to `owner`. An
/// owner that already has a number gets the same one again.
pub async fn take(conn: &mut AnyConnection, owner: &str, first_host_number: i64) -> Result<i64> {
    const FREE: &str = "SELECT min(n) FROM (SELECT CAST($1 AS BIGINT) AS n UNION ALL SELECT host_number + 1 FROM addresses WHERE host_number \
                        >= $1) AS next WHERE NOT EXISTS (SELECT 1 FROM addresses WHERE host_number = n)";
    let allocated = Query::new("SELECT host_number FROM addresses WHERE owner = $1").bind(owner);
    if let Some(number) = allocated.fetch_optional_number(conn).await? {
        return Ok(number);
    }
    let free: i64 = Query::new(FREE).bind(first_host_number.max(1)).fetch_number(conn).await?;
    if free > MAX_HOST_NUMBER {
        let message = format!(
            "all {MAX_HOST_NUMBER} addresses of this installation are in use; delete clusters or nodes that you no longer need"
        );
        return Err(Error::new(ErrorKind::NoSpace, ErrorCode::NoAddress, message));
    }
    let insert = Query::new("INSERT INTO addresses (owner, host_number) VALUES ($1, $2)")
        .bind(owner)
        .bind(free);
    insert.execute(conn).await?;
    Ok(free)
}

/// Assigns this number if it is free. Returns whether the owner has it now.
pub async fn take_if_free(conn: &mut AnyConnection, owner: &str, host_number: i64) -> Result<bool> {
    let all = all(conn).await?;
    if let Some((_, allocated)) = all.iter().find(|(o, _)| o == owner) {
        return Ok(*allocated == host_number);
    }
    if !(1..=MAX_HOST_NUMBER).contains(&host_number) || all.iter().any(|(_, n)| *n == host_number) {
        return Ok(false);
    }
    let insert = Query::new("INSERT INTO addresses (owner, host_number) VALUES ($1, $2)")
        .bind(owner)
        .bind(host_number);
    insert.execute(conn).await?;
    Ok(true)
}

/// Frees the owner's host number, if it has one.
pub async fn release(conn: &mut AnyConnection, owner: &str) -> Result<()> {
    Query::new("DELETE FROM addresses WHERE owner = $1").bind(owner).execute(conn).await
}

/// Returns every owner with its host number, ordered by number.
pub async fn all(conn: &mut AnyConnection) -> Result<Vec<(String, i64)>> {
    let rows = Query::new("SELECT owner, host_number FROM addresses ORDER BY host_number")
        .fetch_all(conn)
        .await?;
    rows.iter().map(|r| Ok((r.try_get(0).map_err(error)?, r.try_get(1).map_err(error)?))).collect()
}
