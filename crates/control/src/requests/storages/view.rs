//! Lists and shows storages.

use crate::{
    plan::storages::{location, read_budget::Reader},
    requests::{
        call::{Call, Reply},
        storages::{
            health,
            lookup::{self, storage_etag},
            reads,
        },
    },
    services::storages,
};
use mainstay_api_types as dto;
use mainstay_drivers::storage::StorageLocation;
use mainstay_model::Result;
use mainstay_store::storages::StorageRow;

pub async fn list_storages(call: Call) -> Result<dto::List<dto::Storage>> {
    let rows = storages::list(&call.app, &call.project.id).await?;
    let rows = health::with_uploads(&call.app, rows).await?;
    call.query.page(rows.iter().map(storage).collect(), |item: &dto::Storage| &item.id)
}

pub async fn show_storage(call: Call, id: String) -> Result<Reply> {
    let app = &call.app;
    let row = health::one_with_uploads(app, lookup::find(&call, &id).await?).await?;
    // Numbers of requests are shown only for S3.
    let requests = |count| (row.kind == "s3").then_some(count);
    let day = storages::traffic::last_day(app, &row.id).await?;
    let month = storages::traffic::last_month(app, &row.id).await?;
    let traffic = day.map(|(since, sum)| dto::StorageTraffic {
        since,
        sent_bytes: sum.sent,
        received_bytes: sum.received,
        write_requests: requests(sum.writes),
        read_requests: requests(sum.reads),
        delete_requests: requests(sum.deletes),
        month_sent_bytes: month.sent,
        month_received_bytes: month.received,
    });
    let reads = reads::report(app, &row).await?.as_ref().map(storage_reads);
    Reply::tagged(storage_etag(&row), dto::Storage { traffic, reads, ..storage(&row) })
}

pub fn storage(row: &StorageRow) -> dto::Storage {
    // A location written by a newer version may be unreadable.
    let location =
        location::location_of(row).map_or_else(|_| "unknown".into(), |p| format_location(&p));
    dto::Storage {
        covered_clusters: None,
        id: row.id.to_string(),
        name: row.name.to_string(),
        kind: row.kind.clone(),
        region: row.region.clone(),
        location,
        offsite: location::is_offsite(row),
        created_at: row.created_at,
        edition: row.edition,
        rekeyed: row.followed_by.is_some(),
        bandwidth: row.limits.bandwidth,
        parallel: row.limits.parallel,
        read_budget: row.limits.read_budget,
        last_check: row.last_check.clone(),
        as_of: location::as_of(row),
        traffic: None,
        reads: None,
    }
}

/// Location of the storage in the notation of restic and borg, without secrets.
fn format_location(place: &StorageLocation) -> String {
    match place {
        StorageLocation::Local { path } | StorageLocation::Reflink { path } => {
            path.display().to_string()
        }
        StorageLocation::S3(p) if p.prefix.is_empty() => format!("s3:{}/{}", p.endpoint, p.bucket),
        StorageLocation::S3(p) => format!("s3:{}/{}/{}", p.endpoint, p.bucket, p.prefix),
        StorageLocation::Sftp(p) => format!("sftp://{}@{}:{}/{}", p.user, p.host, p.port, p.path),
        StorageLocation::Borg(p) => p.repository.clone(),
    }
}

fn storage_reads(report: &reads::ReadReport) -> dto::StorageReads {
    let count =
        |reader| report.last_month.iter().filter(|read| read.reader == reader).count() as u64;
    let postponed = |reader| {
        let of_reader = report.postponed.iter().filter(|read| read.reader == reader);
        of_reader
            .map(|read| dto::PostponedRead {
                cluster: read.cluster_name.clone(),
                until: read.until,
            })
            .collect()
    };
    dto::StorageReads {
        expected_bytes: report.expected_bytes,
        used_bytes: report.last_month.iter().map(|read| read.bytes).sum(),
        scrubs: count(Reader::Scrub),
        restore_tests: count(Reader::RestoreTest),
        postponed_scrubs: postponed(Reader::Scrub),
        postponed_restore_tests: postponed(Reader::RestoreTest),
    }
}
