import { useState } from 'react';
import type { Host, HostToken } from '~/api/schema';
import { serverNow, useNow } from '~/shared/lib/now';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { CopyField } from '~/shared/ui/CopyField';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import classes from './Hosts.module.css';

export function JoinDialog({
  token,
  hosts,
  onClose,
}: {
  token: HostToken;
  hosts: readonly Host[];
  onClose: () => void;
}) {
  const [before] = useState(hosts);
  useNow(1000);
  const joined = hosts.find((h) => !before.some((b) => b.id === h.id));
  const expired = Date.parse(token.expires_at) <= serverNow();
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title="Add host"
      action="Done"
      onConfirm={onClose}
      result
    >
      <p style={{ margin: 0 }}>
        Run this command as root on the new machine. It works once, expires at{' '}
        <Time at={token.expires_at} />, and is not shown again.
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
          <Sentence tone="warn">
            The command has expired. Close this dialog and create a new command.
          </Sentence>
        ) : (
          <Sentence tone="busy">Waiting for the new host…</Sentence>
        )}
      </div>
    </ConfirmDialog>
  );
}
