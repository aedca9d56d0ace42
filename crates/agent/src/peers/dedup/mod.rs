//! Sends a source to the first host without the chunks that the repository already has (decision
//! 0047).
//!
//! The node's host offers the IDs of a batch of chunks, the first host answers which of them it
//! wants, and the batch follows.

pub mod receive;
pub mod send;
#[cfg(test)]
mod tests;
pub mod wire;
