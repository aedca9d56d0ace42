/** The kinds of alerts that say why a cluster does not serve, the worst first. All others are warnings. */
export const OUTAGES = [
  'primary_lost',
  'disk_full',
  'data_damaged',
  'writes_blocked',
  'limit_reached',
  'host_unreachable',
  'node_down',
];

/** The kinds of alerts for which the server has remedies. */
export const REPAIRABLE = ['primary_lost', 'node_down', 'operation_stuck', 'replication_lag'];
