import { Card, Group } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { Bytes } from '~/shared/ui/Bytes';
import { ActError } from '~/shared/ui/ErrorCard';
import { Loaded } from '~/shared/ui/Loaded';
import { Message } from '~/shared/ui/Message';
import { ActButton } from '~/shared/ui/RoleGate';
import { Sentence } from '~/shared/ui/Sentence';
import { Time } from '~/shared/ui/Time';
import { ownBackupsQuery, useBackUpOwn } from '../queries';
import classes from './Recovery.module.css';

/** Shows the backups of Mainstay's own data in each storage. They bring back its settings and history after the loss of the machine. */
export function OwnBackups() {
  const query = useQuery(ownBackupsQuery);
  const act = useBackUpOwn();
  return (
    <Card
      withBorder
      padding="md"
      radius="md"
      component="section"
      aria-label="Mainstay’s own backups"
    >
      <h2 className={classes.title}>Mainstay’s own backups</h2>
      <Loaded query={query} things="Mainstay’s own backups">
        {({ items }) => (
          <ul className={classes.list}>
            {items.map((b) => (
              <li key={b.storage} className={classes.row}>
                <span className={classes.grow}>
                  <strong>{b.storage}</strong>
                  <span className={classes.detail}>
                    <Bytes value={b.data_bytes} none="No backup yet" />
                  </span>
                </span>
                {b.error ? (
                  <Sentence tone="bad">
                    <Message text={b.error} />
                  </Sentence>
                ) : b.last_at ? (
                  <Sentence tone={b.late ? 'warn' : 'good'}>
                    <Time at={b.last_at} as="age" />
                    {b.late ? ', overdue' : ''}
                  </Sentence>
                ) : (
                  <Sentence tone={b.late ? 'bad' : 'unknown'}>No backup yet</Sentence>
                )}
              </li>
            ))}
          </ul>
        )}
      </Loaded>
      <ActError error={act.error} />
      <Group className={classes.screen} gap="sm" mt="sm">
        <ActButton variant="default" loading={act.isPending} onClick={() => act.mutate()}>
          Back up now
        </ActButton>
      </Group>
      {act.isSuccess ? (
        <Sentence tone="busy">
          Backup requested. The list is updated when the backup is done.
        </Sentence>
      ) : null}
    </Card>
  );
}
