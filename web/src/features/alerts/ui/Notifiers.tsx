import { useState } from 'react';
import { Group, Switch } from '@mantine/core';
import { IconPlus } from '@tabler/icons-react';
import { useQuery } from '@tanstack/react-query';
import type { Notifier } from '~/api/schema';
import { count } from '~/shared/lib/bytes';
import { useOpened } from '~/shared/lib/opened';
import { useMay } from '~/shared/lib/role';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { RowMenu, type MenuItem } from '~/shared/ui/DataTable';
import { ActError } from '~/shared/ui/ErrorCard';
import { Loaded } from '~/shared/ui/Loaded';
import { Message } from '~/shared/ui/Message';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Badge } from '~/shared/ui/StatusBadge';
import { Time } from '~/shared/ui/Time';
import { channelTitle, eventsText, notifierLook } from '../model';
import { notifiersQuery, usePatchNotifier, useRemoveNotifier, useTestNotifier } from '../queries';
import { AddNotifierDialog } from './AddNotifierDialog';
import { AddressDialog } from './AddressDialog';
import { EventsDialog } from './EventsDialog';
import { HeartbeatDialog } from './HeartbeatDialog';
import classes from './Alerts.module.css';

/** Lists the project's notification channels with their delivery status, and lets an owner add and change them. */
export function Notifiers({ project }: { project: string }) {
  const query = useQuery(notifiersQuery(project));
  const [adding, setAdding] = useOpened();
  const [addingHeartbeat, setAddingHeartbeat] = useOpened('heartbeat');
  return (
    <section aria-label="Notification channels">
      <div className={classes.head}>
        <h2 className={classes.section}>Notification channels</h2>
        <Group gap="sm">
          <ActButton
            needs="owner"
            variant="default"
            leftSection={<IconPlus size={16} stroke={1.75} />}
            onClick={() => setAdding(true)}
          >
            Add channel
          </ActButton>
          <ActButton needs="owner" variant="default" onClick={() => setAddingHeartbeat(true)}>
            Add heartbeat
          </ActButton>
        </Group>
      </div>
      <div style={{ marginTop: 12 }}>
        <Loaded query={query} things="the notification channels">
          {({ items }) =>
            items.length === 0 ? (
              <Sentence tone="warn">
                No one is notified yet. Add an e-mail address, a chat channel or a webhook.
              </Sentence>
            ) : (
              <ul className={classes.list} aria-label="Notification channels">
                {items.map((n) => (
                  <Row key={n.id} project={project} notifier={n} />
                ))}
              </ul>
            )
          }
        </Loaded>
      </div>
      {adding ? <AddNotifierDialog project={project} onClose={() => setAdding(false)} /> : null}
      {addingHeartbeat ? (
        <HeartbeatDialog project={project} onClose={() => setAddingHeartbeat(false)} />
      ) : null}
    </section>
  );
}

function Row({ project, notifier: n }: { project: string; notifier: Notifier }) {
  const [dialog, setDialog] = useState<'events' | 'address' | 'remove'>();
  const owner = useMay('owner');
  const patch = usePatchNotifier(project, n.id);
  const test = useTestNotifier(project, n.id);
  const items: MenuItem[] = [
    { label: 'Choose events…', onClick: () => setDialog('events') },
    ...(n.kind === 'email'
      ? []
      : [{ label: 'Change address…', onClick: () => setDialog('address') }]),
    { label: 'Remove…', danger: true, divided: true, onClick: () => setDialog('remove') },
  ];
  return (
    <li className={classes.row}>
      <span className={classes.badge}>
        <Badge look={notifierLook(n)} />
      </span>
      <div className={classes.text}>
        <strong>{n.name}</strong> · {channelTitle(n.kind)} · {n.target}
        <span className={classes.detail}>{eventsText(n.events)}</span>
        <span className={classes.detail}>
          {n.last_delivered_at ? (
            <>
              Last delivered <Time at={n.last_delivered_at} />
            </>
          ) : (
            'No messages delivered yet'
          )}
          {n.pending > 0 ? ` · ${count(n.pending, 'message')} pending` : ''}
          {n.dead > 0 ? ` · ${count(n.dead, 'message')} not delivered` : ''}
        </span>
        {n.error ? (
          <span className={classes.bad}>
            {n.failing_since ? (
              <>
                Failing since <Time at={n.failing_since} />:{' '}
              </>
            ) : null}
            <Message text={n.error} />
          </span>
        ) : null}
        {test.data ? (
          <Sentence tone={test.data.ok ? 'good' : 'bad'}>{test.data.said}</Sentence>
        ) : null}
        <ActError error={test.error ?? patch.error} />
      </div>
      <ActButton
        needs="operator"
        variant="default"
        size="compact-sm"
        loading={test.isPending}
        onClick={() => test.mutate()}
        aria-label={`Send a test to ${n.name}`}
      >
        Send a test
      </ActButton>
      {owner ? (
        <>
          <Switch
            aria-label={`${n.name} is on`}
            checked={n.enabled}
            disabled={patch.isPending}
            onChange={(e) => patch.mutate({ enabled: e.currentTarget.checked })}
          />
          <RowMenu name={n.name} items={() => items} />
        </>
      ) : null}
      {dialog === 'events' ? (
        <EventsDialog project={project} notifier={n} onClose={() => setDialog(undefined)} />
      ) : null}
      {dialog === 'address' ? (
        <AddressDialog project={project} notifier={n} onClose={() => setDialog(undefined)} />
      ) : null}
      {dialog === 'remove' ? (
        <RemoveDialog project={project} notifier={n} onClose={() => setDialog(undefined)} />
      ) : null}
    </li>
  );
}

function RemoveDialog({
  project,
  notifier: n,
  onClose,
}: {
  project: string;
  notifier: Notifier;
  onClose: () => void;
}) {
  const remove = useRemoveNotifier(project, n.id);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Remove ${n.name}`}
      action="Remove channel"
      danger
      busy={remove.isPending}
      error={remove.error}
      onConfirm={() => remove.mutate(undefined, { onSuccess: onClose })}
    >
      <p style={{ margin: 0 }}>
        {n.target} will no longer receive notifications
        {n.pending > 0 ? `, and ${count(n.pending, 'pending message')} will be dropped` : ''}.
      </p>
    </ConfirmDialog>
  );
}
