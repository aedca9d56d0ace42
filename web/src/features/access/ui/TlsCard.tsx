import { useState } from 'react';
import { Card, Group, Stack, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { ClusterTls } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { withActions } from '~/shared/lib/messages';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { Loaded } from '~/shared/ui/Loaded';
import { ErrorMessage, Message } from '~/shared/ui/Message';
import { PlanText } from '~/shared/ui/PlanText';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { tlsPlanQuery, tlsQuery, useSetTls } from '../queries';
import classes from './AccessPage.module.css';

/** How many clients without TLS are listed. The log of connections has all of them. */
const SHOWN = 10;

/** Shows and changes whether clients must use TLS, and lists the clients that connect without it. */
export function TlsCard({ project, cluster }: { project: string; cluster: string }) {
  const query = useQuery(tlsQuery(project, cluster));
  // The value of `require_tls` that the open dialog would set, or undefined while no dialog is open.
  const [wanted, setWanted] = useState<boolean>();
  return (
    <Card withBorder padding="md" radius="md" component="section" aria-label="TLS">
      <Stack gap="sm">
        <h2 className={classes.title}>TLS</h2>
        <Loaded query={query} things="the TLS setting">
          {(tls) => (
            <>
              {query.error ? (
                <Sentence tone="unknown">
                  The current state is unknown. <ErrorMessage error={query.error} />
                </Sentence>
              ) : (
                <State tls={tls} />
              )}
              {withActions(tls.warnings, tls.warning_messages).map((warning) => (
                <Sentence key={warning.text} tone="warn">
                  <Message {...warning} />
                </Sentence>
              ))}
              {tls.enforced ? null : <PlainTextClients clients={tls.plain_text_clients} />}
              <Group gap="sm">
                {tls.enforced ? null : (
                  <ActButton needs="admin" variant="default" onClick={() => setWanted(true)}>
                    Require TLS…
                  </ActButton>
                )}
                {tls.require_tls ? (
                  <ActButton needs="admin" variant="default" onClick={() => setWanted(false)}>
                    Allow plain text…
                  </ActButton>
                ) : null}
              </Group>
            </>
          )}
        </Loaded>
      </Stack>
      {wanted === undefined ? null : (
        <TlsDialog
          project={project}
          cluster={cluster}
          requireTls={wanted}
          onClose={() => setWanted(undefined)}
        />
      )}
    </Card>
  );
}

function State({ tls }: { tls: ClusterTls }) {
  if (tls.enforced)
    return (
      <Sentence tone="good">TLS is required. Every endpoint refuses clients without it.</Sentence>
    );
  if (tls.require_tls)
    return (
      <Sentence tone="warn">
        TLS is required, but not every host confirms that it refuses clients without it.
      </Sentence>
    );
  return <Sentence tone="idle">TLS is optional. Clients can connect without it.</Sentence>;
}

function PlainTextClients({ clients }: { clients: ClusterTls['plain_text_clients'] }) {
  if (clients.length === 0)
    return <Text c="dimmed">No client without TLS is known, now or in the last 7 days.</Text>;
  return (
    <div>
      <Text>Clients without TLS, now or in the last 7 days:</Text>
      <ul aria-label="Clients without TLS" style={{ margin: 0, paddingLeft: 20 }}>
        {clients.slice(0, SHOWN).map((client) => (
          <li key={client.address}>
            <code>{client.address}</code>:{' '}
            {client.open > 0 ? count(client.open, 'open connection') : <Time at={client.last_at} />}
          </li>
        ))}
        {clients.length > SHOWN ? <li>and {clients.length - SHOWN} more</li> : null}
      </ul>
    </div>
  );
}

/** The plan names the clients that will be refused, so it must be there before the setting can be confirmed. */
function TlsDialog({
  project,
  cluster,
  requireTls,
  onClose,
}: {
  project: string;
  cluster: string;
  requireTls: boolean;
  onClose: () => void;
}) {
  const { data: plan, error } = useQuery(tlsPlanQuery(project, cluster, requireTls));
  const act = useSetTls(project, cluster);
  const action = requireTls ? 'Require TLS' : 'Allow plain text';
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`${action} for ${cluster}`}
      action={action}
      danger={(plan?.warnings.length ?? 0) > 0}
      busy={act.isPending}
      error={act.error ?? error}
      blocked={error?.message ?? (plan ? undefined : 'Checking the clients…')}
      onConfirm={() => act.mutate(requireTls, { onSuccess: onClose })}
    >
      {plan ? <PlanText plan={plan} steps={false} /> : null}
    </ConfirmDialog>
  );
}
