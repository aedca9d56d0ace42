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

/**
 * Offers to add a storage to the schedules that do not use it, and to copy existing backups there. A `User` here is a cluster or a group
 * with such schedules.
 */
export function UseStorage({
  project,
  storage,
  onClose,
}: {
  project: string;
  storage: string;
  onClose: () => void;
}) {
  const { data: schedules, error: schedulesError } = useQuery(projectSchedulesQuery(project));
  const { data: stored, error: storedError } = useQuery(storedQuery(project));
  const [deselected, setDeselected] = useState<readonly string[]>([]);
  const [copiesExisting, setCopiesExisting] = useState(true);
  const act = useUseStorage(project, storage);
  const users = usersOf(storage, schedules?.items ?? []);
  const chosen = users.filter((u) => !deselected.includes(idOf(u)));
  const clusters = chosen.filter((u) => u.kind === 'clusters').map((u) => u.name);
  const missing = copyable(storage, clusters, stored?.backups ?? []);
  const existing = missing.slice(0, MOST_COPIES);
  const limitNote =
    missing.length > existing.length || !stored?.whole
      ? `Only the newest ${existing.length} are copied. Older backups stay where they are; copy those that you need one by one.`
      : undefined;
  if (!schedules || !stored) return <ActError error={schedulesError ?? storedError} />;
  // Without any schedule there is nothing to say.
  if (schedules.items.length === 0) return null;
  if (users.length === 0 && !act.data) {
    return (
      <Sentence tone="good" banner action={<Close onClose={onClose}>Close</Close>}>
        Every schedule already uses {storage}.
      </Sentence>
    );
  }
  return (
    <Card
      withBorder
      padding="md"
      radius="md"
      component="section"
      aria-label={`Use ${storage} for backups`}
    >
      {act.data ? (
        <Sentence tone="good" action={<Close onClose={onClose}>Close</Close>}>
          New backups of {act.data.names.join(', ')} also go to {storage}.{' '}
          {act.data.copies > 0 ? (
            <>
              {count(act.data.copies, 'existing backup')} {act.data.copies === 1 ? 'is' : 'are'}{' '}
              being copied: see{' '}
              <Link to="/p/$project/operations" params={{ project }}>
                Operations
              </Link>
              .{act.variables.isPartial ? ' Older backups are not copied.' : null}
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
                checked={!deselected.includes(idOf(u))}
                onChange={(e) =>
                  setDeselected(
                    e.currentTarget.checked
                      ? deselected.filter((id) => id !== idOf(u))
                      : [...deselected, idOf(u)],
                  )
                }
              />
            ))}
          </Group>
          {existing.length > 0 ? (
            <Checkbox
              label={`Copy existing backups too (${existing.length})`}
              description={limitNote}
              checked={copiesExisting}
              onChange={(e) => setCopiesExisting(e.currentTarget.checked)}
            />
          ) : null}
          <ActError error={act.error} />
          <Group gap="sm">
            <ActButton
              needs="admin"
              blocked={chosen.length === 0 && 'Choose at least one cluster or group.'}
              loading={act.isPending}
              onClick={() =>
                act.mutate({
                  users: chosen,
                  backups: copiesExisting ? existing : [],
                  isPartial: Boolean(limitNote),
                })
              }
            >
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
