//! A connection to one broker, usually logged in as Mainstay, and the handling of Kafka's error
//! codes.

use super::config::{ADMIN, CONTROLLER_PORT, INTERNAL_PORT, admin_password};
use bytes::{Bytes, BytesMut};
use kafka_protocol::{
    ResponseError,
    messages::*,
    protocol::{Decodable, Encodable, HeaderVersion, StrBytes},
};
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Exposure, Node},
    wait::Wait,
};
use mainstay_engine_support::netns;
use mainstay_model::{Error, ErrorCode, Sensitive};
use std::{collections::BTreeMap, net::IpAddr, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

/// How long to wait for one response, and how long to retry while a cluster is busy with an
/// election.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout that a request gives the broker, so that the broker responds before Mainstay gives
/// up.
pub(super) const TIMEOUT_MS: i32 = 30_000;
const MAX_RESPONSE_BYTES: u32 = 1 << 30;

/// A request with its API key, the version that Mainstay sends, and the type of its response.
pub(super) trait Request: Encodable + HeaderVersion + Sync {
    type Response: Decodable + HeaderVersion + Send;
    const KEY: ApiKey;
    const VERSION: i16;
}

/// Implements [`Request`] for each line of the form `API_KEY VERSION: REQUEST -> RESPONSE`.
macro_rules! requests {
    ($($key:ident $version:literal: $request:ident -> $response:ident,)*) => {$(
        impl Request for $request {
            type Response = $response;
            const KEY: ApiKey = ApiKey::$key;
            const VERSION: i16 = $version;
        }
    )*};
}

requests! {
    AddRaftVoter 0: AddRaftVoterRequest -> AddRaftVoterResponse,
    AlterPartitionReassignments 0: AlterPartitionReassignmentsRequest -> AlterPartitionReassignmentsResponse,
    AlterShareGroupOffsets 0: AlterShareGroupOffsetsRequest -> AlterShareGroupOffsetsResponse,
    AlterUserScramCredentials 0: AlterUserScramCredentialsRequest -> AlterUserScramCredentialsResponse,
    ApiVersions 0: ApiVersionsRequest -> ApiVersionsResponse,
    CreateAcls 3: CreateAclsRequest -> CreateAclsResponse,
    CreateTopics 7: CreateTopicsRequest -> CreateTopicsResponse,
    DeleteAcls 3: DeleteAclsRequest -> DeleteAclsResponse,
    DeleteGroups 2: DeleteGroupsRequest -> DeleteGroupsResponse,
    DeleteTopics 5: DeleteTopicsRequest -> DeleteTopicsResponse,
    DescribeAcls 3: DescribeAclsRequest -> DescribeAclsResponse,
    DescribeCluster 1: DescribeClusterRequest -> DescribeClusterResponse,
    DescribeConfigs 4: DescribeConfigsRequest -> DescribeConfigsResponse,
    DescribeLogDirs 2: DescribeLogDirsRequest -> DescribeLogDirsResponse,
    DescribeQuorum 2: DescribeQuorumRequest -> DescribeQuorumResponse,
    DescribeShareGroupOffsets 0: DescribeShareGroupOffsetsRequest -> DescribeShareGroupOffsetsResponse,
    DescribeTransactions 0: DescribeTransactionsRequest -> DescribeTransactionsResponse,
    DescribeUserScramCredentials 0: DescribeUserScramCredentialsRequest -> DescribeUserScramCredentialsResponse,
    ElectLeaders 2: ElectLeadersRequest -> ElectLeadersResponse,
    Fetch 13: FetchRequest -> FetchResponse,
    FindCoordinator 6: FindCoordinatorRequest -> FindCoordinatorResponse,
    IncrementalAlterConfigs 1: IncrementalAlterConfigsRequest -> IncrementalAlterConfigsResponse,
    ListConfigResources 1: ListConfigResourcesRequest -> ListConfigResourcesResponse,
    ListGroups 4: ListGroupsRequest -> ListGroupsResponse,
    ListOffsets 7: ListOffsetsRequest -> ListOffsetsResponse,
    ListTransactions 0: ListTransactionsRequest -> ListTransactionsResponse,
    Metadata 12: MetadataRequest -> MetadataResponse,
    OffsetCommit 8: OffsetCommitRequest -> OffsetCommitResponse,
    OffsetFetch 7: OffsetFetchRequest -> OffsetFetchResponse,
    ReadShareGroupState 0: ReadShareGroupStateRequest -> ReadShareGroupStateResponse,
    RemoveRaftVoter 0: RemoveRaftVoterRequest -> RemoveRaftVoterResponse,
    SaslAuthenticate 2: SaslAuthenticateRequest -> SaslAuthenticateResponse,
    SaslHandshake 1: SaslHandshakeRequest -> SaslHandshakeResponse,
    UnregisterBroker 0: UnregisterBrokerRequest -> UnregisterBrokerResponse,
    UpdateFeatures 2: UpdateFeaturesRequest -> UpdateFeaturesResponse,
}

/// A connection with or without TLS.
pub(super) trait Transport: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Transport for T {}

pub(super) struct Connection {
    stream: Box<dyn Transport>,
    name: String,
    /// The broker's highest version of each request, by API key. It is filled in only for a broker
    /// that may be older than Mainstay's own.
    pub max_versions: BTreeMap<i16, i16>,
}

impl Connection {
    /// Wraps a connection that has not logged in. Errors call the broker `name`.
    pub fn new(stream: impl Transport + 'static, name: String) -> Connection {
        Connection { stream: Box::new(stream), name, max_versions: BTreeMap::new() }
    }

    /// Connects to the node's own broker.
    pub async fn open_local(node: &Node) -> Result<Connection> {
        Connection::open(node, netns::address(node)).await
    }

    /// Connects to the cluster's broker at this address.
    pub async fn open(node: &Node, address: IpAddr) -> Result<Connection> {
        Connection::open_at(node, address, INTERNAL_PORT).await
    }

    /// Connects to the port of a broker or a controller, and logs in as Mainstay.
    pub async fn open_at(node: &Node, address: IpAddr, port: u16) -> Result<Connection> {
        let name = node
            .plan
            .peers
            .iter()
            .flatten()
            .find(|peer| peer.address == address)
            .map_or(&node.plan.name, |peer| &peer.name)
            .clone();
        let stream = match node.exposure {
            Exposure::Served => TcpStream::connect((address, port)).await,
            Exposure::Isolated => {
                let connect = move || Ok(std::net::TcpStream::connect((address, port)));
                let stream = netns::in_network_of(netns::process(node).await?, connect).await?;
                stream.and_then(|stream| {
                    stream.set_nonblocking(true).and_then(|()| TcpStream::from_std(stream))
                })
            }
        };
        let stream = stream.map_err(|_| {
            Error::unavailable(ErrorCode::NoServer, format!("{name} does not accept connections"))
        })?;
        let mut connection = Connection::new(stream, name);
        check_error_code(
            "logging in",
            connection
                .send(&SaslHandshakeRequest::default().with_mechanism(str_bytes("PLAIN")))
                .await?
                .error_code,
        )?;
        let login = SaslAuthenticateRequest::default()
            .with_auth_bytes(format!("\0{ADMIN}\0{}", admin_password(node)).into());
        let response = connection.send(&login).await?;
        check_error("logging in", response.error_code, response.error_message.as_deref())
            .map(|()| connection)
    }

    /// Sends the request in its usual version, or in the broker's highest if that is lower. The
    /// caller must check the error codes in the response.
    pub async fn send<R: Request>(&mut self, request: &R) -> Result<R::Response> {
        let key = R::KEY as i16;
        let version = self
            .max_versions
            .get(&key)
            .map_or(R::VERSION, |max_version| R::VERSION.min(*max_version));
        self.send_as(key, version, request).await
    }

    /// Sends the request with another API key or version than its usual one.
    pub async fn send_as<R: Request>(
        &mut self,
        key: i16,
        version: i16,
        request: &R,
    ) -> Result<R::Response> {
        let header =
            RequestHeader::default().with_request_api_key(key).with_request_api_version(version);
        // The first four bytes are the message's length, which is filled in after the encoding.
        let mut message = BytesMut::zeroed(4);
        header
            .with_client_id(Some(str_bytes(ADMIN)))
            .encode(&mut message, R::header_version(version))
            .map_err(Error::internal)?;
        request.encode(&mut message, version).map_err(Error::internal)?;
        let length = (message.len() as u32 - 4).to_be_bytes();
        message[..4].copy_from_slice(&length);
        let mut response = match timeout(RETRY_TIMEOUT, self.exchange(&message)).await {
            Ok(Ok(response)) => response,
            Ok(Err(_)) => {
                return Err(Error::unavailable(
                    ErrorCode::NoServer,
                    format!("{} closed the connection before it had answered", self.name),
                ));
            }
            Err(_) => {
                return Err(Error::unavailable(
                    ErrorCode::EngineSilent,
                    format!("{} did not answer within {RETRY_TIMEOUT:?}", self.name),
                ));
            }
        };
        let decoded = ResponseHeader::decode(&mut response, R::Response::header_version(version))
            .and_then(|_| R::Response::decode(&mut response, version));
        decoded.map_err(|e| {
            Error::failed(
                ErrorCode::EngineRefused,
                format!("the answer of {} is not readable: {e}", self.name),
            )
        })
    }

    async fn exchange(&mut self, message: &[u8]) -> std::io::Result<Bytes> {
        self.stream.write_all(message).await?;
        self.stream.flush().await?;
        let mut response = vec![0; self.stream.read_u32().await?.min(MAX_RESPONSE_BYTES) as usize];
        self.stream.read_exact(&mut response).await.map(|_| response.into())
    }
}

/// Whether the process of `peer` runs, even if it is only starting.
pub(super) async fn is_listening(node: &Node, peer: &ClusterPeer) -> bool {
    /// A tunnel accepts every connection, and resets it within this time if the other side refuses
    /// it.
    const TUNNEL_TIMEOUT: Duration = Duration::from_secs(5);
    let Ok(stream) = TcpStream::connect((peer.address, CONTROLLER_PORT)).await else {
        return false;
    };
    let mut connection = Connection::new(stream, peer.name.clone());
    if !node.plan.remote_nodes.contains_key(&peer.node) {
        return true;
    }
    // A peer on another host is reached through a tunnel. It runs if it answers or stays silent.
    let request = ApiVersionsRequest::default();
    let answer = timeout(TUNNEL_TIMEOUT, connection.send(&request)).await;
    !matches!(answer, Ok(Err(_)))
}

pub(super) fn str_bytes(text: &str) -> StrBytes {
    StrBytes::from_string(text.into())
}

/// Does the same as [`check_error`] for a response that has no error message.
pub(super) fn check_error_code(action: &str, code: i16) -> Result<()> {
    check_error(action, code, None)
}

/// Converts a response's error code to an error. The error is transient if Kafka's clients would
/// retry.
pub(super) fn check_error(action: &str, code: i16, message: Option<&str>) -> Result<()> {
    let Some(error) = ResponseError::try_from_code(code) else { return Ok(()) };
    let reason = message
        .filter(|message| !message.is_empty())
        .map_or_else(|| error.to_string(), |message| format!("{} ({error})", Sensitive(message)));
    let message = format!("Kafka refused while Mainstay was {action}: {reason}");
    Err(if error.is_retriable() {
        Error::unavailable(ErrorCode::EngineBusy, message)
    } else {
        Error::failed(ErrorCode::EngineRefused, message)
    })
}

/// Repeats an attempt for up to a minute while it fails with a transient error.
pub(super) async fn retry<T, F: Future<Output = Result<T>>>(attempt: impl Fn() -> F) -> Result<T> {
    let mut wait = Wait::new(RETRY_TIMEOUT, Duration::from_millis(200));
    loop {
        let error = match attempt().await {
            Err(e) if e.is_transient() => e,
            result => return result,
        };
        if !wait.tick().await {
            return Err(error);
        }
    }
}
