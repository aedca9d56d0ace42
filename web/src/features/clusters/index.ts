export {
  addToStorages,
  clusterQuery,
  clustersQuery,
  deletePlanQuery,
  enginesQuery,
  plansQuery,
  offsiteStoragesQuery,
  schedulesQuery,
  storageNamesQuery,
  useBackUp,
  useCreateCluster,
  useDeleteCluster,
  usePatchCluster,
  useVerb,
  verbPlanQuery,
  type Planned,
} from './queries';
export { canShard, isAttached } from './catalogue';
export { modeTitle, needsAttention, recoverabilityOf, toneOf, type EngineTitle } from './model';
export { pageLabel } from './tabs';
export { CaCertificateLink } from './ui/CaCertificateLink';
export { DialogContext, useDialog, type Dialog } from './ui/dialogContext';
export { HostFailoverLine } from './ui/HostFailoverLine';
export { NoOffsiteWarning } from './ui/NoOffsiteWarning';
export { useEngine, useEngineTitle, useHasKeys } from './ui/useEngine';
