import { useState } from 'react';
import { Card, Group, Stack, Text } from '@mantine/core';
import { newIdempotencyKey } from '~/api/client';
import type { Remedy } from '~/api/schema';
import { plainText, quotedIn } from '~/shared/lib/messages';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { CopyField } from '~/shared/ui/CopyField';
import { ActError } from '~/shared/ui/ErrorCard';
import { LinkButton } from '~/shared/ui/LinkButton';
import { Message, WithCommands } from '~/shared/ui/Message';
import { ActButton, RoleGate } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { usePerformRemedy } from '../queries';
import { buttonOf, losesData, nameToType, needsConfirmation } from '../remedies';
import classes from './Operations.module.css';

interface Props {
  project: string;
  cluster: string;
  remedies: readonly Remedy[];
}

const WITHDRAWN = 'The cluster has changed, and this step is no longer offered.';

/** Identifies a remedy across reloads of the list. A restore to a point in time differs from the restore of a backup. */
const keyOf = (r: Remedy) =>
  `${r.action} ${r.target} ${r.action === 'restore' && Boolean(r.until)}`;

/** The server's next steps for an unhealthy cluster, with the least loss first. They are alternatives, so they have no numbers. */
export function Remedies({ project, cluster, remedies }: Props) {
  const perform = usePerformRemedy(project, cluster);
  // The dialog keeps the remedy as it was shown, so that the server refuses a loss that has grown since.
  const [confirming, setConfirming] = useState<Remedy>();
  const isWithdrawn =
    confirming && !perform.isPending && !remedies.some((r) => keyOf(r) === keyOf(confirming));
  const run = (remedy: Remedy) =>
    perform.mutate(
      { remedy, key: newIdempotencyKey() },
      { onSuccess: () => setConfirming(undefined) },
    );
  const ask = (remedy?: Remedy) => {
    perform.reset();
    setConfirming(remedy);
  };
  const error = confirming ? undefined : perform.error;
  // An error is shown at the remedy that was pressed, because the end of the list may be out of view on a phone.
  const pressed = remedies.find(
    (r) => perform.variables && keyOf(r) === keyOf(perform.variables.remedy),
  );
  // Returns the button of a remedy, or `null` if the dashboard cannot perform it. Its command is shown then.
  const action = (r: Remedy) => {
    const button = buttonOf(r);
    if (r.action === 'remove_host') {
      return (
        <LinkButton size="compact-sm" to={`/p/${project}/hosts`}>
          View hosts
        </LinkButton>
      );
    }
    if (!button) return null;
    const needsDialog = needsConfirmation(r);
    return (
      <RoleGate
        needs={button.needs}
        otherwise={
          <Text size="sm" c="dimmed">
            Requires the {button.needs} role
          </Text>
        }
      >
        <ActButton
          size="compact-sm"
          variant="default"
          loading={perform.isPending}
          onClick={() => (needsDialog ? ask(r) : run(r))}
        >
          {needsDialog ? `${button.label}…` : button.label}
        </ActButton>
      </RoleGate>
    );
  };
  return (
    <>
      {remedies.length > 0 ? (
        <Card withBorder component="section" aria-label="Next steps">
          <Text fw={600}>Next steps</Text>
          {remedies.length > 1 ? (
            <Text size="sm" c="dimmed">
              Choose one. The safest comes first.
            </Text>
          ) : null}
          <ul className={classes.remedies}>
            {remedies.map((r) => (
              <li key={keyOf(r)}>
                <Stack gap={4}>
                  <Group justify="space-between" gap="xs">
                    <Text fw={500}>
                      <WithCommands
                        text={r.title}
                        actions={quotedIn(r.title, r.actions)}
                        cluster={cluster}
                      />
                    </Text>
                    {action(r)}
                  </Group>
                  {r.reason || losesData(r) ? (
                    <Text size="sm">
                      <Message
                        text={r.reason}
                        actions={quotedIn(r.reason, r.actions)}
                        cluster={cluster}
                      />{' '}
                      <Loss remedy={r} />
                    </Text>
                  ) : null}
                  {r.command && !action(r) ? (
                    <CopyField command value={r.command} what="command" />
                  ) : null}
                  {r === pressed ? <ActError error={error} /> : null}
                </Stack>
              </li>
            ))}
          </ul>
          {pressed ? null : <ActError error={error} />}
        </Card>
      ) : null}
      {confirming ? (
        <ConfirmDialog
          opened
          onClose={() => ask(undefined)}
          title={plainText(confirming.title, quotedIn(confirming.title, confirming.actions))}
          action={buttonOf(confirming)?.label ?? ''}
          typed={nameToType(confirming, cluster)}
          danger
          busy={perform.isPending}
          error={perform.error}
          blocked={isWithdrawn ? WITHDRAWN : undefined}
          onConfirm={() => run(confirming)}
        >
          <p style={{ margin: 0 }}>
            <Message
              text={confirming.reason}
              actions={quotedIn(confirming.reason, confirming.actions)}
              cluster={cluster}
            />{' '}
            {buttonOf(confirming)?.effect}
          </p>
          {isWithdrawn ? <Sentence tone="warn">{WITHDRAWN}</Sentence> : null}
          {losesData(confirming) ? (
            <Sentence tone={confirming.loss === 'none' ? 'idle' : 'warn'}>
              <Loss remedy={confirming} />
            </Sentence>
          ) : null}
        </ConfirmDialog>
      ) : null}
    </>
  );
}

/** Says which writes a remedy loses. */
function Loss({ remedy: r }: { remedy: Remedy }) {
  if (r.loss === 'none')
    return r.action === 'wait' || r.action === 'manual' ? null : 'This step loses no writes.';
  if (r.loss !== 'after' || !r.loses_after)
    return <strong>Writes may be lost; how many is unknown.</strong>;
  return (
    <strong>
      Writes after <Time at={r.loses_after} /> are lost.
    </strong>
  );
}
