//! The stored history of node metrics: averages and maxima instead of single samples.

use crate::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The metrics of all nodes for one time interval.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MetricsBucket {
    /// The start of the interval, in seconds since 1970.
    pub at: i64,
    /// The length of the interval, in seconds.
    pub seconds: i64,
    /// The averages and maxima of each node. Nodes without any sample in the interval are omitted.
    pub nodes: BTreeMap<NodeId, MetricValues>,
}

/// A node's average and maximum of each metric over one interval, in the order of the control
/// plane's `SERIES`. `None` where nothing was measured.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct MetricValues {
    /// The average of each metric, by its position in the list of metrics. `None` if it was not
    /// measured.
    pub average: Vec<Option<f64>>,
    /// The maximum of each metric, by its position in the list of metrics. `None` if it was not
    /// measured.
    pub maximum: Vec<Option<f64>>,
}
