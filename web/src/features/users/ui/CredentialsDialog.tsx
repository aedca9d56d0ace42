import { Button, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { CaCertificateLink, useDialog } from '~/features/clusters';
import { operationQuery } from '~/features/operations';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { CopyField } from '~/shared/ui/CopyField';
import { Loaded } from '~/shared/ui/Loaded';
import { Message } from '~/shared/ui/Message';
import { active } from '~/shared/ui/OperationBar';
import { Sentence } from '~/shared/ui/Sentence';
import { credentialsQuery, type Place } from '../queries';

interface Props extends Place {
  user: string;
  /** The operation that sets the password. The credentials are shown when it has succeeded. */
  after?: string;
  onClose: () => void;
}

/** Shows the connection URLs and the password of a database user. */
export function CredentialsDialog({ project, cluster, user, after, onClose }: Props) {
  const open = useDialog();
  const { data: operation } = useQuery({
    ...operationQuery(project, after ?? ''),
    enabled: after !== undefined,
  });
  const isReady = after === undefined || operation?.status === 'succeeded';
  const restart = () => {
    onClose();
    open({ what: 'restart' });
  };
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Credentials of ${user}`}
      action="Close"
      result
      onConfirm={onClose}
      size={640}
    >
      {isReady ? (
        <Credentials project={project} cluster={cluster} user={user} />
      ) : operation?.error || (operation && !active(operation)) ? (
        <div role="alert">
          <Sentence tone="bad">
            <Message
              text={operation.error?.message ?? 'the operation was cancelled'}
              actions={operation.error?.actions}
            />
          </Sentence>
        </div>
      ) : (
        <Sentence tone="busy">Applying the change to every node…</Sentence>
      )}
      {isReady &&
      (operation?.output as { restart_needed?: boolean } | null | undefined)?.restart_needed ? (
        <Sentence
          tone="warn"
          action={
            <Button size="compact-md" variant="default" onClick={restart}>
              Restart…
            </Button>
          }
        >
          Replication works after a restart of {cluster}.
        </Sentence>
      ) : null}
    </ConfirmDialog>
  );
}

function Credentials({ project, cluster, user }: Place & { user: string }) {
  const query = useQuery(credentialsQuery(project, cluster, user));
  return (
    <Loaded query={query} things="the credentials">
      {(login) => (
        <>
          {Object.entries({
            URL: login.url,
            'Pooled URL': login.pooled_url,
            [`URL of the ${login.extra?.title ?? 'extra endpoint'}`]: login.extra?.url,
            'URL with TLS': login.tls_url === login.url ? undefined : login.tls_url,
            'URL with all hosts': login.all_hosts_url,
            Host: login.host,
            Port: String(login.port),
            User: login.user,
            Password: login.password,
          }).map(([label, value]) =>
            value ? (
              <div key={label}>
                <Text size="sm" fw={500} mb={4}>
                  {label}
                </Text>
                <CopyField value={value} what={label} />
              </div>
            ) : null,
          )}
          {login.note ? (
            <Sentence tone="idle">
              <Message text={login.note} actions={login.note_actions} />
            </Sentence>
          ) : null}
          {login.tls_url ? <CaCertificateLink /> : null}
          <Text size="xs" c="dimmed">
            You can show these credentials again later. Viewing them is logged.
          </Text>
        </>
      )}
    </Loaded>
  );
}
