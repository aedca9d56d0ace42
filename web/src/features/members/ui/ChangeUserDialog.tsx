import { Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { User } from '~/api/schema';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { PlanText } from '~/shared/ui/PlanText';
import { Waiting } from '~/shared/ui/Skeletons';
import { useChangeUser, userChangePlanQuery, type UserChange } from '../queries';

export interface UserAction {
  /** The text of the menu item and of the confirming button. */
  label: string;
  change: UserChange;
  /** What the server's plan does not say. */
  note: string;
  danger: boolean;
}

const DISABLE: UserAction = {
  label: 'Disable user',
  change: { disabled: true },
  note: 'A disabled user cannot sign in. You can enable the user again.',
  danger: true,
};
const ENABLE: UserAction = {
  label: 'Enable user',
  change: { disabled: false },
  note: 'The user can sign in again, with the same roles. Revoked tokens and links stay revoked.',
  danger: false,
};
const PROMOTE: UserAction = {
  label: 'Make administrator',
  change: { administrator: true },
  note: 'Administrators also manage users, hosts and the recovery kit.',
  danger: false,
};
const DEMOTE: UserAction = {
  label: 'Remove administrator rights',
  change: { administrator: false },
  note: 'The user keeps the roles in projects of which they are a member.',
  danger: true,
};
const DELETE: UserAction = {
  label: 'Delete user',
  change: 'delete',
  note: 'This cannot be undone. The user’s past actions stay in the audit log.',
  danger: true,
};

export const actionsFor = (user: User): UserAction[] => [
  user.administrator ? DEMOTE : PROMOTE,
  user.disabled_at ? ENABLE : DISABLE,
  DELETE,
];

interface Props {
  user: User;
  action: UserAction;
  onClose: () => void;
}

/** Confirms a change of a user, after showing the server's plan of what ends with it. */
export function ChangeUserDialog({ user, action, onClose }: Props) {
  const plan = useQuery(userChangePlanQuery(user, action.change));
  const change = useChangeUser(user, action.change);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`${action.label}: ${user.name}`}
      action={action.label}
      danger={action.danger}
      typed={action.change === 'delete' ? user.name : undefined}
      busy={change.isPending}
      error={change.error}
      blocked={plan.data ? undefined : (plan.error?.message ?? 'Checking what will change…')}
      onConfirm={() => change.mutate(undefined, { onSuccess: onClose })}
    >
      {plan.isPending ? <Waiting /> : null}
      {plan.data ? <PlanText plan={plan.data} /> : <ActError error={plan.error} />}
      <Text>{action.note}</Text>
    </ConfirmDialog>
  );
}
