//! The operations that only sharded clusters have.

pub mod convert;
pub mod promote;
pub mod reshard;

use mainstay_operations::Operation;

/// The operations that move slots. They promote no node.
pub(crate) const SLOT_MOVING_OPERATIONS: [&str; 2] =
    [reshard::Reshard::KIND, convert::ConvertToShards::KIND];
