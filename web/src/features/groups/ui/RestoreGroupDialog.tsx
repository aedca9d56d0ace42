import { useState } from 'react';
import { Radio, Stack, TextInput } from '@mantine/core';
import { useDebouncedValue } from '@mantine/hooks';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import type { Group, GroupBackup, RestoreGroup } from '~/api/schema';
import { clustersQuery } from '~/features/clusters';
import { useDraft } from '~/shared/lib/draft';
import { useMay } from '~/shared/lib/role';
import { isSent } from '~/shared/lib/sent';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { errorAt } from '~/shared/ui/FieldError';
import { PlanText } from '~/shared/ui/PlanText';
import { Sentence } from '~/shared/ui/Sentence';
import { Waiting } from '~/shared/ui/Skeletons';
import { Time } from '~/shared/ui/Time';
import { membersChange, suffixFault } from '../model';
import { groupRestorePlanQuery, useRestoreGroup } from '../queries';

/**
 * Restores all members from a group backup, into new clusters or in place. New clusters are the default, because they overwrite nothing.
 */
export function RestoreGroupDialog({
  project,
  group,
  backup,
  onClose,
}: {
  project: string;
  group: Group;
  backup: GroupBackup;
  onClose: () => void;
}) {
  const admin = useMay('admin');
  const { data: clusters } = useQuery(clustersQuery(project));
  const [where, setWhere] = useState<'new' | 'members'>('new');
  const [suffix, setSuffix] = useDraft(`restore-${backup.id}`, 'restored');
  // The backup's members count, as the group may have changed since.
  const members = backup.parts.map((part) => part.cluster);
  const hadOthers = membersChange(members, group.members) !== undefined;
  const act = useRestoreGroup(project, backup.id);
  const fault =
    where === 'new' && !isSent(act)
      ? suffixFault(suffix, members, clusters?.items.map((c) => c.name) ?? [])
      : undefined;
  const request =
    where === 'members' ? { in_place: true } : fault ? undefined : { new_suffix: `-${suffix}` };
  const [settledRequest] = useDebouncedValue(request, 300);
  const plan = useQuery({
    ...groupRestorePlanQuery(project, backup.id, settledRequest as RestoreGroup | undefined),
    ...(isSent(act) && { enabled: false }),
  });
  const [key] = useState(newIdempotencyKey);
  const isPlanCurrent = JSON.stringify(request) === JSON.stringify(settledRequest);
  const blocked =
    fault ??
    (plan.error
      ? plan.error.message
      : plan.data && isPlanCurrent
        ? undefined
        : 'Checking what will change…');
  const send = () =>
    act.mutate(
      {
        key,
        body: {
          ...request,
          ...(where === 'members' ? { confirm: group.name } : {}),
        } as RestoreGroup,
      },
      { onSuccess: onClose },
    );
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Restore ${group.name}`}
      action={where === 'new' ? 'Restore to new clusters' : 'Restore this group'}
      typed={where === 'members' ? group.name : undefined}
      danger={where === 'members'}
      size={640}
      busy={act.isPending}
      error={act.error}
      blocked={blocked}
      onConfirm={send}
    >
      <p style={{ margin: 0 }}>
        All members get the data as of <Time at={backup.created_at} />, so that their data is
        consistent.
      </p>
      {hadOthers ? (
        <Sentence tone="warn">
          The group had other members at that time. Only {members.join(', ')} will be restored.
        </Sentence>
      ) : null}
      <Radio.Group
        value={where}
        onChange={(next) => setWhere(next as typeof where)}
        aria-label="Where to restore"
      >
        <Stack gap="sm">
          <Radio
            value="new"
            label="New clusters"
            description="The existing clusters and their data are not changed."
          />
          {where === 'new' ? (
            <TextInput
              label="Name suffix"
              description={members.map((m) => `${m}-${suffix}`).join(', ')}
              value={suffix}
              onChange={(e) => setSuffix(e.currentTarget.value)}
              error={fault ?? errorAt(act.error ?? plan.error, 'new_suffix', 'name')}
              ml={28}
              autoComplete="off"
              spellCheck={false}
            />
          ) : null}
          {admin ? (
            <Radio
              value="members"
              label="Existing member clusters"
              description={`This replaces the data of ${members.join(', ')}. Safety backups are made first, and the current data is kept for a few days.`}
            />
          ) : null}
        </Stack>
      </Radio.Group>
      {plan.isFetching && !plan.data ? (
        <Waiting />
      ) : plan.data && isPlanCurrent ? (
        <PlanText plan={plan.data} />
      ) : (
        <ActError error={plan.error} />
      )}
    </ConfirmDialog>
  );
}
