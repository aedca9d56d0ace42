//! A real S3 server inside the test process, with signature checks, conditional writes and
//! multipart uploads. Scripted faults can be injected in front of it.

use super::{OWN_PASSWORD, RECOVERY_PASSWORD};
use axum::{
    Router,
    body::{Body, Bytes, to_bytes},
    extract::{Request, State},
    http::Response,
};
use mainstay_drivers::{engine::Chunking, storage::*};
use mainstay_model::{ClusterId, ProjectId, Secret, StorageId};
use s3s::{
    S3, S3Request, S3Response, S3Result,
    auth::SimpleAuth,
    dto,
    service::{S3Service, S3ServiceBuilder},
};
use s3s_fs::FileSystem;
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};
use tower::ServiceExt;

pub const ACCESS_KEY: &str = "AKIATEST";
pub const SECRET_KEY: &str = "a secret access key/of+the=test";
/// The name is short, and keys must be too: the server puts an upload's bucket and key into one
/// file name.
pub const BUCKET: &str = "bak";

pub struct S3Server {
    pub dir: tempfile::TempDir,
    pub address: SocketAddr,
    state: Arc<ServerState>,
    task: tokio::task::JoinHandle<()>,
}

struct ServerState {
    service: S3Service,
    script: Mutex<Arc<Script>>,
    requests: Mutex<Vec<RecordedRequest>>,
}

/// Chooses the fault to inject for a request.
pub type Script = dyn Fn(&RecordedRequest) -> Fault + Send + Sync;

#[derive(Debug, Clone)]
pub struct RecordedRequest {
    pub method: String,
    /// The path below the bucket, with the query.
    pub path_and_query: String,
    pub bytes: usize,
    /// Whether the request has a checksum header besides its signature.
    pub has_checksum: bool,
    pub token: Option<String>,
}

impl RecordedRequest {
    pub fn matches(&self, method: &str, part: &str) -> bool {
        self.method == method && self.path_and_query.contains(part)
    }
}

#[derive(Debug, Clone)]
pub enum Fault {
    None,
    /// Sends this status and body without running the request.
    Reply(u16, &'static str),
    Hang,
    /// Runs the request, and then sends this status and body.
    ReplaceReply(u16, &'static str),
    /// Runs the request, and resets the connection instead of replying.
    LoseReply,
    /// Changes one byte of the reply.
    WrongByte,
    /// Truncates the reply and its `Content-Length`, so that it looks complete.
    Shortened,
    /// Resets the connection halfway through a reply that has its full `Content-Length`.
    ResetHalfway,
    /// Resets the connection halfway through the request's body, without running the request.
    ResetUpload,
    /// Sends the reply in sixteen pieces, each after this pause.
    Drip(Duration),
    /// Sends half of the reply, and then nothing more.
    StallHalfway,
}

impl S3Server {
    pub async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join(BUCKET)).unwrap();
        let mut builder = S3ServiceBuilder::new(DiskBackend(FileSystem::new(dir.path()).unwrap()));
        builder.set_auth(SimpleAuth::from_single(ACCESS_KEY, SECRET_KEY));
        let state = ServerState {
            service: builder.build(),
            script: Mutex::new(Arc::new(|_| Fault::None)),
            requests: Mutex::default(),
        };
        let state = Arc::new(state);
        let router = Router::new().fallback(serve).with_state(state.clone());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let task = tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        S3Server { dir, address, state, task }
    }

    pub fn set_faults(&self, script: impl Fn(&RecordedRequest) -> Fault + Send + Sync + 'static) {
        *self.state.script.lock().unwrap() = Arc::new(script);
    }

    /// Returns the requests since the last call.
    pub fn take_requests(&self) -> Vec<RecordedRequest> {
        std::mem::take(&mut *self.state.requests.lock().unwrap())
    }

    pub fn spec(&self, prefix: &str) -> StorageSpec {
        StorageSpec {
            id: StorageId::new(),
            name: "cloud".into(),
            place: StorageLocation::S3(S3Location {
                endpoint: format!("http://{}", self.address),
                bucket: BUCKET.into(),
                prefix: prefix.into(),
                s3_region: None,
                path_style: PathStyle::Auto,
                access_key: ACCESS_KEY.into(),
                ca: None,
                as_of: None,
            }),
            secret: Some(Secret::new(SECRET_KEY)),
            limits: Default::default(),
            edition: 1,
            holds_backups: false,
        }
    }

    pub fn reference(&self, prefix: &str, chunking: Chunking) -> RepositoryRef {
        RepositoryRef {
            storage: self.spec(prefix),
            project: ProjectId::new(),
            cluster: ClusterId::new(),
            chunking,
            keys: RepositoryKeys {
                own: Secret::new(OWN_PASSWORD),
                recovery: vec![Secret::new(RECOVERY_PASSWORD)],
            },
        }
    }

    /// Returns the objects in the bucket, and the parts of unfinished uploads.
    pub fn stored_files(&self) -> Vec<String> {
        let mut paths = Vec::new();
        collect_files(self.dir.path(), &mut paths);
        let is_stored = |path: &PathBuf| {
            let name = path.file_name().unwrap().to_string_lossy();
            path.starts_with(self.dir.path().join(BUCKET)) || name.contains("upload")
        };
        paths.retain(is_stored);
        let mut names: Vec<String> = paths
            .iter()
            .map(|path| path.strip_prefix(self.dir.path()).unwrap().to_string_lossy().into_owned())
            .collect();
        names.sort();
        names
    }
}

/// Wraps the server's file system to ignore an empty delimiter, which restic sends.
struct DiskBackend(FileSystem);

