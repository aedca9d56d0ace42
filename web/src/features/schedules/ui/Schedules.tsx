import { useState } from 'react';
import { Button, Group } from '@mantine/core';
import { IconCalendarRepeat, IconPlayerPause, IconPlus } from '@tabler/icons-react';
import { useQuery } from '@tanstack/react-query';
import { valueName } from '~/api/enums';
import type { Group as Grouped, Schedule } from '~/api/schema';
import { currentOf } from '~/shared/lib/current';
import { useMay } from '~/shared/lib/role';
import { ConfirmDialog } from '~/shared/ui/ConfirmDialog';
import { RowMenu, type MenuItem } from '~/shared/ui/DataTable';
import { Loaded } from '~/shared/ui/Loaded';
import { ErrorMessage, Message } from '~/shared/ui/Message';
import { ActButton, useOffline } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Badge } from '~/shared/ui/StatusBadge';
import { Time } from '~/shared/ui/Time';
import { lineOf, type Of } from '../model';
import { schedulesOf, usePause, useRemoveSchedule } from '../queries';
import { ScheduleDialog } from './ScheduleDialog';
import classes from './Schedules.module.css';

const browserZone = Intl.DateTimeFormat().resolvedOptions().timeZone || 'UTC';

interface Props {
  project: string;
  /** The open dialog: a name, or `+` for a new one. It is in the address. */
  opened?: string;
  onOpen: (name: string | undefined) => void;
}

/** Lists the backup schedules of a cluster. */
export function Schedules({ cluster, ...props }: Props & { cluster: string }) {
  return (
    <section aria-label="Schedules">
      <List of={{ kind: 'clusters', id: cluster, name: cluster }} members={[cluster]} {...props} />
    </section>
  );
}

/** Lists the backup schedules of a group, inside the group's card. */
export function GroupSchedules({ group, ...props }: Props & { group: Grouped }) {
  return (
    <section aria-label={`Schedules of ${group.name}`}>
      <h3 className={classes.title}>Schedules</h3>
      <List
        of={{ kind: 'groups', id: group.id, name: group.name }}
        members={group.members}
        {...props}
      />
    </section>
  );
}

function List({
  project,
  of,
  members,
  opened,
  onOpen,
}: Props & { of: Of; members: readonly string[] }) {
  const query = useQuery(schedulesOf(project, of));
  const [removing, setRemoving] = useState<Schedule>();
  const grouped = of.kind === 'groups';
  return (
    <>
      <Loaded query={query} things="the schedules">
        {({ items }) => (
          <>
            {items.length === 0 ? (
              <Sentence tone={grouped ? 'idle' : 'warn'}>
                No schedule: {grouped ? 'the group is backed up' : 'backups are made'} only
                manually.
              </Sentence>
            ) : null}
            <ul className={classes.list}>
              {items.map((s) => (
                <Row
                  key={s.id}
                  project={project}
                  schedule={s}
                  showsName={items.length > 1 || s.name !== 'default'}
                  name={grouped ? `the schedule ${s.name} of ${of.name}` : `the schedule ${s.name}`}
                  onEdit={() => onOpen(s.name)}
                  onRemove={() => setRemoving(s)}
                />
              ))}
            </ul>
            {opened ? (
              <ScheduleDialog
                key={opened}
                project={project}
                of={of}
                members={members}
                all={items}
                schedule={items.find((s) => s.name === opened)}
                onClose={() => onOpen(undefined)}
              />
            ) : null}
          </>
        )}
      </Loaded>
      <ActButton
        needs="admin"
        variant="subtle"
        size="compact-sm"
        leftSection={<IconPlus size={16} stroke={1.75} />}
        onClick={() => onOpen('+')}
        aria-label={grouped ? `Add schedule, ${of.name}` : undefined}
      >
        Add schedule
      </ActButton>
      {removing ? (
        <RemoveDialog
          project={project}
          of={of}
          schedule={currentOf(removing, query.data?.items)}
          onClose={() => setRemoving(undefined)}
        />
      ) : null}
    </>
  );
}

interface RowProps {
  project: string;
  schedule: Schedule;
  /** Whether the schedule's name is shown. It is not for a single schedule named `default`. */
  showsName: boolean;
  /** How the labels for screen readers call the schedule. */
  name: string;
  onEdit: () => void;
  onRemove: () => void;
}

function Row({ project, schedule: s, showsName, name, onEdit, onRemove }: RowProps) {
  const admin = useMay('admin');
  const offline = useOffline();
  const pause = usePause(project);
  const missed = s.last_runs.find((r) => r.status !== 'started');
  const items: MenuItem[] = [
    {
      label: s.enabled ? 'Pause' : 'Resume',
      blocked: offline,
      onClick: () => pause.mutate({ id: s.id, verb: s.enabled ? 'pause' : 'resume' }),
    },
    { label: 'Remove…', danger: true, divided: true, onClick: onRemove },
  ];
  return (
    <li className={classes.row}>
      {s.enabled ? (
        <IconCalendarRepeat size={16} stroke={1.75} aria-hidden className={classes.icon} />
      ) : (
        <Badge look={{ word: 'Paused', tone: 'idle', icon: IconPlayerPause }} />
      )}
      <div className={classes.what}>
        {showsName ? <strong className={classes.name}>{s.name}: </strong> : null}
        {lineOf(s, browserZone)}
        {s.next_runs[0] ? (
          <>
            , next <Time at={s.next_runs[0]} as="age" />
          </>
        ) : null}
        {s.waiting ? (
          <Sentence tone="warn">
            <Message text={s.waiting} actions={s.waiting_actions} />
          </Sentence>
        ) : null}
        {missed?.reason ? (
          <Sentence tone="warn">
            The run of <Time at={missed.at} /> was {valueName(missed.status).toLowerCase()}.{' '}
            <Message text={missed.reason} />
          </Sentence>
        ) : null}
        {pause.error ? (
          <Sentence tone="bad">
            <ErrorMessage error={pause.error} />
          </Sentence>
        ) : null}
      </div>
      {admin ? (
        <Group gap={4} wrap="nowrap">
          <Button variant="default" size="compact-sm" aria-label={`Edit ${name}`} onClick={onEdit}>
            Edit
          </Button>
          <RowMenu name={name} items={() => items} />
        </Group>
      ) : null}
    </li>
  );
}

function RemoveDialog({
  project,
  of,
  schedule,
  onClose,
}: {
  project: string;
  of: Of;
  schedule: Schedule;
  onClose: () => void;
}) {
  const remove = useRemoveSchedule(project);
  return (
    <ConfirmDialog
      opened
      onClose={onClose}
      title={`Remove the schedule ${schedule.name}`}
      action="Remove schedule"
      danger
      busy={remove.isPending}
      error={remove.error}
      onConfirm={() => remove.mutate(schedule.id, { onSuccess: onClose })}
    >
      <p style={{ margin: 0 }}>
        This schedule will no longer back up{' '}
        {of.kind === 'groups' ? `the group ${of.name}` : of.name}. Existing backups keep their
        retention period.
      </p>
    </ConfirmDialog>
  );
}
