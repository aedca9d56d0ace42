export { isSizeUnreadable, NO_SIZE, sizeOf } from './model';
export { timeZone, useSetWindow } from './queries';
export { MaintenanceDialog } from './ui/MaintenanceDialog';
export { PlannedMaintenance } from './ui/PlannedMaintenance';
export { SizeFields } from './ui/SizeFields';
export { WindowFields } from './ui/WindowFields';
export { savedWindow, unsetWindow, windowBody, windowLength, type WindowChoice } from './window';
export { PlanSelect } from './ui/PlanSelect';
