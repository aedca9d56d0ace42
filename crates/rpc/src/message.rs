//! The wire format: gRPC with one method. Arguments and replies are the JSON of the typed verbs in
//! `verbs/`. The envelope has the fields that proxies, logs and fencing read without knowing the
//! verb.
//!
//! Written by hand: a protobuf compiler for these few fields took longer to build than the rest of
//! this crate.

pub const SERVICE_NAME: &str = "mainstay.agent.v1.Agent";
pub const PERFORM_PATH: &str = "/mainstay.agent.v1.Agent/Perform";

#[derive(Clone, PartialEq, prost::Message)]
pub struct CallRequest {
    #[prost(string, tag = "1")]
    pub verb: String,
    #[prost(string, tag = "2")]
    pub arguments: String,
    /// The operation that this call belongs to; empty for calls outside an operation.
    #[prost(string, tag = "3")]
    pub operation: String,
    /// The fencing number: an agent refuses one lower than it has seen for the node.
    #[prost(int64, tag = "4")]
    pub generation: i64,
    /// Streamed input for the verb, in the requests that follow the first.
    #[prost(bytes, tag = "5")]
    pub input: Vec<u8>,
    /// The claim of the caller's control plane. Older hosts neither send nor read it.
    #[prost(string, tag = "6")]
    pub claim: String,
}

/// One message of a response stream: any number of progress updates and chunks, then one reply or
/// one error.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CallEvent {
    #[prost(oneof = "CallEventKind", tags = "1, 2, 3, 4")]
    pub kind: Option<CallEventKind>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum CallEventKind {
    #[prost(message, tag = "1")]
    Progress(ProgressEvent),
    #[prost(bytes, tag = "2")]
    Chunk(Vec<u8>),
    #[prost(string, tag = "3")]
    Reply(String),
    #[prost(string, tag = "4")]
    Error(String),
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ProgressEvent {
    #[prost(uint64, tag = "1")]
    pub done: u64,
    #[prost(uint64, tag = "2")]
    pub total: u64,
    #[prost(string, tag = "3")]
    pub sentence: String,
}
