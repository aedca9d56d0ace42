import { useState } from 'react';
import { Checkbox, Select, TextInput } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import { isProblem } from '~/api/problem';
import type { BackupItem, ExtractRequest, Operation } from '~/api/schema';
import { clustersQuery } from '~/features/clusters';
import { useDraft } from '~/shared/lib/draft';
import { isSharded } from '~/shared/lib/nodes';
import { duration } from '~/shared/lib/time';
import { aboutRows } from '~/shared/ui/Browse';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { errorAt } from '~/shared/ui/FieldError';
import { ErrorMessage } from '~/shared/ui/Message';
import { PlanText } from '~/shared/ui/PlanText';
import { Sentence } from '~/shared/ui/Sentence';
import { Waiting } from '~/shared/ui/Skeletons';
import { extractPlanQuery, useExtract, type Browsed } from '../queries';

interface Props {
  project: string;
  backup: Browsed;
  item: BackupItem;
  database: string | undefined;
  onBegun: (operation: string) => void;
  onClose: () => void;
}

/** Puts one table of a backup, or some keys, into a running cluster. Nothing else there changes. */
export function CopyTable({ project, backup, item, database, onBegun, onClose }: Props) {
  const { data: clusters } = useQuery(clustersQuery(project));
  const sameEngine = (clusters?.items ?? []).filter((c) => c.engine === backup.engine);
  const sharded = sameEngine.filter(isSharded).map((c) => c.name);
  const [chosen, setChosen] = useDraft(`table-${item.name}-to`, backup.cluster);
  // A sharded cluster cannot be the target. If the backup's own cluster is sharded, the user has to choose another one.
  const to = sharded.includes(chosen) ? '' : chosen;
  const [rename, setRename] = useDraft(`table-${item.name}-rename`, '');
  // The keys of a backup are listed as one item, whose name is the pattern for all of them.
  const isKeys = item.name === '*' && !item.exportable;
  const [pattern, setPattern] = useDraft(`table-${item.name}-pattern`, item.name);
  const [replace, setReplace] = useState(false);
  const [key] = useState(newIdempotencyKey);
  const act = useExtract(project);
  const part = isKeys
    ? { name: pattern, missing_keys: !replace }
    : { name: item.name, ...(rename ? { rename } : {}) };
  const body: ExtractRequest = {
    ...backup.when,
    ...part,
    to,
    replace,
    ...(database ? { database } : {}),
  };
  const { data: plan, error } = useQuery(extractPlanQuery(project, body, to !== ''));
  const names = sameEngine.filter((c) => !isSharded(c)).map((c) => c.name);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Copy ${isKeys ? 'keys' : item.name} to a cluster`}
      action="Copy"
      typed={replace ? to : undefined}
      danger={replace}
      busy={act.isPending}
      error={act.error}
      blocked={error ? error.message : plan ? undefined : 'Checking what will change…'}
      focus={replace ? 'cancel' : 'action'}
      onConfirm={() =>
        act.mutate(
          { key, body: replace ? { ...body, confirm: to } : body },
          { onSuccess: (begun) => onBegun((begun as Operation).id) },
        )
      }
    >
      <Select
        label="Cluster"
        description={
          sharded.length > 0 ? 'Keys can be copied only to a cluster without shards.' : undefined
        }
        placeholder="Choose a cluster"
        data={names}
        value={to || null}
        onChange={(next) => setChosen(next ?? '')}
        allowDeselect={false}
      />
      {isKeys ? (
        <TextInput
          label="Keys"
          description="A pattern, such as session:*"
          value={pattern}
          error={errorAt(act.error ?? error, 'name')}
          onChange={(event) => setPattern(event.currentTarget.value)}
          autoComplete="off"
          spellCheck={false}
        />
      ) : (
        <TextInput
          label="Name of the copy"
          placeholder="Same as in the backup"
          value={rename}
          error={errorAt(act.error ?? error, 'rename')}
          onChange={(event) => setRename(event.currentTarget.value)}
          autoComplete="off"
          spellCheck={false}
        />
      )}
      <Checkbox
        label={
          isKeys
            ? 'Replace existing keys; their values are lost'
            : 'Replace an existing table; its data is lost'
        }
        checked={replace}
        onChange={(event) => setReplace(event.currentTarget.checked)}
      />
      {plan?.numbers?.rows ? (
        <p style={{ margin: 0 }}>The table has {aboutRows(plan.numbers.rows)} in this backup.</p>
      ) : null}
      {plan?.numbers?.seconds ? (
        <p style={{ margin: 0 }}>The last restore test took {duration(plan.numbers.seconds)}.</p>
      ) : null}
      {plan ? (
        <PlanText plan={plan} />
      ) : error ? (
        <PlanError error={error} />
      ) : to ? (
        <Waiting />
      ) : null}
    </ConfirmDialog>
  );
}

/** Shows why the dry run failed. An existing table is shown as a hint, not as an error: the user can rename the copy or replace it. */
function PlanError({ error }: { error: unknown }) {
  if (!isProblem(error) || error.code !== 'table_exists') return <ActError error={error} />;
  return (
    <div role="status">
      <Sentence tone="idle">
        <ErrorMessage error={error} />
      </Sentence>
    </div>
  );
}
