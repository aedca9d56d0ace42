//! The wire format: gRPC with one method. Arguments and replies are the JSON of the typed verbs in
//! `verbs/`. The envelope has the fields that proxies, logs and fencing read without knowing the
//! verb.
//!
//! Written by hand: a protobuf compiler for these few fields took longer to build than the rest of
//! this crate.

/// The name of the agent's gRPC service.
pub const SERVICE_NAME: &str = "mainstay.agent.v1.Agent";
/// The HTTP/2 path of the agent's only gRPC method, which carries every verb.
pub const PERFORM_PATH: &str = "/mainstay.agent.v1.Agent/Perform";

/// One message of a request stream. The first names the verb; later ones carry only `input`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CallRequest {
    /// The wire name of the verb (RPC request) to perform.
    #[prost(string, tag = "1")]
    pub verb: String,
    /// The verb's arguments, as JSON.
    #[prost(string, tag = "2")]
    pub arguments: String,
    /// The operation that this call belongs to; empty for calls outside an operation.
    #[prost(string, tag = "3")]
    pub operation: String,
    /// The operation's fencing token. An agent refuses to change a node for a lower one than it has
    /// already seen for that node.
    #[prost(int64, tag = "4")]
    pub generation: i64,
    /// Streamed input for the verb, in the requests that follow the first.
    #[prost(bytes, tag = "5")]
    pub input: Vec<u8>,
    /// The encoded leadership claim: the fencing token by which an agent refuses a replaced control
    /// plane. Older hosts neither send nor read it.
    #[prost(string, tag = "6")]
    pub claim: String,
}

/// One message of a response stream: any number of progress updates and chunks, then one reply or
/// one error.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CallEvent {
    /// The message's content: progress, output bytes, the reply or an error.
    #[prost(oneof = "CallEventKind", tags = "1, 2, 3, 4")]
    pub kind: Option<CallEventKind>,
}

/// The content of one message in a call's response stream.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum CallEventKind {
    /// A progress update of the running verb.
    #[prost(message, tag = "1")]
    Progress(ProgressEvent),
    /// A piece of the verb's streamed output.
    #[prost(bytes, tag = "2")]
    Chunk(Vec<u8>),
    /// The verb's reply, as JSON. It ends the call.
    #[prost(string, tag = "3")]
    Reply(String),
    /// The verb's error, as JSON. It ends the call.
    #[prost(string, tag = "4")]
    Error(String),
}

/// The progress of a running verb: the wire form of a `ProgressSample`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ProgressEvent {
    /// The bytes processed so far in the current phase.
    #[prost(uint64, tag = "1")]
    pub done: u64,
    /// The total bytes of the current phase; 0 if unknown.
    #[prost(uint64, tag = "2")]
    pub total: u64,
    /// The current activity, as text for users.
    #[prost(string, tag = "3")]
    pub sentence: String,
}
