//! The operations that only sharded clusters have.

pub mod convert;
pub mod promote;
pub mod reshard;
