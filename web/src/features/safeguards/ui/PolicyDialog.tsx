import { Checkbox, NumberInput, Radio, Stack } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { isProblem } from '~/api/problem';
import type { BackupPolicy } from '~/api/schema';
import { useDefaults } from '~/features/defaults';
import { useTaggedDraft } from '~/shared/lib/draft';
import { useSettled } from '~/shared/lib/settled';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { errorAt } from '~/shared/ui/FieldError';
import { PlanText } from '~/shared/ui/PlanText';
import { Sentence } from '~/shared/ui/Sentence';
import { Waiting } from '~/shared/ui/Skeletons';
import { policyBody, policyDraft, policyFaults, type PolicyDraft } from '../model';
import { policyPlanQuery, useSetPolicy } from '../queries';

interface Props {
  project: string;
  cluster: string;
  /** The node that backups are read from cannot be chosen. */
  fixedSource: boolean;
  policy: BackupPolicy;
  tag?: string;
  /** Called if somebody else has changed the rules, so that the caller loads them again. */
  onStale: () => void;
  onClose: () => void;
}

/**
 * Edits the backup rules of a cluster. If the change deletes backups, the dialog lists them, and the user confirms by typing the cluster's
 * name.
 */
export function PolicyDialog({
  project,
  cluster,
  fixedSource,
  policy,
  tag: currentTag,
  onStale,
  onClose,
}: Props) {
  const defaults = useDefaults();
  const set = useSetPolicy(project, cluster);
  const { draft, setDraft, tag } = useTaggedDraft(
    'policy',
    policyDraft(policy),
    currentTag,
    set.error,
  );
  const change = (part: Partial<PolicyDraft>) => {
    setDraft((before) => ({ ...before, ...part }));
    set.reset();
  };
  const fieldErrors = policyFaults(draft);
  const ready = Object.keys(fieldErrors).length === 0;
  const body = policyBody(draft);
  const { settled, current } = useSettled(body);
  const {
    data: plan,
    error,
    isFetching,
  } = useQuery(policyPlanQuery(project, cluster, settled, ready && current));
  // The first line of the plan gives the counts. Each further line names a backup or a copy that would be deleted.
  const deletesBackups = (plan?.summary.length ?? 0) > 1;
  const blocked = !ready
    ? 'Correct the marked field.'
    : error
      ? error.message
      : plan && current
        ? undefined
        : 'Checking what will change…';
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Backup rules for ${cluster}`}
      action="Save rules"
      typed={deletesBackups && current ? cluster : undefined}
      danger={deletesBackups}
      busy={set.isPending}
      error={set.error}
      blocked={blocked}
      onConfirm={() =>
        set.mutate(
          { body: deletesBackups ? { ...body, confirm: cluster } : body, tag },
          { onSuccess: onClose, onError: (e) => isProblem(e, 412) && onStale() },
        )
      }
    >
      <Stack gap="md">
        {fixedSource ? null : (
          <Radio.Group
            label="Take backups from"
            value={draft.from}
            onChange={(from) => change({ from: from as PolicyDraft['from'] })}
          >
            <Stack gap="xs" mt={4}>
              <Radio
                value="replica"
                label="A replica"
                description="Used if a replica is in sync. This has the least effect on writes."
              />
              <Radio
                value="primary"
                label="The primary"
                description="Always used before a restore, a promotion or a deletion."
              />
            </Stack>
          </Radio.Group>
        )}
        <NumberInput
          label="Good backups to always keep"
          min={1}
          max={1000}
          allowDecimal={false}
          value={draft.minKeep}
          onChange={(minKeep) => change({ minKeep })}
          error={fieldErrors.minKeep ?? errorAt(set.error ?? error, 'min_keep')}
          maw={360}
        />
        <NumberInput
          label="Manual backups to keep"
          description={`Leave empty to keep them ${defaults.backup_days} days. Backups with their own retention are not affected.`}
          min={1}
          allowDecimal={false}
          value={draft.keepLast}
          onChange={(keepLast) => change({ keepLast })}
          error={fieldErrors.keepLast ?? errorAt(set.error ?? error, 'manual_keep_last')}
          maw={360}
        />
        <Checkbox
          label="At most one manual backup an hour"
          checked={draft.limit}
          onChange={(e) => change({ limit: e.currentTarget.checked })}
        />
        {!ready ? null : plan && current ? (
          deletesBackups ? (
            <PlanText plan={plan} />
          ) : (
            <Sentence tone="good">No backups will be deleted.</Sentence>
          )
        ) : isFetching || !current ? (
          <Waiting />
        ) : (
          <ActError error={error} />
        )}
      </Stack>
    </ConfirmDialog>
  );
}
