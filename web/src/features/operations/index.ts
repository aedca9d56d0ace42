export { activeOperationsQuery, began, clusterOperationsQuery, hasBar, isMine, operationQuery, recentOperationsQuery, useChoose } from './queries';
export { barsOf, choices, endedQuietly, merged, title, tray } from './model';
export { doneText } from './done';
export { ObjectBar, type Banner } from './ui/ObjectBar';
export { OperationSteps } from './ui/OperationSteps';
