import { useState } from 'react';
import { Anchor, Stack } from '@mantine/core';
import { Link } from '@tanstack/react-router';
import { newIdempotencyKey } from '~/api/client';
import type { Cluster } from '~/api/schema';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { CopyField } from '~/shared/ui/CopyField';
import { useVerb } from '../queries';
import classes from './Overview.module.css';

/** Lists the steps that let clients on other machines reach a cluster. Its button does the last one, which moves the endpoint. */
export function NetworkDialog({
  project,
  cluster: c,
  onClose,
}: {
  project: string;
  cluster: Cluster;
  onClose: () => void;
}) {
  const [key, setKey] = useState(newIdempotencyKey);
  const act = useVerb(project, c.name);
  const access = (
    <Anchor
      renderRoot={(props) => (
        <Link
          to="/p/$project/clusters/$cluster/access"
          params={{ project, cluster: c.name }}
          {...props}
        />
      )}
      onClick={onClose}
    >
      Network access
    </Anchor>
  );
  // After an error, the user may restart Mainstay and try again. That is a new request, so it gets a new idempotency key.
  const move = () =>
    act.mutate(
      { verb: 'move-endpoint', key },
      { onSuccess: onClose, onError: () => setKey(newIdempotencyKey()) },
    );
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Allow network access to ${c.name}`}
      action="Move endpoint"
      busy={act.isPending}
      error={act.error}
      onConfirm={move}
    >
      <ol className={classes.ways}>
        <li>
          <Stack gap={4}>
            Restart Mainstay with an IP address of this server that clients can reach:
            <CopyField value="mainstay up --endpoint-address IP" what="the command" />
          </Stack>
        </li>
        <li>
          Under {access}, choose which addresses can connect. If the list is empty, all addresses
          are allowed.
        </li>
        <li>
          Move the endpoint. Its address changes, open connections are closed, and clients must use
          TLS.
        </li>
      </ol>
    </ConfirmDialog>
  );
}
