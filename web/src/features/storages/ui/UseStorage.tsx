import { useState } from 'react';
import { Button, Card, Checkbox, Group, Stack } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { Link } from '@tanstack/react-router';
import { count } from '~/shared/lib/bytes';
import { ActError } from '~/shared/ui/ErrorCard';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { projectSchedulesQuery, storedQuery, useUseStorage } from '../queries';
import { copyable, MOST_COPIES, usersOf, type User } from '../use';
import classes from './Storages.module.css';

const idOf = (u: User) => `${u.kind} ${u.name}`;

/** A storage does nothing until schedules use it: those that do not are offered here, with the backups there are. */
export function UseStorage({ project, storage, onClose }: { project: string; storage: string; onClose: () => void }) {
  const { data: schedules, error: schedulesError } = useQuery(projectSchedulesQuery(project));
  const { data: stored, error: storedError } = useQuery(storedQuery(project));
  const [left, setLeft] = useState<readonly string[]>([]);
  const [copies, setCopies] = useState(true);
  const use = useUseStorage(project, storage);
  const users = usersOf(storage, schedules?.items ?? []);
  const chosen = users.filter((u) => !left.includes(idOf(u)));
  const clusters = chosen.filter((u) => u.kind === 'clusters').map((u) => u.name);
  const missing = copyable(storage, clusters, stored?.backups ?? []);
  const existing = missing.slice(0, MOST_COPIES);
  const limit = missing.length > existing.length || !stored?.whole ? `Only the newest ${existing.length} are copied. Older backups stay where they are; copy those that you need one by one.` : undefined;
  if (!schedules || !stored) return <ActError error={schedulesError ?? storedError} />;
  // Without any schedule there is nothing to say.
  if (schedules.items.length === 0) return null;
  if (users.length === 0 && !use.data) {
    return (
      <Sentence tone="good" banner action={<Close onClose={onClose}>Close</Close>}>
        Every schedule already uses {storage}.
      </Sentence>
    );
  }
  return (
    <Card withBorder padding="md" radius="md" component="section" aria-label={`Use ${storage} for backups`}>
      {use.data ? (
        <Sentence tone="good" action={<Close onClose={onClose}>Close</Close>}>
          New backups of {use.data.names.join(', ')} also go to {storage}.{' '}
          {use.data.copies > 0 ? (
            <>
              {count(use.data.copies, 'existing backup')} {use.data.copies === 1 ? 'is' : 'are'} being copied: see{' '}
              <Link to="/p/$project/operations" params={{ project }}>
                Operations
              </Link>
              .{use.variables.isPartial ? ' Older backups are not copied.' : null}
            </>
          ) : null}
        </Sentence>
      ) : (
        <Stack gap="sm">
          <h2 className={classes.title}>Use {storage} for backups of</h2>
          <Group gap="md" role="group" aria-label={`Use ${storage} for backups of`}>
            {users.map((u) => (
              <Checkbox
                key={idOf(u)}
                label={u.kind === 'groups' ? `${u.name} (group)` : u.name}
                checked={!left.includes(idOf(u))}
                onChange={(e) => setLeft(e.currentTarget.checked ? left.filter((id) => id !== idOf(u)) : [...left, idOf(u)])}
              />
            ))}
          </Group>
          {existing.length > 0 ? <Checkbox label={`Copy existing backups too (${existing.length})`} description={limit} checked={copies} onChange={(e) => setCopies(e.currentTarget.checked)} /> : null}
          <ActError error={use.error} />
          <Group gap="sm">
            <ActButton needs="admin" blocked={chosen.length === 0 && 'Choose at least one cluster or group.'} loading={use.isPending} onClick={() => use.mutate({ users: chosen, backups: copies ? existing : [], isPartial: Boolean(limit) })}>
              Use {storage}
            </ActButton>
            <Close onClose={onClose}>Not now</Close>
          </Group>
        </Stack>
      )}
    </Card>
  );
}

const Close = ({ onClose, children }: { onClose: () => void; children: string }) => (
  <Button variant="default" onClick={onClose}>
    {children}
  </Button>
);
