export { NO_SIZE, sizeOf } from './model';
export { MaintenanceDialog } from './ui/MaintenanceDialog';
export { PlannedMaintenance } from './ui/PlannedMaintenance';
export { SizeFields } from './ui/SizeFields';
