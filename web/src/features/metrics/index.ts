export { nodeMetricsQuery } from './queries';
export type { NodeUsage, Resource } from './usage';
export { UsageCard, UsageText } from './ui/UsageCard';
export { useUsage } from './ui/useUsage';
