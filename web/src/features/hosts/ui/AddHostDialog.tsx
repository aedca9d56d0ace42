import { useState } from 'react';
import { TextInput } from '@mantine/core';
import { newKey } from '~/api/client';
import type { Host, HostToken } from '~/api/schema';
import { serverNow, useNow } from '~/shared/lib/now';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { CopyField } from '~/shared/ui/CopyField';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { useCreateHostToken } from '../queries';
import classes from './Hosts.module.css';

export function AddHostDialog({ project, hosts, onClose }: { project: string; hosts: readonly Host[]; onClose: () => void }) {
  const [region, setRegion] = useState('');
  const act = useCreateHostToken(project);
  if (act.data) return <Join token={act.data} hosts={hosts} onClose={onClose} />;
  return (
    <ConfirmDialog opened onClose={onClose} title="Add host" action="Create command" busy={act.isPending} error={act.error} focus="action" onConfirm={() => act.mutate({ key: newKey(), region: region.trim() })}>
      <p style={{ margin: 0 }}>Install Mainstay and the database engines on the new machine. Then run the join command there to add the machine as a host.</p>
      <TextInput label="Region (optional)" description="The nodes of a cluster are spread over regions." placeholder="eu-west" value={region} onChange={(e) => setRegion(e.currentTarget.value)} autoComplete="off" />
    </ConfirmDialog>
  );
}

function Join({ token, hosts, onClose }: { token: HostToken; hosts: readonly Host[]; onClose: () => void }) {
  const [before] = useState(hosts);
  useNow(1000);
  const joined = hosts.find((h) => !before.some((b) => b.id === h.id));
  const expired = Date.parse(token.expires_at) <= serverNow();
  return (
    <ConfirmDialog opened onClose={onClose} title="Add host" action="Done" onConfirm={onClose} result>
      <p style={{ margin: 0 }}>
        Run this command as root on the new machine. It works once, expires at <Time at={token.expires_at} />, and is not shown again.
      </p>
      <div className={classes.command}>
        <CopyField value={token.command} what="the command" command multiline />
      </div>
      <p style={{ margin: 0 }}>
        Then start the agent there with <code>mainstay agent run</code>, and keep it running.
      </p>
      <div role="status">
        {joined ? (
          <Sentence tone="good">Host {joined.name} has joined.</Sentence>
        ) : expired ? (
          <Sentence tone="warn">The command has expired. Close this dialog and create a new command.</Sentence>
        ) : (
          <Sentence tone="busy">Waiting for the new host…</Sentence>
        )}
      </div>
    </ConfirmDialog>
  );
}
