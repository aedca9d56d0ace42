//! The stored history of node metrics: averages and maxima instead of single samples.

use crate::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The metrics of all nodes for one time interval.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MetricsBucket {
    /// The start of the interval, in seconds since 1970.
    pub at: i64,
    /// The length of the interval.
    pub seconds: i64,
    /// Nodes without any sample in the interval are omitted.
    pub nodes: BTreeMap<NodeId, MetricValues>,
}

/// One value for each metric, by its position in the list of metrics; `None` where nothing was
/// measured.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct MetricValues {
    pub average: Vec<Option<f64>>,
    pub maximum: Vec<Option<f64>>,
}