macro_rules! passes_on {
    ($($name:ident: $input:ident -> $output:ident,)*) => {
        #[async_trait::async_trait]
        impl S3 for DiskBackend {
            async fn list_objects_v2(&self, mut r: S3Request<dto::ListObjectsV2Input>) -> S3Result<S3Response<dto::ListObjectsV2Output>> {
                r.input.delimiter = r.input.delimiter.filter(|d| !d.is_empty());
                self.0.list_objects_v2(r).await
            }
            $(async fn $name(&self, r: S3Request<dto::$input>) -> S3Result<S3Response<dto::$output>> { self.0.$name(r).await })*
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

impl Drop for S3Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn collect_files(dir: &Path, paths: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).unwrap().flatten() {
        if entry.file_type().unwrap().is_dir() {
            collect_files(&entry.path(), paths);
        } else {
            paths.push(entry.path());
        }
    }
}

async fn serve(State(state): State<Arc<ServerState>>, request: Request) -> Response<Body> {
    let (parts, body) = request.into_parts();
    let length = parts
        .headers
        .get("content-length")
        .and_then(|v| v.to_str().ok()?.parse().ok())
        .unwrap_or(0);
    let path_and_query = parts.uri.path_and_query().map_or("", |p| p.as_str());
    let path_and_query =
        path_and_query.strip_prefix(&format!("/{BUCKET}")).unwrap_or(path_and_query).to_owned();
    let has_checksum = parts
        .headers
        .keys()
        .any(|name| name == "content-md5" || name.as_str().starts_with("x-amz-checksum-"));
    let token =
        parts.headers.get("x-amz-security-token").map(|token| token.to_str().unwrap().to_owned());
    let recorded = RecordedRequest {
        method: parts.method.to_string(),
        path_and_query,
        bytes: length,
        has_checksum,
        token,
    };
    let script = state.script.lock().unwrap().clone();
    state.requests.lock().unwrap().push(recorded.clone());
    let fault = script(&recorded);
    if matches!(fault, Fault::ResetUpload) {
        let mut body = body.into_data_stream();
        let mut received = 0;
        while received < length / 2 {
            let Some(Ok(piece)) = futures::StreamExt::next(&mut body).await else { break };
            received += piece.len();
        }
        return reset_response(vec![], "100");
    }
    // Read the body first: a client that is refused halfway through its body sees a reset instead
    // of the reply.
    let body = to_bytes(body, usize::MAX).await.unwrap_or_default();
    let forward = || async {
        state
            .service
            .clone()
            .oneshot(Request::from_parts(parts, Body::from(body)))
            .await
            .unwrap()
            .map(Body::new)
    };
    match fault {
        Fault::None => forward().await,
        Fault::Reply(status, text) => {
            Response::builder().status(status).body(Body::from(text)).unwrap()
        }
        Fault::ReplaceReply(status, text) => {
            forward().await;
            Response::builder().status(status).body(Body::from(text)).unwrap()
        }
        Fault::Hang => std::future::pending().await,
        Fault::LoseReply => {
            forward().await;
            reset_response(vec![], "100")
        }
        Fault::ResetUpload => unreachable!("it was answered"),
        Fault::ResetHalfway => {
            let (parts, bytes) = read_body(forward().await).await;
            let half = bytes.slice(..bytes.len() / 2);
            let truncated = reset_response(vec![half], &bytes.len().to_string());
            Response::from_parts(parts, truncated.into_body())
        }
        Fault::Drip(pause) => {
            let (parts, bytes) = read_body(forward().await).await;
            let pieces: Vec<Bytes> =
                bytes.chunks(bytes.len().div_ceil(16).max(1)).map(Bytes::copy_from_slice).collect();
            let delayed =
                futures::StreamExt::then(futures::stream::iter(pieces), move |piece| async move {
                    tokio::time::sleep(pause).await;
                    Ok::<_, std::io::Error>(piece)
                });
            Response::from_parts(parts, Body::from_stream(delayed))
        }
        Fault::StallHalfway => {
            let (parts, bytes) = read_body(forward().await).await;
            let first = futures::stream::once(std::future::ready(Ok::<_, std::io::Error>(
                bytes.slice(..bytes.len() / 2),
            )));
            let stalled = futures::StreamExt::chain(first, futures::stream::pending());
            Response::from_parts(parts, Body::from_stream(stalled))
        }
        Fault::WrongByte => modify_body(forward().await, |bytes| bytes[0] ^= 1).await,
        Fault::Shortened => {
            modify_body(forward().await, |bytes| bytes.truncate(bytes.len() / 2)).await
        }
    }
}

/// Returns a response that announces `length` bytes, sends `pieces` and resets the connection.
fn reset_response(pieces: Vec<Bytes>, length: &str) -> Response<Body> {
    let reset = std::iter::once(Err::<Bytes, _>(std::io::Error::other("gone")));
    let stream = futures::stream::iter(pieces.into_iter().map(Ok).chain(reset));
    Response::builder().header("content-length", length).body(Body::from_stream(stream)).unwrap()
}

async fn read_body(response: Response<Body>) -> (axum::http::response::Parts, Bytes) {
    let (mut parts, body) = response.into_parts();
    let bytes = to_bytes(body, usize::MAX).await.unwrap();
    parts.headers.insert("content-length", bytes.len().into());
    (parts, bytes)
}

async fn modify_body(
    response: Response<Body>,
    change: impl FnOnce(&mut Vec<u8>),
) -> Response<Body> {
    let (mut parts, body) = response.into_parts();
    let mut bytes = to_bytes(body, usize::MAX).await.unwrap().to_vec();
    if !bytes.is_empty() {
        change(&mut bytes);
    }
    parts.headers.insert("content-length", bytes.len().into());
    Response::from_parts(parts, Body::from(bytes))
}
