export {
  activeOperationsQuery,
  trackOperation,
  clusterOperationsQuery,
  clusterRemediesQuery,
  hasBar,
  useMyOperations,
  operationQuery,
  recentOperationsQuery,
  useChoose,
} from './queries';
export { barsOf, choices, endedQuietly, merged, title, tray } from './model';
export { doneText } from './done';
export { onlyWaitsForOperation } from './remedies';
export { ObjectBar, type Banner } from './ui/ObjectBar';
export { OperationSteps } from './ui/OperationSteps';
export { Remedies } from './ui/Remedies';
