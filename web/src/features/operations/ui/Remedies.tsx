import { useState } from 'react';
import { Card, Group, Stack, Text } from '@mantine/core';
import { newKey } from '~/api/client';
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

const keyOf = (r: Remedy) => `${r.action} ${r.target} ${r.action === 'restore' && Boolean(r.until)}`;

/** The server's next steps for an unhealthy cluster, with the least loss first. */
export function Remedies({ project, cluster, remedies }: Props) {
  const perform = usePerformRemedy(project, cluster);
  // The dialog keeps the remedy as it was shown, so that the server refuses a loss that has grown since.
  const [asked, setAsked] = useState<Remedy>();
  const run = (remedy: Remedy) => perform.mutate({ remedy, key: newKey() }, { onSuccess: () => setAsked(undefined) });
  const ask = (remedy?: Remedy) => {
    perform.reset();
    setAsked(remedy);
  };
  const error = asked ? undefined : perform.error;
  // On a phone the end of the list is out of view, so an error stands at the remedy that was pressed.
  const refused = remedies.find((r) => perform.variables && keyOf(r) === keyOf(perform.variables.remedy));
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
    const asks = needsConfirmation(r);
    return (
      <RoleGate needs={button.needs} otherwise={<Text size="sm" c="dimmed">Requires the {button.needs} role</Text>}>
        <ActButton size="compact-sm" variant="default" loading={perform.isPending} onClick={() => (asks ? ask(r) : run(r))}>
          {asks ? `${button.label}…` : button.label}
        </ActButton>
      </RoleGate>
    );
  };
  return (
    <>
      {remedies.length > 0 ? (
        <Card withBorder component="section" aria-label="Next steps">
          <Text fw={600}>Next steps</Text>
          <ol className={classes.remedies}>
            {remedies.map((r) => (
              <li key={keyOf(r)}>
                <Stack gap={4}>
                  <Group justify="space-between" gap="xs">
                    <Text fw={500}>
                      <WithCommands text={r.title} actions={quotedIn(r.title, r.actions)} cluster={cluster} />
                    </Text>
                    {action(r)}
                  </Group>
                  {r.reason || losesData(r) ? (
                    <Text size="sm">
                      <Message text={r.reason} actions={quotedIn(r.reason, r.actions)} cluster={cluster} /> <Loss remedy={r} />
                    </Text>
                  ) : null}
                  {r.command && !action(r) ? <CopyField command value={r.command} what="command" /> : null}
                  {r === refused ? <ActError error={error} /> : null}
                </Stack>
              </li>
            ))}
          </ol>
          {refused ? null : <ActError error={error} />}
        </Card>
      ) : null}
      {asked ? (
        <ConfirmDialog
          opened
          onClose={() => ask(undefined)}
          title={plainText(asked.title, quotedIn(asked.title, asked.actions))}
          action={buttonOf(asked)?.label ?? ''}
          typed={nameToType(asked, cluster)}
          danger
          busy={perform.isPending}
          error={perform.error}
          onConfirm={() => run(asked)}
        >
          <p style={{ margin: 0 }}>
            <Message text={asked.reason} actions={quotedIn(asked.reason, asked.actions)} cluster={cluster} /> {buttonOf(asked)?.effect}
          </p>
          {losesData(asked) ? (
            <Sentence tone={asked.loss === 'none' ? 'idle' : 'warn'}>
              <Loss remedy={asked} />
            </Sentence>
          ) : null}
        </ConfirmDialog>
      ) : null}
    </>
  );
}

function Loss({ remedy: r }: { remedy: Remedy }) {
  if (r.loss === 'none') return r.action === 'wait' || r.action === 'manual' ? null : 'No writes are lost.';
  if (r.loss !== 'after' || !r.loses_after) return <strong>Writes may be lost; how many is unknown.</strong>;
  return (
    <strong>
      Writes after <Time at={r.loses_after} /> are lost.
    </strong>
  );
}
