import { Button, Stack, Text } from '@mantine/core';
import type { MigrationPlan } from '~/api/schema';
import { withFieldLabels } from '~/shared/lib/migrationFlags';
import { DialogFooter } from '~/shared/ui/DialogFooter';
import { Message, WithCommands } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';
import { extent, impact, sorted, checkTone } from '../model';

interface Props {
  plan: MigrationPlan;
  isDump: boolean;
  /** The further database that gets the data. */
  into?: string | null;
  /** A sentence for each choice that affects safety. */
  summary: readonly string[];
  error: unknown;
  busy: boolean;
  onBack: () => void;
  onAgain: () => void;
  onStart: () => void;
}

export function Validation({
  plan,
  isDump,
  into,
  summary,
  error,
  busy,
  onBack,
  onAgain,
  onStart,
}: Props) {
  const importEffect = into
    ? `The dump is loaded into the database ${into}. If the import fails, only that database is cleared.`
    : `${plan.cluster} accepts no connections during the import. If the import fails, the cluster stays empty.`;
  return (
    <Stack gap="md">
      {sorted(plan.checks).map((check) => (
        <Sentence key={`${check.name} ${check.detail}`} tone={checkTone(check)}>
          <strong>{check.name.charAt(0).toUpperCase() + check.name.slice(1)}</strong>:{' '}
          <WithCommands text={withFieldLabels(check.detail)} />
          {check.fix ? (
            <Text size="sm" c="dimmed">
              <Message text={withFieldLabels(check.fix)} />
            </Text>
          ) : null}
        </Sentence>
      ))}
      {summary.length > 0 ? <section aria-label="Summary">{summary.join(' ')}</section> : null}
      {plan.possible ? (
        <Sentence tone={plan.method === 'live' ? 'good' : 'warn'} banner>
          {isDump ? importEffect : `${extent(plan)} ${impact(plan)}`}
        </Sentence>
      ) : null}
      <DialogFooter error={error}>
        <Button variant="default" onClick={onBack} disabled={busy}>
          Back
        </Button>
        <Button variant="default" onClick={onAgain} disabled={busy}>
          Check again
        </Button>
        <Button onClick={onStart} disabled={!plan.possible} loading={busy}>
          {isDump ? 'Start import' : 'Start migration'}
        </Button>
      </DialogFooter>
    </Stack>
  );
}
