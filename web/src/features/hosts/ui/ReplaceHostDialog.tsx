import { useState } from 'react';
import { Select } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { newIdempotencyKey } from '~/api/client';
import type { Host } from '~/api/schema';
import { useDraft } from '~/shared/lib/draft';
import { withActions } from '~/shared/lib/messages';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { Message } from '~/shared/ui/Message';
import { PlanText } from '~/shared/ui/PlanText';
import { Sentence } from '~/shared/ui/Sentence';
import { Waiting } from '~/shared/ui/Skeletons';
import { hostOptions } from '../model';
import { replacePlanQuery, useHosts, useReplaceHost } from '../queries';
import { Moves } from './DrainHostDialog';

export function ReplaceHostDialog({
  project,
  host: h,
  onClose,
}: {
  project: string;
  host: Host;
  onClose: () => void;
}) {
  const [key] = useState(newIdempotencyKey);
  const [heir, setHeir] = useDraft(`replace-${h.id}-with`, '');
  const hosts = useHosts(project);
  const act = useReplaceHost(project, h);
  const { data, error } = useQuery({
    ...replacePlanQuery(project, h.id, heir),
    enabled: heir !== '' && !act.isPending && !act.isSuccess,
  });
  if (act.data) {
    const { moves, refused, refused_messages: messages, removed, ssh_key_left: keyLeft } = act.data;
    return (
      <ConfirmDialog
        key="result"
        opened
        onClose={onClose}
        title={`Replace ${h.name}`}
        action="Done"
        onConfirm={onClose}
        result
      >
        <p style={{ margin: 0 }}>
          {removed
            ? `Host ${h.name} is removed.`
            : `Host ${h.name} gets no new nodes. Remove it when it has none left.`}
        </p>
        <Moves moves={moves} />
        {withActions(keyLeft ? [...refused, keyLeft] : refused, messages).map((why) => (
          <Sentence key={why.text} tone="warn" banner>
            <Message {...why} />
          </Sentence>
        ))}
      </ConfirmDialog>
    );
  }
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Replace ${h.name}`}
      action="Replace host"
      typed={h.name}
      danger
      busy={act.isPending}
      error={act.error}
      blocked={
        heir === ''
          ? 'Choose the new host.'
          : error
            ? error.message
            : data
              ? undefined
              : 'Checking what will change…'
      }
      onConfirm={() => act.mutate({ key, heir })}
    >
      <Select
        label="New host"
        description="It gets all nodes. Add it as a host first."
        data={hostOptions(hosts, h.name)}
        value={heir || null}
        onChange={(next) => setHeir(next ?? '')}
      />
      {heir === '' ? null : error ? (
        <ActError error={error} />
      ) : data ? (
        <PlanText plan={data} />
      ) : (
        <Waiting />
      )}
    </ConfirmDialog>
  );
}
