import { Stack, Text } from '@mantine/core';
import { useQuery } from '@tanstack/react-query';
import { Link } from '@tanstack/react-router';
import type { Backup } from '~/api/schema';
import { CopyField } from '~/shared/ui/CopyField';
import { Loaded } from '~/shared/ui/Loaded';
import { Message } from '~/shared/ui/Message';
import { Sentence } from '~/shared/ui/Sentence';
import { restorable } from '../model';
import { commandsQuery } from '../queries';
import classes from './Backups.module.css';

/** Shows the shell commands that restore each copy of a backup without Mainstay. */
export function ByHand({ project, backup }: { project: string; backup: Backup }) {
  const query = useQuery({ ...commandsQuery(project, backup.id), enabled: restorable(backup) });
  if (!restorable(backup)) return null;
  return (
    <section aria-label="Restore without Mainstay">
      <h3 className={classes.head}>Restore without Mainstay</h3>
      <Text size="sm" c="dimmed" mb="sm">
        These commands need the project’s recovery key in a file, not a kit:{' '}
        <Link to="/p/$project/recovery" params={{ project }} search={{ open: true }}>
          export the key
        </Link>{' '}
        without storage addresses and credentials. Run them on a machine with access to the storage.
        Lines that start with # are comments.
      </Text>
      <Loaded query={query} things="the commands">
        {(copies) => (
          <Stack gap="md">
            {copies.map((copy, n) => (
              <div key={copy.storage ?? n}>
                {copy.storage ? (
                  <Text size="sm" fw={500} mb={4}>
                    From {copy.storage}
                  </Text>
                ) : null}
                {copy.error ? (
                  <Sentence tone="warn">
                    <Message text={copy.error} />
                  </Sentence>
                ) : (
                  <CopyField
                    value={copy.commands.join('\n')}
                    what={`the commands${copy.storage ? ` for ${copy.storage}` : ''}`}
                    multiline
                  />
                )}
              </div>
            ))}
          </Stack>
        )}
      </Loaded>
    </section>
  );
}
