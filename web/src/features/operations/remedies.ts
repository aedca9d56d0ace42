import type { Remedy, RemedyAction, Role } from '~/api/schema';

interface Button {
  label: string;
  needs: Role;
  /** What the confirmation explains. */
  effect?: string;
}

export const INTERRUPT_EFFECT =
  'The current step is stopped, and nothing is undone. The operation then waits until you retry, skip or abandon it.';

/** The actions that `POST /clusters/{id}/repair` performs. */
const BUTTONS: Partial<Record<RemedyAction, Button>> = {
  start: { label: 'Start', needs: 'operator' },
  restart_node: { label: 'Restart', needs: 'operator' },
  retry: { label: 'Retry', needs: 'operator' },
  cancel: { label: 'Cancel and undo', needs: 'operator' },
  force_cancel: { label: 'Interrupt', needs: 'admin', effect: INTERRUPT_EFFECT },
  abandon: {
    label: 'Abandon',
    needs: 'admin',
    effect: 'Completed steps are not undone, and later steps are not run.',
  },
  promote: {
    label: 'Promote',
    needs: 'admin',
    effect: 'If the host of the primary does not answer, make sure that this machine is off.',
  },
  resync: { label: 'Resync', needs: 'admin' },
  rewind: { label: 'Rewind', needs: 'admin' },
  remove_node: {
    label: 'Remove',
    needs: 'admin',
    effect: 'The node is removed from the cluster, and its data is deleted.',
  },
  restore: { label: 'Restore', needs: 'admin', effect: 'The data of the cluster is replaced.' },
  undo_restore: {
    label: 'Undo restore',
    needs: 'admin',
    effect: 'The data of the cluster is replaced.',
  },
  start_empty: {
    label: 'Start empty',
    needs: 'admin',
    effect: 'The cluster starts without any of its data.',
  },
};

export const buttonOf = (r: Remedy): Button | undefined => BUTTONS[r.action];

export const losesData = (r: Remedy) => r.loss !== 'none' || r.action === 'remove_node';

export const needsConfirmation = (r: Remedy) => losesData(r) || buttonOf(r)?.effect !== undefined;

/** The name to type before data is lost: of the node, or else of the cluster. */
export function nameToType(r: Remedy, cluster: string): string | undefined {
  if (!losesData(r)) return undefined;
  return ['promote', 'resync', 'rewind', 'remove_node'].includes(r.action) && r.target
    ? r.target
    : cluster;
}

/** The bar of a running operation already says that there is nothing to do but to wait for it. */
export const onlyWaitsForOperation = (all: readonly Remedy[]) =>
  all.every((r) => r.action === 'wait' && r.target?.startsWith('op_'));
