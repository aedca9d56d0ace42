import { Button, Stack, Text } from '@mantine/core';
import type { MigrationPlan } from '~/api/schema';
import { DialogFooter } from '~/shared/ui/DialogFooter';
import { Message, WithCommands } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';
import { extent, impact, sorted, checkTone } from '../model';

interface Props {
  plan: MigrationPlan;
  isDump: boolean;
  error: unknown;
  busy: boolean;
  onBack: () => void;
  onAgain: () => void;
  onStart: () => void;
}

export function Validation({ plan, isDump, error, busy, onBack, onAgain, onStart }: Props) {
  return (
    <Stack gap="md">
      {sorted(plan.checks).map((check) => (
        <Sentence key={`${check.name} ${check.detail}`} tone={checkTone(check)}>
          <strong>{check.name.charAt(0).toUpperCase() + check.name.slice(1)}</strong>: <WithCommands text={check.detail} />
          {check.fix ? (
            <Text size="sm" c="dimmed">
              <Message text={check.fix} />
            </Text>
          ) : null}
        </Sentence>
      ))}
      {plan.possible ? (
        <Sentence tone={plan.method === 'live' ? 'good' : 'warn'} banner>
          {isDump ? `${plan.cluster} accepts no connections during the import. If the import fails, the cluster stays empty.` : `${extent(plan)} ${impact(plan)}`}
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
