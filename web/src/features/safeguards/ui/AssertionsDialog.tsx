import { useState } from 'react';
import { Button, Group, Stack } from '@mantine/core';
import { IconPlus } from '@tabler/icons-react';
import { isProblem } from '~/api/problem';
import type { Assertion, Assertions, Check } from '~/api/schema';
import { useTaggedDraft } from '~/shared/lib/draft';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { MOST, placed, same } from '../model';
import { useSetAssertions, useTryAssertions } from '../queries';
import { AssertionForm } from './AssertionForm';
import classes from './Safeguards.module.css';

interface Props {
  project: string;
  cluster: string;
  /** The saved checks with their ETag. */
  kept: Assertions & { tag?: string };
  /** Called if somebody else has changed the checks, so that the caller loads them again. */
  onStale: () => void;
  onClose: () => void;
}

/** Edits the checks that restore tests run. The list is saved as a whole, and can first be tested on the live data. */
export function AssertionsDialog({ project, cluster, kept, onStale, onClose }: Props) {
  // The index of the check whose form is open, or `new`.
  const [editing, setEditing] = useState<number | 'new' | undefined>(
    kept.assertions.length === 0 ? 'new' : undefined,
  );
  const set = useSetAssertions(project, cluster);
  const {
    draft: checks,
    setDraft: setChecks,
    tag,
  } = useTaggedDraft<readonly Assertion[]>('checks', kept.assertions, kept.tag, set.error);
  const liveTest = useTryAssertions(project, cluster);
  const change = (next: readonly Assertion[]) => {
    setChecks(next);
    setEditing(undefined);
    liveTest.reset();
    set.reset();
  };
  const blocked =
    editing !== undefined
      ? 'Finish or cancel the check that you are editing.'
      : same(checks, kept.assertions)
        ? 'No changes to apply.'
        : undefined;
  const save = () =>
    set.mutate(
      { assertions: [...checks], tag },
      { onSuccess: onClose, onError: (e) => isProblem(e, 412) && onStale() },
    );
  const storeAt = (at: number | undefined) => (a: Assertion) => change(placed(checks, at, a));
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Restore test checks of ${cluster}`}
      action="Save checks"
      size={720}
      busy={set.isPending}
      error={set.error}
      blocked={blocked}
      onConfirm={save}
    >
      <Stack gap="md">
        <p style={{ margin: 0 }}>
          Each restore test runs these queries on the restored data, as the cluster’s user. If a
          check fails, the backup is marked as failed. Each check is {kept.form}.
        </p>
        <ul className={classes.list} aria-label="Checks">
          {checks.map((a, n) =>
            editing === n ? (
              <li key={a.name}>
                <AssertionForm
                  assertion={a}
                  others={checks.filter((x) => x !== a).map((x) => x.name)}
                  onDone={storeAt(n)}
                  onCancel={() => setEditing(undefined)}
                />
              </li>
            ) : (
              <CheckRow
                key={a.name}
                assertion={a}
                outcome={liveTest.data?.checks[n]}
                locked={editing !== undefined}
                onEdit={() => setEditing(n)}
                onDelete={() => change(checks.toSpliced(n, 1))}
              />
            ),
          )}
          {editing === 'new' ? (
            <li>
              <AssertionForm
                others={checks.map((x) => x.name)}
                onDone={storeAt(undefined)}
                onCancel={() => setEditing(undefined)}
              />
            </li>
          ) : null}
        </ul>
        {editing === undefined ? (
          <Group gap="sm">
            <Button
              variant="default"
              leftSection={<IconPlus size={16} stroke={1.75} />}
              disabled={checks.length >= MOST}
              onClick={() => setEditing('new')}
            >
              Add check
            </Button>
            {checks.length > 0 ? (
              <ActButton
                variant="default"
                loading={liveTest.isPending}
                onClick={() => liveTest.mutate([...checks])}
              >
                Test on live data
              </ActButton>
            ) : null}
          </Group>
        ) : null}
        {liveTest.data ? (
          <div role="status">
            <Sentence tone={liveTest.data.ok ? 'good' : 'bad'}>
              {liveTest.data.ok
                ? 'All checks pass on live data.'
                : 'Not all checks pass on live data.'}
            </Sentence>
          </div>
        ) : (
          <ActError error={liveTest.error} />
        )}
      </Stack>
    </ConfirmDialog>
  );
}

/** The row of one check. `outcome` is its result on the live data, and `locked` disables its buttons while another check is edited. */
function CheckRow({
  assertion: a,
  outcome,
  locked,
  onEdit,
  onDelete,
}: {
  assertion: Assertion;
  outcome?: Check;
  locked: boolean;
  onEdit: () => void;
  onDelete: () => void;
}) {
  return (
    <li className={classes.assertion}>
      <div>
        <span className={classes.name}>{a.name}</span>{' '}
        <span className={classes.dim}>{a.expect}</span>
        <code className={classes.query}>{a.query}</code>
        {outcome ? <Sentence tone={outcome.ok ? 'good' : 'bad'}>{outcome.detail}</Sentence> : null}
      </div>
      <Group gap={4} align="flex-start" wrap="nowrap">
        <Button
          variant="default"
          size="compact-sm"
          disabled={locked}
          aria-label={`Edit ${a.name}`}
          onClick={onEdit}
        >
          Edit
        </Button>
        <Button
          variant="default"
          size="compact-sm"
          disabled={locked}
          aria-label={`Delete ${a.name}`}
          onClick={onDelete}
        >
          Delete
        </Button>
      </Group>
    </li>
  );
}
