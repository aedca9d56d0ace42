//! An S3 server in the test's process that counts requests and can have outages. Its objects are
//! plain files.

use crate::year::files;
use axum::{
    Router,
    body::{Body, to_bytes},
    extract::{Request, State},
    http::Response,
    serve::ListenerExt,
};
use mainstay_drivers::storage::StorageLocation;
use s3s::{
    S3, S3Request, S3Response, S3Result,
    auth::SimpleAuth,
    dto,
    service::{S3Service, S3ServiceBuilder},
};
use s3s_fs::FileSystem;
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU16, AtomicU64, Ordering},
    },
};
use tower::ServiceExt;

pub const SECRET: &str = "secret";
const ACCESS: &str = "AKIATEST";
const BUCKET: &str = "bak";
const PAGE: usize = 1000;

pub struct Server {
    pub place: StorageLocation,
    pub bucket: PathBuf,
    /// The status with which it answers all requests; 0 if it works.
    pub failure: AtomicU16,
    requests: AtomicU64,
    service: S3Service,
}

impl Server {
    pub async fn start(dir: &Path) -> Arc<Server> {
        let bucket = dir.join(BUCKET);
        std::fs::create_dir_all(&bucket).unwrap();
        let mut builder = S3ServiceBuilder::new(Disk {
            all: FileSystem::new(dir).unwrap(),
            bucket: bucket.clone(),
        });
        builder.set_auth(SimpleAuth::from_single(ACCESS, SECRET));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let place =
            serde_json::json!({ "endpoint": endpoint, "bucket": BUCKET, "access_key": ACCESS });
        let place = StorageLocation::S3(serde_json::from_value(place).unwrap());
        let server = Arc::new(Server {
            place,
            bucket,
            failure: 0.into(),
            requests: 0.into(),
            service: builder.build(),
        });
        let router = Router::new().fallback(serve).with_state(server.clone());
        let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
        tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        server
    }

    /// The library keeps a file of checksums for each object that ever was, and gets slower with
    /// their number.
    pub fn tidy(&self) {
        for entry in std::fs::read_dir(self.bucket.parent().unwrap()).unwrap().flatten() {
            if entry.file_name().to_string_lossy().starts_with(".bucket-") {
                std::fs::remove_file(entry.path()).unwrap();
            }
        }
    }

    /// Without those during outages.
    pub fn requests(&self) -> u64 {
        self.requests.load(Ordering::SeqCst)
    }
}

async fn serve(State(server): State<Arc<Server>>, request: Request) -> Response<Body> {
    let (parts, body) = request.into_parts();
    let body = to_bytes(body, usize::MAX).await.unwrap_or_default();
    if let status @ 1.. = server.failure.load(Ordering::SeqCst) {
        return Response::builder().status(status).body(Body::empty()).unwrap();
    }
    server.requests.fetch_add(1, Ordering::SeqCst);
    tracing::trace!("{} {}", parts.method, parts.uri);
    server
        .service
        .clone()
        .oneshot(Request::from_parts(parts, Body::from(body)))
        .await
        .unwrap()
        .map(Body::new)
}

struct Disk {
    all: FileSystem,
    bucket: PathBuf,
}

impl Disk {
    /// The library goes through the whole bucket for each list, which would take most of the test's
    /// time.
    fn list(&self, input: &dto::ListObjectsV2Input) -> dto::ListObjectsV2Output {
        let prefix = input.prefix.as_deref().unwrap_or_default();
        let after = input
            .continuation_token
            .as_deref()
            .or(input.start_after.as_deref())
            .unwrap_or_default();
        let mut objects = vec![];
        let mut folders = BTreeSet::new();
        for (path, size) in
            files::sizes(&self.bucket.join(prefix.rsplit_once('/').map_or("", |(dir, _)| dir)))
        {
            let key = path.strip_prefix(&self.bucket).unwrap().to_str().unwrap();
            let Some(rest) = key.strip_prefix(prefix).filter(|_| key > after) else { continue };
            if let Some((folder, _)) = rest.split_once('/').filter(|_| input.delimiter.is_some()) {
                folders.insert(format!("{prefix}{folder}/"));
            } else if let Ok(modified) = path.metadata().and_then(|meta| meta.modified()) {
                let key = Some(key.into());
                let size = Some(size as i64);
                let last_modified = Some(modified.into());
                objects.push(dto::Object { key, size, last_modified, ..Default::default() });
            }
        }
        let next = objects.get(PAGE).and_then(|_| objects[PAGE - 1].key.clone());
        objects.truncate(PAGE);
        dto::ListObjectsV2Output {
            is_truncated: Some(next.is_some()),
            next_continuation_token: next,
            key_count: Some((objects.len() + folders.len()) as i32),
            contents: Some(objects),
            common_prefixes: Some(
                folders
                    .into_iter()
                    .map(|folder| dto::CommonPrefix { prefix: Some(folder) })
                    .collect(),
            ),
            ..Default::default()
        }
    }
}

macro_rules! passes_on {
    ($($name:ident: $input:ident -> $output:ident,)*) => {
        #[async_trait::async_trait]
        impl S3 for Disk {
            async fn list_objects_v2(&self, r: S3Request<dto::ListObjectsV2Input>) -> S3Result<S3Response<dto::ListObjectsV2Output>> {
                Ok(S3Response::new(self.list(&r.input)))
            }
            $(async fn $name(&self, r: S3Request<dto::$input>) -> S3Result<S3Response<dto::$output>> { self.all.$name(r).await })*
        }
    };
}

passes_on! {
    get_bucket_location: GetBucketLocationInput -> GetBucketLocationOutput,
    head_bucket: HeadBucketInput -> HeadBucketOutput,
    get_object: GetObjectInput -> GetObjectOutput,
    head_object: HeadObjectInput -> HeadObjectOutput,
    put_object: PutObjectInput -> PutObjectOutput,
    delete_object: DeleteObjectInput -> DeleteObjectOutput,
    delete_objects: DeleteObjectsInput -> DeleteObjectsOutput,
    create_multipart_upload: CreateMultipartUploadInput -> CreateMultipartUploadOutput,
    upload_part: UploadPartInput -> UploadPartOutput,
    list_parts: ListPartsInput -> ListPartsOutput,
    complete_multipart_upload: CompleteMultipartUploadInput -> CompleteMultipartUploadOutput,
    abort_multipart_upload: AbortMultipartUploadInput -> AbortMultipartUploadOutput,
}
