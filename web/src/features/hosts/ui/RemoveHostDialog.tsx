import { useState } from 'react';
import { Checkbox } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import type { Host } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { asSentence } from '~/shared/lib/localTimes';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { ActError } from '~/shared/ui/ErrorCard';
import { PlanText } from '~/shared/ui/PlanText';
import { Sentence } from '~/shared/ui/Sentence';
import { Waiting } from '~/shared/ui/Skeletons';
import { mayBeGone } from '../model';
import { removePlanQuery, useRemoveHost } from '../queries';

export function RemoveHostDialog({ project, host: h, onClose }: { project: string; host: Host; onClose: () => void }) {
  const [checked, setChecked] = useState(false);
  const gone = checked && mayBeGone(h);
  const undecided = mayBeGone(h) && !gone;
  const act = useRemoveHost(project, h);
  const { data, error } = useQuery({ ...removePlanQuery(project, h.id, gone), enabled: !undecided && !act.isPending && !act.isSuccess });
  if (act.data?.lost.length) {
    return (
      <ConfirmDialog key="result" opened onClose={onClose} title={`Removed ${h.name}`} action="Done" onConfirm={onClose} result>
        {act.data.lost.map((line) => (
          <Sentence key={line} tone="warn">
            {asSentence(line)}
          </Sentence>
        ))}
      </ConfirmDialog>
    );
  }
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Remove ${h.name}`}
      action="Remove host"
      typed={h.name}
      danger
      busy={act.isPending}
      error={act.error}
      blocked={undecided ? 'The host still has nodes.' : error ? error.message : data ? undefined : 'Checking what will change…'}
      onConfirm={() => act.mutate(gone, { onSuccess: ({ lost }) => void (lost.length === 0 && onClose()) })}
    >
      {mayBeGone(h) ? (
        <>
          <p style={{ margin: 0 }}>
            Host {h.name} does not answer and still has {count(h.node_count, 'node')}. If the machine can come back, wait for it and drain the host.
          </p>
          <Checkbox label="The machine is gone for good" description="The data of its nodes is given up. This cannot be undone." checked={checked} onChange={(e) => setChecked(e.currentTarget.checked)} />
        </>
      ) : null}
      {undecided ? null : error ? <ActError error={error} /> : data ? <PlanText plan={data} /> : <Waiting />}
    </ConfirmDialog>
  );
}
